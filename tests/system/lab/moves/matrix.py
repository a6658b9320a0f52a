"""The cells of the fault matrix: components, faults and migration phases."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple


class Component(StrEnum):
    """The component that fails."""

    SOURCE_DAEMON = "source-daemon"
    TARGET_DAEMON = "target-daemon"
    LEADER = "leader"  # the daemon of the third host
    SOURCE_LIBVIRTD = "source-libvirtd"
    TARGET_LIBVIRTD = "target-libvirtd"
    SOURCE_QEMU = "source-qemu"
    TARGET_QEMU = "target-qemu"
    CONNECTION = "connection"  # the tunnel processes, and the link between the hosts
    SOURCE_HOST = "source-host"
    TARGET_HOST = "target-host"


class Fault(StrEnum):
    """The kind of failure."""

    KILL = "kill"
    FREEZE = "freeze"
    CUT = "cut"  # a network partition
    LOSE = "lose"  # killed, and confirmed as off by an operator before it restarts


class Phase(StrEnum):
    """The phase in which the migration is held while the fault is injected."""

    PREPARING = "preparing"  # the target is preparing
    TRANSFERRING = "transferring"  # the guest runs on the source; the target's QEMU waits
    SWITCHING = "switching"  # the guest is paused on the source, and incomplete on the target
    ANSWER = "answer"  # the target has the complete guest; the source does not know that yet
    COMPLETING = "completing"  # the target has the run permit, but has not resumed the guest


class Cell(NamedTuple):
    """One combination of component, fault and phase."""

    component: Component
    fault: Fault
    phase: Phase

    def __str__(self) -> str:
        return "/".join(self)


_PROCESSES = {
    Component.SOURCE_LIBVIRTD,
    Component.TARGET_LIBVIRTD,
    Component.SOURCE_QEMU,
    Component.TARGET_QEMU,
}


def is_possible(cell: Cell) -> bool:
    """Return whether the component exists in the phase, and can have the fault."""
    component, fault, phase = cell
    if fault is Fault.LOSE:
        return (component, phase) == (Component.SOURCE_HOST, Phase.ANSWER)
    if fault is Fault.CUT:
        return component not in _PROCESSES  # these processes use no network themselves
    if phase is Phase.PREPARING:
        return component not in {Component.TARGET_QEMU, Component.CONNECTION}
    if phase is Phase.COMPLETING:
        return component not in {Component.SOURCE_QEMU, Component.CONNECTION}
    return True


_BEFORE_RECEIVED = {Phase.PREPARING, Phase.TRANSFERRING, Phase.SWITCHING}
_LAST_COPY = {
    Component.SOURCE_QEMU: _BEFORE_RECEIVED,
    Component.SOURCE_HOST: _BEFORE_RECEIVED,
    Component.TARGET_QEMU: {Phase.ANSWER, Phase.COMPLETING},
    Component.TARGET_HOST: {Phase.COMPLETING},
}


def loses_memory(cell: Cell) -> bool:
    """Return whether the fault kills the only process with the guest's memory, forcing a reboot."""
    killed = cell.fault in {Fault.KILL, Fault.LOSE}
    return killed and cell.phase in _LAST_COPY.get(cell.component, ())


CELLS = tuple(
    cell
    for component in Component
    for fault in Fault
    for phase in Phase
    if is_possible(cell := Cell(component, fault, phase))
)


def select_cells(args: Iterable[str]) -> tuple[Cell, ...]:
    """Return the cells that the arguments select, in order, or all cells if there is no argument.

    An argument combines components, faults and phases with slashes, as in ``kill/switching``.

    :raises KeyError: for an argument that matches no cell.
    """
    found: dict[Cell, None] = {}
    for word in args:
        wanted = set(word.split("/"))
        if not (matching := [cell for cell in CELLS if wanted <= set(cell)]):
            raise KeyError(word)
        found |= dict.fromkeys(matching)
    return tuple(found) or CELLS
