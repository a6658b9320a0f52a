"""Drain, return and cordon requests, in addition to the VM events of the host simulation."""

from __future__ import annotations

from typing import ClassVar

from msgspec.structs import replace

from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    PlannedWay,
    PlanRecord,
    StepRecord,
    Unmovable,
)
from blixard.model.replicated import commands as c
from blixard.state.migration.drain import vms_needing_step
from tests.system.sim.hosts.events import EventGenerator, EventKind


class DrainEventGenerator(EventGenerator):
    """Also generates requests that concern nodes."""

    vms_max = 6

    def drain(self) -> None:
        """Drain a node, preferring a node that has VMs."""
        state = self._world.log.state
        full = [node for node in self._world.hosts if vms_needing_step(state, node)]
        node = self._random.choice(full or list(self._world.hosts))
        ways = (PlannedWay.LIVE, PlannedWay.LIVE, PlannedWay.RESTART, PlannedWay.SHUT_DOWN)
        vms = vms_needing_step(state, node)
        steps = [StepRecord(vm=vm.uuid, name=vm.name, way=self._random.choice(ways)) for vm in vms]
        self._begin(OperationKind.DRAIN_NODE, steps, source=node)

    def return_vms(self) -> None:
        """Migrate all VMs of other nodes to a node, wherever they ran before."""
        node = self._random.choice(list(self._world.hosts))
        steps = [
            StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LIVE, target=node)
            for vm in self._world.log.state.vms_sorted()
            if vm.node != node
        ]
        self._begin(OperationKind.RETURN_VMS, steps, target=node)

    def _begin(
        self, kind: OperationKind, steps: list[StepRecord], *, source: str = "", target: str = ""
    ) -> None:
        log = self._world.log
        age_ms = log.state.age_ms
        deadline = self._random.choice((0, age_ms + 5_000, age_ms + 60_000))
        plan = PlanRecord(
            steps=tuple(steps),
            at_once=self._random.choice((1, 2, 4)),
            unmovable=self._random.choice(list(Unmovable)),
            deadline_age_ms=deadline,
        )
        operation = OperationRecord(
            id=f"{len(log.state.operations) + 1:08x}",
            kind=kind,
            vm="",
            name="",
            source=source,
            target=target,
            way=MigrationWay.LIVE,
            plan=plan,
        )
        self._propose(c.BeginPlan(operation=operation))

    def stop_draining(self) -> None:
        """Cancel all active drains and returns."""
        for operation in self._world.log.state.operations_sorted():
            if operation.plan and not operation.ended:
                self._propose(c.CancelOperation(id=operation.id))

    def cordon(self) -> None:
        """Cordon or uncordon a node."""
        node = self._random.choice(list(self._world.hosts))
        if node in self._world.log.state.cordons:
            self._propose(c.UncordonNode(node=node))
        elif self._random.random() < 0.3:
            self._propose(c.CordonNode(node=node))

    def change_overcommit(self) -> None:
        """Raise or lower the share of memory that nodes can give to guests."""
        per_mille = self._random.choice((1000, 100, 60))
        rules = replace(self._world.log.state.placement_rules, memory_per_mille=per_mille)
        self._propose(c.SetPlacementRules(rules=rules))

    kinds: ClassVar[dict[EventKind, float]] = {
        EventGenerator.create: 2.0,
        change_overcommit: 0.5,  # type: ignore[dict-item]
        drain: 5.0,  # type: ignore[dict-item]
        return_vms: 1.0,  # type: ignore[dict-item]
        stop_draining: 0.2,  # type: ignore[dict-item]
        cordon: 0.8,  # type: ignore[dict-item]
    }
