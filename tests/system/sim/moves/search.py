"""The model check of a migration: its transitions, invariants and terminal states."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import UNSET

from blixard.model.operation import OperationRecord
from blixard.model.vm import Power
from blixard.reconcile.migration.deadlines import wait_message
from blixard.state.cluster import ClusterState
from tests.system.sim.model_check import ModelCheck
from tests.system.sim.moves import hypervisor, replicas
from tests.system.sim.moves.cluster import NODES, VM, States, first_state
from tests.system.sim.moves.daemons import Daemons
from tests.system.sim.moves.events import ExternalEvents
from tests.system.sim.moves.world import Budget, Disk, Guest, World


class Search(ModelCheck[World]):
    """Explores all worlds within an event budget.

    :param nodes: the number of nodes between which the VM migrates.
    """

    def __init__(self, budget: Budget, nodes: int = 2) -> None:
        self._states = States(first_state(replicas=bool(budget.recoveries)))
        self._daemons = Daemons(self._states)
        self._external = ExternalEvents(self._states, nodes)
        first = self._states.first
        super().__init__(
            World(
                log=first,
                known=(first, 0, 0),
                guests=(Guest.RUNNING, Guest.NONE, Guest.NONE),
                disks=(Disk.NEWEST, Disk.NONE, Disk.NONE),
                jobs=(None,) * 3,
                budget=budget,
                replicas=(False, bool(budget.recoveries), bool(budget.recoveries)),
            )
        )

    def transitions(self, world: World) -> Iterator[tuple[bool, str, World]]:
        for is_free, label, after in self._transitions(world):
            yield is_free, label, replicas.without_obsolete(after, self._states.vm(after.log))

    def _transitions(self, world: World) -> Iterator[tuple[bool, str, World]]:
        external = self._external
        for source in (
            self._daemons.transitions,
            hypervisor.progress,
            external.power_restorations,
            external.deadlines,
            self._daemons.aborts,
        ):
            for label, after in source(world):
                yield after.budget == world.budget, label, after
        for source in (hypervisor.failures, external.transitions):
            for label, after in source(world):
                yield False, label, after

    def violation(self, world: World) -> str:
        vm = self._states.vm(world.log)
        if vm is None or vm.deleting or vm.recovering or world.false_fencing:
            return ""
        if Disk.NEWEST not in world.disks:
            return "the only current disk is removed"
        if vm.moving is UNSET and world.disks[NODES.index(vm.node)] is not Disk.NEWEST:
            return "the VM's node has an outdated disk"
        return replicas.violation(world, vm)

    def is_terminal(self, world: World) -> bool:
        state = self._states[world.log]
        lost = NODES[world.lost] if world.lost >= 0 else ""
        if not all(_is_settled(state, operation, lost) for operation in state.operations.values()):
            return False
        if any(old_disk.awaited for old_disk in state.old_disks.values()):
            return False
        vm = state.vms.get(VM)
        guests = {at: guest for at, guest in enumerate(world.guests) if at != world.lost}
        if vm is None:
            return all(guest is Guest.NONE for guest in guests.values())
        if vm.node == lost:
            return True
        if vm.moving is not UNSET or not vm.settled or vm.deleting:
            return False
        home = NODES.index(vm.node)
        may_be_off = vm.power is not Power.RUNNING or world.cut or world.false_fencing
        return (
            world.guests[home] is Guest.RUNNING
            or (may_be_off and world.guests[home] in {Guest.OFF, Guest.CRASHED})
        ) and all(guest is Guest.NONE for at, guest in guests.items() if at != home)


def _is_settled(state: ClusterState, operation: OperationRecord, lost: str) -> bool:
    """Return whether a migration has ended, or rightly reports that it waits for the lost host."""
    if operation.ended:
        return set(operation.leftovers) <= {lost}
    vm = state.vms.get(operation.vm)
    must_wait = operation.may_have_left and vm is not None and vm.node == lost
    return must_wait and f"Bring {lost} back" in wait_message(state, operation)
