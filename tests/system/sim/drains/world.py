"""Hosts that are emptied while leaders come and go, and what must hold for that."""

from __future__ import annotations

from pathlib import Path
from random import Random

from blixard.hypervisor.contract.backend import ACTIVE_STATES
from blixard.model import command as c
from blixard.model.operation import OperationKind, OperationState, PlannedWay
from blixard.reconcile.drain.loop import BatchLoop
from blixard.state.migration.drain import active_batch
from tests.system.sim.core_invariants import Violation
from tests.system.sim.hosts.daemon import Daemon
from tests.system.sim.hosts.world import Host, World


class Member(Daemon):
    """A daemon that drives operations with several VMs where it leads."""

    def __init__(self, world: DrainedWorld, host: Host) -> None:
        super().__init__(world, host)
        self.plans = BatchLoop(self.leader_ports, on_failure=world.fail)
        world.clock.after(1, self.loop.take, self.plans.start)


class DrainedWorld(World):
    """In the end, when each operation is over, all nodes take VMs again: so every VM is on that was
    ordered to be.
    """

    def __init__(self, root: Path, random: Random) -> None:
        self._empty: set[str] = set()
        """Drains that were over, and looked at then: later their hosts may have VMs again."""
        super().__init__(root, random)
        self.log.on_decided = self._decided

    def new_daemon(self, host: Host) -> Daemon:
        return Member(self, host)

    def _decided(self, body: c.Body) -> None:
        """A host may go down as soon as its drain is said to be over."""
        if not isinstance(body, c.AdvancePlan) or body.id in self._empty:
            return
        one = self.log.state.operations[body.id]
        drained = one.kind is OperationKind.DRAIN_NODE and one.state is OperationState.COMPLETED
        if drained and one.plan:
            self._empty.add(one.id)
            stay = {step.vm for step in one.plan.steps if step.way is PlannedWay.LEAVE}
            for uuid, record in self.hosts[one.source].hypervisor.records.items():
                if record.state in ACTIVE_STATES and uuid not in stay:
                    self.fail(Violation(f"{record.domain.name} is on {one.source}, which is empty"))

    def _open_ends(self) -> list[str]:
        state = self.log.state
        if (one := active_batch(state)) is not None:
            return [f"operation {one.id} ({one.kind}) is {one.state}: {one.message}"]
        for node in sorted(state.cordons):
            self.log.decide(c.UncordonNode(node=node), "n1")
        return super()._open_ends()
