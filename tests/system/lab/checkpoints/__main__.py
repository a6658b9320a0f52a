"""Checks that the next backup and replica are correct after a fault during a checkpoint export.

    python -m tests.system.lab.checkpoints     # all cases, in about 15 minutes
    python -m tests.system.lab.checkpoints migrate backup/revert
    python -m tests.system.lab.checkpoints --list

An argument selects cases by reader, by fault, or by both. After each fault the VM is stopped, and
its restored backup and its replica are compared with its disks. Exit codes: 0 success, 1 failure, 2
usage error. Needs root, loop devices and the requirements of scripts/lab. The hosts are removed
afterwards, unless --lab is given.
"""

from __future__ import annotations

import argparse
import signal
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile

from tests.system.lab.checkpoints.attempt import CELLS, Cell, attempt
from tests.system.lab.checkpoints.filesystems import prepare_host, shared_store
from tests.system.lab.checkpoints.guest import boot_sector
from tests.system.lab.checkpoints.vm_under_test import IMAGE
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment

RELEASES = "trixie,bookworm"


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = _parser()
    options = parser.parse_args(arguments)
    for word in options.only:
        if not select_cells([word]):
            parser.error(f"{word} matches no case: see --list")
    cells = select_cells(options.only)
    if options.list:
        print(*cells, sep="\n")
        return 0
    failed = run(cells, options.lab)
    print(f"{len(cells)} faults, {len(failed)} failed")
    return 1 if failed else 0


def select_cells(args: Sequence[str]) -> list[Cell]:
    """Return the cells that match any argument, or all cells if there is no argument."""
    return [cell for cell in CELLS if not args or {*cell, str(cell)} & set(args)]


@contextmanager
def cluster_with_store(lab: str = "") -> Iterator[tuple[LabEnvironment, Path]]:
    """Yield a cluster and the directory of its backup store. `lab` names a running lab."""
    with (
        shared_store() as store,
        lab_environment(
            "checkpoints", lab, release=RELEASES, prepare=partial(prepare_host, store=store)
        ) as env,
    ):
        env.make_witness_leader()
        env.client().init_vm_backup_store()
        with NamedTemporaryFile(suffix=".img") as image:
            Path(image.name).write_bytes(boot_sector())
            env.client().upload_image(Path(image.name), IMAGE, "1")
        yield env, store


def run(cells: Iterable[Cell], lab: str = "") -> list[Cell]:
    """Run the cells and print each result. Return the cells that failed."""
    failed = []
    with cluster_with_store(lab) as (env, store):
        for cell in cells:
            started = time.monotonic()
            try:
                mark, report = "ok", attempt(env, store, cell)
            except Exception as error:  # continue with the next cell
                mark, report = "FAIL", f"{type(error).__name__}: {error}"
                failed.append(cell)
            print(f"{mark:<5}{cell!s:<22}{time.monotonic() - started:4.0f} s  {report}", flush=True)
    return failed


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.lab.checkpoints", description=__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("only", nargs="*", metavar="READER|FAULT", help="or READER/FAULT")
    parser.add_argument("--lab", default="", help="use and keep this running lab")
    parser.add_argument("--list", action="store_true", help="list the faults and exit")
    return parser


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the hosts and the store are cleaned up.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
