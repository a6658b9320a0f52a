"""A model of hosts and their cluster, on which the decisions of the rolling role run without IO.

The model performs each step naively, and asserts the conditions under which that step is safe.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from ansible_collections.blixard.core.plugins.module_utils import _rolling_record as records
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import (
    CORDON_REASON,
    Host,
    Node,
    Options,
)
from ansible_collections.blixard.core.plugins.module_utils._rolling_steps import (
    Situation,
    Step,
    after_step,
    next_step,
    without_volatile_checks,
)
from ansible_collections.blixard.core.plugins.plugin_utils import _rolling_plan, _rolling_report
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_state import HostState

Json = dict[str, Any]
DISRUPTIONS = ("upgrade_packages", "drain", "reboot")
CHANGES = (*DISRUPTIONS, "run_hook")


@dataclass
class Machine:
    """A host with one VM of the same name, whose update needs a reboot."""

    node: Node
    version: str = "1"
    running: str = "1"
    boots: int = 0
    has_baseline: bool = False
    is_damaged: bool = False
    record: records.Record | None = None
    drained_vms: set[str] = field(default_factory=set)
    checks: list[str] = field(default_factory=list)
    """The steps since the last change to any host."""


class Site:
    """`run` yields before each step, so that a test can change the site or abandon the run."""

    def __init__(self, count: int, options: Options) -> None:
        self.options = options
        self.machines = {f"n{n}": Machine(Node(f"n{n}", leads=n == 0)) for n in range(count)}
        self.places = {name: name for name in self.machines}
        self.operations: list[Json] = []
        self.states: dict[str, HostState] = {}
        self.results: dict[str, Json] = {}
        """Replaces the results of steps, by the step's name."""
        self._plan: Json = {}
        self._time = 0

    def set_node(self, name: str, state: str, reason: str = "") -> None:
        machine = self.machines[name]
        machine.node = replace(machine.node, state=state, reason=reason)

    def run(self) -> Iterator[tuple[str, Step]]:
        self._time += 1
        self.states = {name: self._inspect(name) for name in self.machines}
        nodes = [machine.node for machine in self.machines.values()]
        stored = [machine.record for machine in self.machines.values() if machine.record]
        night_started_at = records.night_start(stored, self._time, self.options.report_hours)
        first_run_at = records.first_run(stored, night_started_at, self._time)
        self.states = {
            name: _rolling_plan.without_fulfilled_request(state, first_run_at, self.options)
            for name, state in self.states.items()
        }
        hosts = [state.host for state in self.states.values()]
        self._plan = {
            "batches": _rolling_plan.batches(hosts, nodes, 1, self.options),
            "night_started_at": night_started_at,
            "first_run_at": first_run_at,
            "run_at": self._time,
            "lock_owner": "run",
        }
        for batch in self._plan["batches"]:
            if _rolling_plan.may_begin(batch, self._plan, self.states, lost=()):
                yield from self._perform_steps(batch, is_concluding=False)
        for name in self.machines:
            yield from self._perform_steps([name], is_concluding=True)

    def report(self) -> dict[str, Json]:
        def outcome(name: str) -> Json:
            record = self.machines[name].record
            state = replace(self.states[name], record=record and asdict(record))
            night_started_at = self._plan["night_started_at"]
            return _rolling_report.outcome(state, night_started_at, False, self._time)

        return {name: outcome(name) for name in self.machines}

    def _inspect(self, name: str) -> HostState:
        machine = self.machines[name]
        host = Host(
            name,
            name,
            needs_upgrade=machine.version == "1",
            reboot_reasons=self._reasons(machine),
            is_resumed=machine.node.has_own_cordon,
            was_drained=machine.node.state == "drained",
            has_baseline=machine.has_baseline,
        )
        record = machine.record and records.updated(machine.record, self._observe(machine), name)
        return HostState(host, machine.node, record=record and asdict(record), inspects_host=True)

    def _situation(self, name: str) -> Situation:
        state = self.states[name] = replace(self.states[name], node=self.machines[name].node)
        turn = _rolling_plan.turn_of(state, self._plan, self.states)
        return Situation(state.host, state.node, turn, self.options, state.progress)

    def _perform_steps(self, batch: list[str], is_concluding: bool) -> Iterator[tuple[str, Step]]:
        for name in batch:
            self.states[name] = replace(self.states[name], batch=batch, is_concluding=is_concluding)
        while steps := {name: step for name in batch if (step := next_step(self._situation(name)))}:
            lowest = min(step.rank for step in steps.values())
            for name, step in steps.items():
                if step.rank == lowest:
                    yield name, step
                    result = self._perform(name, step) | self.results.get(step.name, {})
                    progress = after_step(self._situation(name), step, result)
                else:
                    progress = without_volatile_checks(self.states[name].progress)
                self.states[name] = replace(self.states[name], progress=progress)

    def _perform(self, name: str, step: Step) -> Json:
        machine, situation = self.machines[name], self._situation(name)
        if step.name in DISRUPTIONS or (step.name, step.stage) == ("run_hook", "drained_tasks"):
            assert [each for each in machine.checks if each != "check_cordon"][-1] == (
                "wait_for_quorum"
            )
            assert "inspect_earlier_hosts" in machine.checks or not situation.turn.earlier_hosts
        if step.name == "reboot":
            assert {"check_bootable", "check_guests", "check_cordon"} <= set(machine.checks)
        self._keep_record(machine, situation, step)
        machine.checks = [] if step.name in CHANGES else [*machine.checks, step.name]
        return getattr(self, f"_{step.name}", lambda _machine: {})(machine) or {}

    def _keep_record(self, machine: Machine, situation: Situation, step: Step) -> None:
        """Update the record only before a step, so that the step's effect is not yet in it."""
        name, seen = machine.node.name, self._observe(machine)
        if step.name == "record_baseline":
            machine.record = records.opened(machine.record, seen, self._plan["night_started_at"])
        if machine.record and (step.name == "record_baseline" or situation.has_ended("baseline")):
            record = records.updated(machine.record, seen, name)
            machine.record = records.with_progress(record, situation, self._time)

    def _observe(self, machine: Machine) -> records.Observation:
        versions = {"microcode": machine.version}
        return records.Observation(self._time, str(machine.boots), "6.1", versions, self.operations)

    def _reasons(self, machine: Machine) -> dict[str, str]:
        if self.options.reboot_reason:
            return {"reboot-reason": self.options.reboot_reason}
        return {"microcode": "new microcode"} if machine.version != machine.running else {}

    def _record_baseline(self, machine: Machine) -> None:
        machine.has_baseline = True

    def _close_record(self, machine: Machine) -> None:
        assert machine.record is not None
        machine.has_baseline, machine.record = False, records.closed(machine.record)

    def _upgrade_packages(self, machine: Machine) -> Json:
        machine.version = "2"
        return {"rc": 0}

    def _assess(self, machine: Machine) -> Json:
        is_spared = self.states[machine.node.name].host.has_rebooted_on_request
        reasons = {} if is_spared else self._reasons(machine)
        return {"reasons": reasons, "outdated_vms": [], "waiting_updates": []}

    _verify_reboot = _find_open_work = _assess

    def _check_bootable(self, _machine: Machine) -> Json:
        return {"rc": 0}

    def _check_guests(self, machine: Machine) -> Json:
        return {"guests": [vm for vm, node in self.places.items() if node == machine.node.name]}

    def _compare(self, machine: Machine) -> Json:
        return {"regressions": [{"id": "link/br1"}] * machine.is_damaged, "msg": "no carrier"}

    _compare_in_service = _compare

    def _wait_for_recovery(self, _machine: Machine) -> Json:
        return {"regressions": []}

    def _inspect_earlier_hosts(self, machine: Machine) -> Json:
        earlier = self._situation(machine.node.name).turn.earlier_hosts
        return {
            "results": [
                self._compare(self.machines[host["host"]]) | {"blixard_earlier_host": host}
                for host in earlier
            ]
        }

    def _cordon(self, machine: Machine) -> Json:
        if machine.node.state == "active":
            self.set_node(machine.node.name, "cordoned", CORDON_REASON)
        return {"node": asdict(machine.node)}

    def _drain(self, machine: Machine) -> Json:
        name = machine.node.name
        self._cordon(machine)
        targets = [other for other, each in self.machines.items() if each.node.state == "active"]
        if not targets:
            return {"failed": True, "msg": "no node has room"}
        vms = {vm for vm, node in self.places.items() if node == name}
        machine.drained_vms |= vms
        self.set_node(name, "drained", machine.node.reason)
        return self._migrate(vms, targets[0], {"kind": "drain_node", "source": name, "target": ""})

    def _reboot(self, machine: Machine) -> Json:
        machine.boots, machine.running = machine.boots + 1, machine.version
        return {"elapsed": 30}

    def _activate(self, machine: Machine) -> Json:
        name = machine.node.name
        if machine.node.has_operator_cordon:  # the module's keep_other_cordon
            return {}
        self.set_node(name, "active")
        vms, machine.drained_vms = machine.drained_vms, set()
        return self._migrate(vms, name, {"kind": "return_vms", "source": "", "target": name})

    def _migrate(self, vms: set[str], target: str, operation: Json) -> Json:
        self.places |= dict.fromkeys(vms, target)
        step = {"way": "live", "state": "done", "target": target, "operation": ""}
        number = len(self.operations) + 1
        operation |= {"id": str(number), "created_at_ms": number, "since_ms": number}
        self.operations.append(operation | {"steps": [step | {"name": vm} for vm in vms]})
        return {"operation": self.operations[-1]}
