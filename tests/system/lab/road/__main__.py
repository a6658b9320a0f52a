"""A VM moves round three hosts while a client on their bridge writes to its guest, over one TCP
connection: each write that the guest has acknowledged is there at the end.

    python -m tests.system.lab.road --moves 200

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
from typing import NamedTuple

from blixard.client.blocking import Client
from blixard.model.operation import OperationState
from tests.system.lab.moves.cluster import NAMES, standing
from tests.system.lab.road.bridge import make_bridge
from tests.system.lab.road.guest import NAME, PORT, check_kept, make_guest
from tests.system.lab.road.writer import Writer

MOVE_SECONDS = 600.0


class Journey(NamedTuple):
    """What was seen of it, in seconds a move. `still`: for how long the guest stood still, as the
    cluster says; `unheard`: the longest that the client waited for an answer.
    """

    writes: int
    still: list[float]
    unheard: list[float]

    def __str__(self) -> str:
        return (
            f"{len(self.still)} moves, {self.writes} writes over one connection, all there; the "
            f"guest stood still for {_span(self.still)}, the client waited {_span(self.unheard)}"
        )


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.lab.road", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--moves", type=int, default=200, metavar="N")
    parser.add_argument("--lab", default="", help="a lab of three hosts that is up, and stays")
    parser.add_argument(
        "--minutes", type=float, default=math.inf, metavar="N", help="begin no move after that"
    )
    options = parser.parse_args(arguments)
    print(travel(options.moves, options.lab, minutes=options.minutes))
    return 0


def travel(moves: int, name: str = "", *, minutes: float = math.inf) -> Journey:
    """Make the journey, on hosts of its own unless there is the name of a lab.

    :raises AssertionError: where a move fails, or a write is lost.
    """
    with standing("road", name, prepare=make_bridge) as stand:
        client, address = stand.ask(), f"{stand.first.address.rpartition('.')[0]}.200"
        make_guest(client, address)
        journey = _moved(client, address, moves, minutes * 60)
        client.delete_vm(NAME, force=True)
        return journey


def _moved(client: Client, address: str, moves: int, seconds: float) -> Journey:
    still, unheard = list[float](), list[float]()
    with Writer(address, PORT) as writer:
        writer.goes_on()
        until = time.monotonic() + seconds
        for number in range(1, moves + 1):
            if time.monotonic() > until:
                break
            begun_at, writer.longest = time.monotonic(), 0.0
            here = client.vm(NAME).node
            target = NAMES[(NAMES.index(here) + 1) % len(NAMES)]
            begun = client.migrate_vm(NAME, target)
            ended = client.wait_operation(begun.id, timeout_seconds=MOVE_SECONDS)
            assert ended.state is OperationState.COMPLETED, f"move {number}: {ended.message}"
            writer.goes_on()
            still.append(ended.progress.downtime_ms / 1000)
            unheard.append(writer.longest)
            print(
                f"{number:>4} {here} to {target} in {time.monotonic() - begun_at:4.1f} s, stood "
                f"still {still[-1]:.2f} s, the client waited {writer.longest:.2f} s, "
                f"{writer.acknowledged} writes",
                flush=True,
            )
    check_kept(client, writer.acknowledged)
    return Journey(writer.acknowledged, still, unheard)


def _span(seconds: list[float]) -> str:
    return f"{statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s"


if __name__ == "__main__":
    # Whoever ends the command wants its hosts gone as well.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
