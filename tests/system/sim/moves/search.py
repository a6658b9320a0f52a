"""All that can happen to a VM that moves, in every order, up to a number of steps."""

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
from tests.system.sim.moves.events import People
from tests.system.sim.moves.hypervisor import Move
from tests.system.sim.moves.world import Broken, Disk, Guest, Left, World


@dataclass(frozen=True)
class Found:
    """What a search saw. `whole`: there was nothing beyond its depth."""

    worlds: int
    depth: int
    whole: bool


class Search:
    """Goes through the worlds of one setting, the nearest first.

    :param nodes: between so many the VM is moved.
    """

    def __init__(self, left: Left, nodes: int = 2) -> None:
        self._states = States(copies=bool(left.recoveries))
        self._daemons = Daemons(self._states)
        self._people = People(self._states, nodes)
        first = self._states.first
        self._worlds = [
            World(
                log=first,
                known=(first, 0, 0),
                guests=(Guest.RUNNING, Guest.NONE, Guest.NONE),
                disks=(Disk.NEWEST, Disk.NONE, Disk.NONE),
                jobs=(None,) * 3,
                left=left,
            )
        ]
        self._came: list[tuple[int, str]] = [(-1, "")]
        self._ahead: list[list[int]] = []
        """Where each world goes by itself, without anybody's order and without a fault."""

    def run(self, depth: int) -> Found:
        """:raises Broken: with the shortest way there."""
        numbers = {self._worlds[0]: 0}
        ends, reached = 1, 0
        for number, world in enumerate(self._worlds):
            if number == ends:
                ends, reached = len(self._worlds), reached + 1
                if reached == depth:
                    break
            ahead: list[int] = []
            try:
                for by_itself, (move, after) in self._moves(world):
                    known = numbers.get(after)
                    if known is None:
                        known = numbers[after] = len(self._worlds)
                        self._worlds.append(after)
                        self._came.append((number, move))
                        self._check(after, known)
                    if by_itself and after.left == world.left:
                        ahead.append(known)
            except Broken as error:
                raise Broken(f"{error}\n{self._way(number)}") from None
            self._ahead.append(ahead)
        whole = len(self._ahead) == len(self._worlds)
        self._check_ends()
        return Found(len(self._worlds), reached, whole)

    def _moves(self, world: World) -> Iterator[tuple[bool, Move]]:
        for move in self._daemons.moves(world):
            yield True, move
        people = self._people
        for of in (hypervisor.goes_on, people.mends, people.deadlines, self._daemons.stops):
            for move in of(world):
                yield True, move
        for of in (hypervisor.goes_wrong, self._people.moves):
            for move in of(world):
                yield False, move

    def _check(self, world: World, number: int) -> None:
        vm = self._states.vm(world.log)
        if vm is None or vm.deleting or vm.recovering or world.excused:
            return
        if Disk.NEWEST not in world.disks:
            raise Broken(f"the only copy is removed\n{self._way(number)}")
        home = NODES.index(vm.node)
        if vm.moving is UNSET and world.disks[home] is not Disk.NEWEST:
            raise Broken(f"the VM's node has an old copy\n{self._way(number)}")

    def _check_ends(self) -> None:
        """From every world there is a way to an end, if nothing more happens from outside."""
        before: list[list[int]] = [[] for _ in self._worlds]
        for number, ahead in enumerate(self._ahead):
            for after in ahead:
                before[after].append(number)
        good = [number for number in range(len(self._worlds)) if self._is_over(number)]
        fine = set(good)
        while good:
            for number in before[good.pop()]:
                if number not in fine:
                    fine.add(number)
                    good.append(number)
        for number in range(len(self._ahead)):
            if number not in fine:
                raise Broken(f"it never comes to an end\n{self._way(number)}")

    def _is_over(self, number: int) -> bool:
        """Nothing is left to do, or nobody has looked any further."""
        if number >= len(self._ahead):
            return True
        world = self._worlds[number]
        state = self._states[world.log]
        lost = NODES[world.lost] if world.lost >= 0 else ""
        if not all(_is_settled(state, operation, lost) for operation in state.operations.values()):
            return False
        if any(one.awaited for one in state.old_disks.values()):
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
        may_be_off = vm.power is not Power.RUNNING or world.cut or world.excused
        return (
            world.guests[home] is Guest.RUNNING
            or (may_be_off and world.guests[home] in {Guest.OFF, Guest.CRASHED})
        ) and all(guest is Guest.NONE for at, guest in guests.items() if at != home)

    def _way(self, number: int) -> str:
        steps = []
        while number > 0:
            number, move = self._came[number]
            steps.append(move)
        return "\n".join(f"  {move}" for move in reversed(steps))


def _is_settled(state: ClusterState, operation: OperationRecord, lost: str) -> bool:
    """A migration has ended, or it says that it waits for the lost host and has to."""
    if operation.ended:
        return set(operation.leftovers) <= {lost}
    vm = state.vms.get(operation.vm)
    has_to = operation.may_have_left and vm is not None and vm.node == lost
    return has_to and f"Bring {lost} back" in wait_message(state, operation)
