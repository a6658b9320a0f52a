"""The fault matrix of moves: whatever fails, and whenever, a VM runs once and is never lost.

    python -m tests.system.lab.moves                              all of it, which takes an hour or
    two python -m tests.system.lab.moves source-daemon kill/switching python -m
    tests.system.lab.moves --list

A word chooses cells by who is harmed, how, and when. Each line is told as it is known; the table
comes at the end. Exit codes: 0 all is well, 1 something is wrong, 2 wrong usage. Needs what
scripts/lab needs; the hosts are removed afterwards, but for those of a lab that --lab names.
"""

from __future__ import annotations

import argparse
import signal
import sys
import time
from collections.abc import Iterable

from tests.system.lab.moves.attempt import attempt
from tests.system.lab.moves.cluster import Stand, standing
from tests.system.lab.moves.matrix import Cell, Harm, Moment, Part, chosen

WIDTH = 16


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    parser = _parser()
    options = parser.parse_args(arguments)
    try:
        cells = chosen(options.only)
    except KeyError as unknown:
        parser.error(f"{unknown.args[0]} chooses nothing: see --list")
    if options.list:
        print(*cells, sep="\n")
        return 0
    with standing("moves", options.lab) as stand:
        found = run(stand, cells)
    print(table(found))
    return 1 if any(found.values()) else 0


def run(stand: Stand, cells: Iterable[Cell]) -> dict[Cell, str]:
    """What is wrong in each cell: '' where nothing is."""
    found: dict[Cell, str] = {}
    vm = None
    for cell in cells:
        begun = time.monotonic()
        try:
            vm = attempt(stand, vm or stand.make_vm(), cell)
            found[cell] = ""
        except Exception as error:  # whatever it is, the next cell runs all the same
            found[cell] = f"{type(error).__name__}: {error}"
            stand.tidy(vm)
            vm = None
        seconds = time.monotonic() - begun
        mark = "FAIL" if found[cell] else "ok"
        print(f"{mark:<5}{cell!s:<38}{seconds:4.0f} s  {found[cell]}", flush=True)
    return found


def table(found: dict[Cell, str]) -> str:
    """A line for each part and harm, a column for each moment."""
    lines = ["".join(f"{word:<{WIDTH}}" for word in ("", "", *Moment))]
    for part in Part:
        for harm in Harm:
            row = [found.get(Cell(part, harm, moment)) for moment in Moment]
            if any(one is not None for one in row):
                marks = ["" if one is None else "FAIL" if one else "ok" for one in row]
                lines.append("".join(f"{word:<{WIDTH}}" for word in (part, harm, *marks)))
    wrong = sum(map(bool, found.values()))
    return "\n".join([*(line.rstrip() for line in lines), f"{len(found)} cells, {wrong} wrong"])


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.system.lab.moves", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("only", nargs="*", metavar="PART|HARM|MOMENT", help="with / between them")
    parser.add_argument("--lab", default="", help="a lab of scripts/lab that is up, and stays")
    parser.add_argument("--list", action="store_true", help="name the cells and exit")
    return parser


if __name__ == "__main__":
    # Whoever ends the command wants its hosts gone as well.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
