"""The fault matrix of live migration: after any fault, a VM runs exactly once and is not lost.

    python -m tests.system.lab.moves     # all cells, in one to two hours
    python -m tests.system.lab.moves source-daemon kill/switching
    python -m tests.system.lab.moves --data-path tunnel --release trixie,bookworm
    python -m tests.system.lab.moves --list

An argument selects cells by component, fault and phase. Each result is printed at once, and a table
follows at the end. Exit codes: 0 success, 1 failure, 2 usage error. Has the requirements of
scripts/lab. The hosts are removed afterwards, unless --lab is given.
"""

from __future__ import annotations

import argparse
import signal
import sys
import time
from collections.abc import Iterable

from tests.system.lab.moves.attempt import attempt
from tests.system.lab.moves.cluster import LabEnvironment, add_lab_options, lab_environment
from tests.system.lab.moves.matrix import Cell, Component, Fault, Phase, select_cells

WIDTH = 16


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = _parser()
    options = parser.parse_args(arguments)
    try:
        cells = select_cells(options.only)
    except KeyError as unknown:
        parser.error(f"{unknown.args[0]} matches no cell: see --list")
    if options.list:
        print(*cells, sep="\n")
        return 0
    with lab_environment(
        "moves", options.lab, release=options.release, data_path=options.data_path
    ) as env:
        problems = run(env, cells)
    print(table(problems))
    return 1 if any(problems.values()) else 0


def run(env: LabEnvironment, cells: Iterable[Cell]) -> dict[Cell, str]:
    """Run the cells, and return the problem of each cell, or '' if the cell passed."""
    problems: dict[Cell, str] = {}
    vm = None
    for cell in cells:
        started = time.monotonic()
        try:
            vm = attempt(env, vm or env.make_vm(), cell)
            problems[cell] = ""
        except Exception as error:  # continue with the next cell
            problems[cell] = f"{type(error).__name__}: {error}"
            env.reset(vm)
            vm = None
        seconds = time.monotonic() - started
        mark = "FAIL" if problems[cell] else "ok"
        print(f"{mark:<5}{cell!s:<38}{seconds:4.0f} s  {problems[cell]}", flush=True)
    return problems


def table(problems: dict[Cell, str]) -> str:
    """Format the results with a row per component and fault, and a column per phase."""
    lines = ["".join(f"{word:<{WIDTH}}" for word in ("", "", *Phase))]
    for component in Component:
        for fault in Fault:
            row = [problems.get(Cell(component, fault, phase)) for phase in Phase]
            if any(problem is not None for problem in row):
                marks = ["" if problem is None else "FAIL" if problem else "ok" for problem in row]
                lines.append("".join(f"{word:<{WIDTH}}" for word in (component, fault, *marks)))
    failures = sum(map(bool, problems.values()))
    return "\n".join(
        [*(line.rstrip() for line in lines), f"{len(problems)} cells, {failures} failed"]
    )


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.system.lab.moves", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument(
        "only", nargs="*", metavar="COMPONENT|FAULT|PHASE", help="combine them with /"
    )
    parser.add_argument("--lab", default="", help="use and keep this running lab")
    add_lab_options(parser)
    parser.add_argument("--list", action="store_true", help="list the cells and exit")
    return parser


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the hosts are removed.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
