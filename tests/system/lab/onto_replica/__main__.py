"""Migration onto a replica: after any fault, each block of the VM's disks has the expected data.

    python -m tests.system.lab.onto_replica                  # the cases that --list shows
    python -m tests.system.lab.onto_replica stopped source-host/kill/answer
    python -m tests.system.lab.onto_replica --data-path tunnel --release trixie,bookworm

An argument is the name of a case, or selects cells of the general fault matrix (see
tests.system.lab.moves). Exit codes: 0 success, 1 failure, 2 usage error. Has the requirements of
scripts/lab. The hosts are removed afterwards, unless --lab is given.
"""

from __future__ import annotations

import argparse
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterable
from functools import partial

from tests.system.lab.moves.attempt import attempt
from tests.system.lab.moves.cluster import LabEnvironment, add_lab_options, lab_environment
from tests.system.lab.moves.matrix import Cell, Component, Fault, select_cells
from tests.system.lab.onto_replica.cases import CASES
from tests.system.lab.onto_replica.guest import ReplicatedGuest

DEFAULT = (*CASES, "source-daemon/kill", "target-daemon/kill", "connection/cut", "source-qemu/kill")

Case = Callable[[ReplicatedGuest], object]


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.lab.onto_replica", description=__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("only", nargs="*", metavar="CASE")
    parser.add_argument("--lab", default="", help="use and keep this running lab")
    parser.add_argument("--list", action="store_true", help="list the cases and exit")
    add_lab_options(parser)
    options = parser.parse_args(arguments)
    try:
        cases = select_cases(options.only or DEFAULT)
    except KeyError as unknown:
        parser.error(f"{unknown.args[0]} matches no case: see --list")
    if options.list:
        print(*cases, sep="\n")
        return 0
    with lab_environment(
        "onto-replica", options.lab, release=options.release, data_path=options.data_path
    ) as env:
        failed = run(env, cases)
    print(f"{len(cases)} cases, {len(failed)} failed")
    return 1 if failed else 0


def select_cases(names: Iterable[str]) -> dict[str, Case]:
    """Return the named cases, and the cells of the fault matrix that the other names select."""
    cases: dict[str, Case] = {}
    for name in names:
        if name in CASES:
            cases[name] = CASES[name]
        else:
            cases |= {str(cell): partial(_run_cell, cell) for cell in select_cells([name])}
    return cases


def run(env: LabEnvironment, cases: dict[str, Case]) -> list[str]:
    """Run the cases, and return the names of those that failed."""
    failed, guest = [], None
    for name, case in cases.items():
        started = time.monotonic()
        try:
            env.make_witness_leader()
            guest = guest or ReplicatedGuest(env)
            guest.change_disks()
            case(guest)
            guest.check_disks()
            if name.startswith("failover"):  # The new replica may be on the third host.
                guest.delete()
                guest = None
        except Exception:  # continue with the next case
            traceback.print_exc()
            failed.append(name)
            env.reset(None if guest is None else guest.vm)
            guest = None
        mark = "FAIL" if name in failed else "ok"
        print(f"{mark:<5}{name:<40}{time.monotonic() - started:4.0f} s", flush=True)
    if guest is not None:
        guest.delete()
    return failed


def _run_cell(cell: Cell, guest: ReplicatedGuest) -> None:
    attempt(guest.env, guest.vm, cell)
    interrupted = guest.client.operations(vm=guest.name)[1]
    # A killed QEMU loses its bitmaps, so a further attempt may have to copy the complete disks.
    if (cell.component, cell.fault) != (Component.SOURCE_QEMU, Fault.KILL):
        assert interrupted.replica is None or interrupted.replica.used, interrupted.replica


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the hosts are removed.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
