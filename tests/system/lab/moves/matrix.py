"""What can go wrong with whom, and when: the cells of the matrix. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple


class Part(StrEnum):
    """What is harmed."""

    SOURCE_DAEMON = "source-daemon"
    TARGET_DAEMON = "target-daemon"
    LEADER = "leader"  # the daemon of a third host, which leads
    SOURCE_LIBVIRTD = "source-libvirtd"
    TARGET_LIBVIRTD = "target-libvirtd"
    SOURCE_QEMU = "source-qemu"
    TARGET_QEMU = "target-qemu"
    CONNECTION = "connection"  # the processes that carry the guest, and the cable between the hosts
    SOURCE_HOST = "source-host"
    TARGET_HOST = "target-host"


class Harm(StrEnum):
    """What is done to it."""

    KILL = "kill"
    FREEZE = "freeze"
    CUT = "cut"  # of the network
    LOSE = "lose"  # killed, and a person says that it is off, before it is on again


class Moment(StrEnum):
    """How far the move is then. At each of them it is held until the harm is done."""

    PREPARING = "preparing"  # the target makes ready
    TRANSFERRING = "transferring"  # the guest runs at the source, the target's process waits
    SWITCHING = "switching"  # it stands still at the source, and is not whole at the target
    ANSWER = "answer"  # it is whole at the target, which the source does not know yet
    COMPLETING = "completing"  # the permit has moved, and the target has not let the guest go on


class Cell(NamedTuple):
    """One of them."""

    part: Part
    harm: Harm
    moment: Moment

    def __str__(self) -> str:
        return "/".join(self)


_PROCESSES = {
    Part.SOURCE_LIBVIRTD,
    Part.TARGET_LIBVIRTD,
    Part.SOURCE_QEMU,
    Part.TARGET_QEMU,
}


def makes_sense(cell: Cell) -> bool:
    """Whether there is such a part then, and such a harm for it."""
    part, harm, moment = cell
    if harm is Harm.LOSE:
        return (part, moment) == (Part.SOURCE_HOST, Moment.ANSWER)
    if harm is Harm.CUT:
        return part not in _PROCESSES  # they are on no network themselves
    if moment is Moment.PREPARING:
        return part not in {Part.TARGET_QEMU, Part.CONNECTION}
    if moment is Moment.COMPLETING:
        return part not in {Part.SOURCE_QEMU, Part.CONNECTION}
    return True


_BEFORE_WHOLE = {Moment.PREPARING, Moment.TRANSFERRING, Moment.SWITCHING}
_LAST_COPY = {
    Part.SOURCE_QEMU: _BEFORE_WHOLE,
    Part.SOURCE_HOST: _BEFORE_WHOLE,
    Part.TARGET_QEMU: {Moment.ANSWER, Moment.COMPLETING},
    Part.TARGET_HOST: {Moment.COMPLETING},
}


def loses_memory(cell: Cell) -> bool:
    """Whether the only process ends that has the guest's memory, so that it has to boot anew."""
    killed = cell.harm in {Harm.KILL, Harm.LOSE}
    return killed and cell.moment in _LAST_COPY.get(cell.part, ())


CELLS = tuple(
    cell
    for part in Part
    for harm in Harm
    for moment in Moment
    if makes_sense(cell := Cell(part, harm, moment))
)


def chosen(words: Iterable[str]) -> tuple[Cell, ...]:
    """The cells that the words choose, in their order: parts, harms and moments with slashes
    between, as in ``source-daemon`` or ``kill/switching``; all where there is no word.

    :raises KeyError: for a word that chooses none.
    """
    found: dict[Cell, None] = {}
    for word in words:
        wanted = set(word.split("/"))
        if not (fitting := [cell for cell in CELLS if wanted <= set(cell)]):
            raise KeyError(word)
        found |= dict.fromkeys(fitting)
    return tuple(found) or CELLS
