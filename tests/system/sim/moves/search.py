"""A breadth-first search over all orders of events in a migration, up to a depth."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from msgspec import UNSET

from blixard.model.operation import OperationRecord
from blixard.model.vm import Power
from blixard.reconcile.migration.deadlines import wait_message
from blixard.state.cluster import ClusterState
from tests.system.sim.moves import hypervisor
from tests.system.sim.moves.cluster import NODES, VM, States
from tests.system.sim.moves.daemons import Daemons
from tests.system.sim.moves.events import ExternalEvents
from tests.system.sim.moves.hypervisor import Transition
from tests.system.sim.moves.world import Budget, Disk, Guest, InvariantError, World


@dataclass(frozen=True)
class SearchResult:
    """The result of a search. `exhaustive` means that no world lies beyond its depth."""

    worlds: int
    depth: int
    exhaustive: bool


class Search:
    """Explores all worlds within an event budget, breadth first.

    :param nodes: the number of nodes between which the VM migrates.
    """

    def __init__(self, budget: Budget, nodes: int = 2) -> None:
        self._states = States(replicas=bool(budget.recoveries))
        self._daemons = Daemons(self._states)
        self._external = ExternalEvents(self._states, nodes)
        first = self._states.first
        self._worlds = [
            World(
                log=first,
                known=(first, 0, 0),
                guests=(Guest.RUNNING, Guest.NONE, Guest.NONE),
                disks=(Disk.NEWEST, Disk.NONE, Disk.NONE),
                jobs=(None,) * 3,
                budget=budget,
            )
        ]
        self._parents: list[tuple[int, str]] = [(-1, "")]
        self._successors: list[list[int]] = []
        """The worlds that each world reaches without a request or a fault."""

    def run(self, depth: int) -> SearchResult:
        """Run the search. :raises InvariantError: with the shortest trace."""
        numbers = {self._worlds[0]: 0}
        ends, reached = 1, 0
        for number, world in enumerate(self._worlds):
            if number == ends:
                ends, reached = len(self._worlds), reached + 1
                if reached == depth:
                    break
            successors: list[int] = []
            try:
                for is_internal, (label, after) in self._transitions(world):
                    known = numbers.get(after)
                    if known is None:
                        known = numbers[after] = len(self._worlds)
                        self._worlds.append(after)
                        self._parents.append((number, label))
                        self._check(after, known)
                    if is_internal and after.budget == world.budget:
                        successors.append(known)
            except InvariantError as error:
                raise InvariantError(f"{error}\n{self._trace(number)}") from None
            self._successors.append(successors)
        exhaustive = len(self._successors) == len(self._worlds)
        self._check_liveness()
        return SearchResult(len(self._worlds), reached, exhaustive)

    def _transitions(self, world: World) -> Iterator[tuple[bool, Transition]]:
        for label in self._daemons.transitions(world):
            yield True, label
        external = self._external
        for source in (
            hypervisor.progress,
            external.power_restorations,
            external.deadlines,
            self._daemons.aborts,
        ):
            for label in source(world):
                yield True, label
        for source in (hypervisor.failures, self._external.transitions):
            for label in source(world):
                yield False, label

    def _check(self, world: World, number: int) -> None:
        vm = self._states.vm(world.log)
        if vm is None or vm.deleting or vm.recovering or world.false_fencing:
            return
        if Disk.NEWEST not in world.disks:
            raise InvariantError(f"the only current disk is removed\n{self._trace(number)}")
        home = NODES.index(vm.node)
        if vm.moving is UNSET and world.disks[home] is not Disk.NEWEST:
            raise InvariantError(f"the VM's node has an outdated disk\n{self._trace(number)}")

    def _check_liveness(self) -> None:
        """Check that every world can reach a terminal world without further external events."""
        before: list[list[int]] = [[] for _ in self._worlds]
        for number, successors in enumerate(self._successors):
            for after in successors:
                before[after].append(number)
        frontier = [number for number in range(len(self._worlds)) if self._is_terminal(number)]
        can_end = set(frontier)
        while frontier:
            for number in before[frontier.pop()]:
                if number not in can_end:
                    can_end.add(number)
                    frontier.append(number)
        for number in range(len(self._successors)):
            if number not in can_end:
                raise InvariantError(f"no terminal state is reachable\n{self._trace(number)}")

    def _is_terminal(self, number: int) -> bool:
        """Return whether a world has no work left, or was not explored further."""
        if number >= len(self._successors):
            return True
        world = self._worlds[number]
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

    def _trace(self, number: int) -> str:
        steps = []
        while number > 0:
            number, label = self._parents[number]
            steps.append(label)
        return "\n".join(f"  {label}" for label in reversed(steps))


def _is_settled(state: ClusterState, operation: OperationRecord, lost: str) -> bool:
    """Return whether a migration has ended, or rightly reports that it waits for the lost host."""
    if operation.ended:
        return set(operation.leftovers) <= {lost}
    vm = state.vms.get(operation.vm)
    must_wait = operation.may_have_left and vm is not None and vm.node == lost
    return must_wait and f"Bring {lost} back" in wait_message(state, operation)
