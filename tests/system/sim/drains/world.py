"""The simulated hosts and invariants of the drain simulation."""

from __future__ import annotations

from pathlib import Path
from random import Random

from blixard.hypervisor.contract.backend import ACTIVE_STATES
from blixard.model.operation import OperationKind, OperationState, PlannedWay
from blixard.model.replicated import commands as c
from blixard.reconcile.drain.loop import BatchLoop
from blixard.state.migration.drain import active_batch
from tests.system.sim.core_invariants import Violation
from tests.system.sim.hosts.daemon import Daemon
from tests.system.sim.hosts.world import Host, World


class BatchDaemon(Daemon):
    """A daemon that also runs operations on several VMs while it is the leader."""

    def __init__(self, world: DrainedWorld, host: Host) -> None:
        super().__init__(world, host)
        self.plans = BatchLoop(self.leader_ports, on_failure=world.fail)
        world.clock.after(1, self.loop.submit, self.plans.start)


class DrainedWorld(World):
    """Uncordons all nodes once every operation has ended, so every VM can reach its desired
    state.
    """

    def __init__(self, root: Path, random: Random) -> None:
        self._checked_drains: set[str] = set()
        """Completed drains that were already checked. Their hosts may have VMs again later."""
        super().__init__(root, random)
        self.log.on_committed = self._on_committed

    def new_daemon(self, host: Host) -> Daemon:
        return BatchDaemon(self, host)

    def _on_committed(self, body: c.Body) -> None:
        """Check that a host is empty when its drain completes, because it may then be shut down."""
        if not isinstance(body, c.AdvancePlan) or body.id in self._checked_drains:
            return
        operation = self.log.state.operations[body.id]
        drained = (
            operation.kind is OperationKind.DRAIN_NODE
            and operation.state is OperationState.COMPLETED
        )
        if drained and operation.plan:
            self._checked_drains.add(operation.id)
            stay = {step.vm for step in operation.plan.steps if step.way is PlannedWay.LEAVE}
            for uuid, record in self.hosts[operation.source].hypervisor.records.items():
                if record.state in ACTIVE_STATES and uuid not in stay:
                    self.fail(
                        Violation(
                            f"{record.domain.name} is on {operation.source}, which was drained"
                        )
                    )

    def _pending_work(self) -> list[str]:
        state = self.log.state
        if (operation := active_batch(state)) is not None:
            return [
                f"operation {operation.id} ({operation.kind}) is {operation.state}: "
                f"{operation.message}"
            ]
        for node in sorted(state.cordons):
            self.log.commit(c.UncordonNode(node=node), "n1")
        return super()._pending_work()
