"""Drains go round three hosts whose guests are under load, each with a client that writes to it
over one TCP connection: no guest is lost, none runs twice, and each write that a guest has
acknowledged is there at the end.

    python -m tests.system.soak --drains 100

Exit codes: 0 all is there, 1 something is wrong, 2 wrong usage. Needs what scripts/lab needs; the
hosts are removed afterwards, but for those of a lab that --lab names.
"""

from __future__ import annotations

import argparse
import math
import signal
import statistics
import sys
import time
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from typing import NamedTuple

from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState, PlannedWay, StepState
from tests.system.lab.drains.guests import Watch
from tests.system.lab.moves.cluster import NAMES, Stand, standing
from tests.system.lab.road.bridge import make_bridge
from tests.system.lab.road.guest import BUSY, PORT, check_kept, make_guest
from tests.system.lab.road.writer import Writer

GUESTS = 4
DRAIN_SECONDS = 600.0


class Soaked(NamedTuple):
    """What was seen. `seconds` each drain took, and `unheard`: the longest that a client waited."""

    moves: int
    writes: int
    seconds: list[float]
    unheard: list[float]

    def __str__(self) -> str:
        return (
            f"{len(self.seconds)} drains, {self.moves} moves, {self.writes} writes over {GUESTS} "
            f"connections, all there; a drain took {_span(self.seconds)}, a client waited "
            f"{_span(self.unheard)}"
        )


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.soak", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--drains", type=int, default=100, metavar="N")
    parser.add_argument("--lab", default="", help="a lab of three hosts that is up, and stays")
    parser.add_argument(
        "--minutes", type=float, default=math.inf, metavar="N", help="begin no drain after that"
    )
    options = parser.parse_args(arguments)
    print(soak(options.drains, options.lab, minutes=options.minutes))
    return 0


def soak(drains: int, name: str = "", *, minutes: float = math.inf) -> Soaked:
    """Do it, on hosts of its own unless there is the name of a lab.

    :raises AssertionError: where a drain fails, or a guest or a write is lost.
    """
    with standing("soak", name, prepare=make_bridge) as stand, ExitStack() as stack:
        network = stand.first.address.rpartition(".")[0]
        guests = {f"soak{at}": f"{network}.{200 + at}" for at in range(1, GUESTS + 1)}
        for guest, address in guests.items():
            stack.callback(_remove, stand.ask(), guest)
            make_guest(stand.ask(), address, guest, also=BUSY)
        return _drained(stand, guests, drains, minutes * 60)


def _drained(stand: Stand, guests: Mapping[str, str], drains: int, seconds: float) -> Soaked:
    """:param guests: the address of each."""
    client, moves = stand.ask(), 0
    took, unheard = list[float](), list[float]()
    with Watch(stand, guests) as watch, ExitStack() as stack:
        writers = {
            guest: stack.enter_context(Writer(address, PORT)) for guest, address in guests.items()
        }
        until = time.monotonic() + seconds
        for number in range(1, drains + 1):
            if time.monotonic() > until:
                break
            for writer in writers.values():
                writer.goes_on()
                writer.longest = 0.0
            node = NAMES[number % len(NAMES)]
            begun_at = time.monotonic()
            moved = _drain(client, node, number)
            took.append(time.monotonic() - begun_at)
            for writer in writers.values():
                writer.goes_on()
            watch.check()
            client.uncordon_node(node)
            moves += moved
            unheard.append(max(writer.longest for writer in writers.values()))
            print(
                f"{number:>4} {node} empty in {took[-1]:4.1f} s, {moved} moved, a client waited "
                f"{unheard[-1]:.2f} s, {sum(one.acknowledged for one in writers.values())} writes",
                flush=True,
            )
    for guest, writer in writers.items():
        check_kept(client, writer.acknowledged, guest)
    return Soaked(moves, sum(one.acknowledged for one in writers.values()), took, unheard)


def _drain(client: Client, node: str, number: int) -> int:
    """Empty a node; how many guests have left it while they ran."""
    begun = client.drain_node(node).operation
    if begun is None:  # there was nobody on it
        return 0
    ended = client.wait_operation(begun.id, timeout_seconds=DRAIN_SECONDS)
    assert ended.state is OperationState.COMPLETED, f"drain {number} of {node}: {ended.message}"
    for step in ended.steps:
        assert (step.way, step.state) == (PlannedWay.LIVE, StepState.DONE), f"{number}: {step}"
    return len(ended.steps)


def _remove(client: Client, guest: str) -> None:
    with suppress(BlixardError):  # it was never made
        client.delete_vm(guest, force=True)


def _span(seconds: list[float]) -> str:
    return f"{statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s"


if __name__ == "__main__":
    # Whoever ends the command wants its hosts gone as well.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
