"""Hosts are emptied, get their VMs back, and are cordoned, beside all that happens to VMs."""

from __future__ import annotations

from typing import ClassVar

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    PlannedWay,
    PlanRecord,
    StepRecord,
    Unmovable,
)
from blixard.state.migration.drain import vms_needing_step
from tests.system.sim.hosts.events import Happening, People


class Operators(People):
    """As others, and they see to hosts."""

    most_vms = 6

    def drain(self) -> None:
        """One with guests, with all that is on there."""
        state = self._world.log.state
        full = [node for node in self._world.hosts if vms_needing_step(state, node)]
        node = self._random.choice(full or list(self._world.hosts))
        ways = (PlannedWay.LIVE, PlannedWay.LIVE, PlannedWay.RESTART, PlannedWay.SHUT_DOWN)
        vms = vms_needing_step(state, node)
        steps = [StepRecord(vm=vm.uuid, name=vm.name, way=self._random.choice(ways)) for vm in vms]
        self._begin(OperationKind.DRAIN_NODE, steps, source=node)

    def bring_back(self) -> None:
        """All VMs of the others, whether they were there or not."""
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
        one = OperationRecord(
            id=f"{len(log.state.operations) + 1:08x}",
            kind=kind,
            vm="",
            name="",
            source=source,
            target=target,
            way=MigrationWay.LIVE,
            plan=plan,
        )
        self._say(c.BeginPlan(operation=one))

    def stop_draining(self) -> None:
        """Somebody wants it all back."""
        for one in self._world.log.state.operations_sorted():
            if one.plan and not one.ended:
                self._say(c.CancelOperation(id=one.id))

    def cordon(self) -> None:
        """A node, or not any more."""
        node = self._random.choice(list(self._world.hosts))
        if node in self._world.log.state.cordons:
            self._say(c.UncordonNode(node=node))
        elif self._random.random() < 0.3:
            self._say(c.CordonNode(node=node))

    def crowd(self) -> None:
        """Nodes may give their guests less from now on, or more."""
        most = self._random.choice((1000, 100, 60))
        rules = replace(self._world.log.state.placement_rules, memory_per_mille=most)
        self._say(c.SetPlacementRules(rules=rules))

    kinds: ClassVar[dict[Happening, float]] = {
        People.create: 2.0,
        crowd: 0.5,  # type: ignore[dict-item]
        drain: 5.0,  # type: ignore[dict-item]
        bring_back: 1.0,  # type: ignore[dict-item]
        stop_draining: 0.2,  # type: ignore[dict-item]
        cordon: 0.8,  # type: ignore[dict-item]
    }
