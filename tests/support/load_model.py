"""A cluster with simulated load, for tests of the planner and the rules of load balancing."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.balancing import BalancingMigration
from blixard.model.operation import OperationState, StepRecord
from blixard.model.placement import BalanceMode
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.model.requests.usage import RECENT_MINUTES, Usage
from blixard.scheduler.drain.balance_plan import plan_automatic_migration
from blixard.scheduler.drain.batch import BatchOptions
from blixard.scheduler.drain.load import ClusterLoad, build_cluster_load
from blixard.scheduler.drain.load_balance import select_load_steps
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.tables import operations as operation_table
from blixard.state.tables import vms as vm_table
from blixard.usage.history import HOST
from blixard.usage.recent import summarize

MINUTE_MS = 60_000


class LoadModel:
    """A state in automatic mode, and one sample per minute of each host and VM."""

    def __init__(self, state: ClusterState, **rules: Any) -> None:
        rules = {"balance_mode": BalanceMode.AUTOMATIC} | rules
        self.state = replace(state, placement_rules=replace(state.placement_rules, **rules))
        self.now_ms = 0
        self.rounds: dict[str, deque[dict[str, Usage]]] = {
            node: deque(maxlen=RECENT_MINUTES) for node in state.nodes
        }

    def run(
        self,
        busy_cpus: Mapping[str, float],
        minutes: int = RECENT_MINUTES,
        memory_mib: Mapping[str, int] | None = None,
    ) -> None:
        """Let time pass with these demands by VM name. A saturated host throttles its VMs."""
        for _ in range(minutes):
            for name, node in self.state.nodes.items():
                vms = self.state.vms_on(name)
                total = sum(busy_cpus.get(vm.name, 0) for vm in vms)
                share = min(1, node.cpus / total) if total else 1
                samples = {
                    vm.uuid: self._sample(
                        busy_cpus.get(vm.name, 0) * share, (memory_mib or {}).get(vm.name, 0) << 20
                    )
                    for vm in vms
                }
                used_bytes = sum(sample.memory_used_bytes for sample in samples.values())
                self.rounds[name].append(samples | {HOST: self._sample(total * share, used_bytes)})
            self.now_ms += MINUTE_MS

    def _sample(self, busy_cpus: float, memory_bytes: int) -> Usage:
        return Usage(
            at_ms=self.now_ms, cpus=8, cpu_percent=busy_cpus * 12.5, memory_used_bytes=memory_bytes
        )

    def load(self) -> ClusterLoad:
        replies = {node: summarize(rounds, self.now_ms) for node, rounds in self.rounds.items()}
        return build_cluster_load(self.state, replies, now_ms=self.now_ms, age_ms=self.now_ms)

    def steps(self, **options: Any) -> list[StepRecord]:
        return select_load_steps(self.state, self.load(), BatchOptions(**options))

    def targets(self, **options: Any) -> dict[str, str]:
        return {step.name: step.target for step in self.steps(**options)}

    def change(self, name: str, **fields: Any) -> None:
        """Change fields of a VM's record."""
        self.state = vm_table.put(self.state, replace(self.state.vms[f"u-{name}"], **fields))

    def propose(self, body: c.Body, proposer: str = "a") -> Outcome:
        command = c.Command(
            level=c.FEATURE_LEVEL,
            at_ms=self.now_ms,
            proposer=proposer,
            body=body,
            age_ms=self.now_ms,
        )
        self.state, outcome = apply(self.state, c.decode(c.encode(command)))
        return outcome

    def begin(self, name: str, target: str, proposer: str = "a") -> Outcome:
        """Propose an automatic migration."""
        vm = self.state.vms[f"u-{name}"]
        migration = BalancingMigration(
            name=name, uuid=vm.uuid, source=vm.node, target=target, reason="overloaded"
        )
        operation_id = f"{len(self.state.operations):08x}"
        return self.propose(plan_automatic_migration(self.state, migration, operation_id), proposer)

    def finish(self, result: OperationState = OperationState.COMPLETED) -> None:
        """End the migration that is in progress."""
        (running,) = (found for found in self.state.operations.values() if not found.ended)
        ended = replace(running, state=result, since_ms=self.now_ms)
        self.state = operation_table.put(self.state, ended)
        node = running.target if result is OperationState.COMPLETED else running.source
        self.change(running.name, node=node, moving=UNSET)
