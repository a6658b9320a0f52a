"""Whatever fails while a VM is backed up or copied, the next checkpoint is right.

    python -m tests.system.lab.checkpoints                      all of it, which takes a quarter of
    an hour python -m tests.system.lab.checkpoints move backup/revert python -m
    tests.system.lab.checkpoints --list

A word chooses by who reads, by the fault, or by both. After each fault the VM is stopped, and its
restored backup and its copy are compared with its disks. Exit codes: 0 all is well, 1 something is
wrong, 2 wrong usage. Needs root, loop devices, and what scripts/lab needs; the hosts are removed
afterwards, but for those of a lab that --lab names.
"""

from __future__ import annotations

import argparse
import signal
import sys
import time
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile

from tests.system.lab.checkpoints.attempt import CELLS, Cell, attempt
from tests.system.lab.checkpoints.filesystems import furnish, shared_store
from tests.system.lab.checkpoints.guest import boot_sector
from tests.system.lab.checkpoints.vm_under_test import IMAGE
from tests.system.lab.moves.cluster import standing

RELEASES = "trixie,bookworm"


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    parser = _parser()
    options = parser.parse_args(arguments)
    for word in options.only:
        if not chosen([word]):
            parser.error(f"{word} chooses nothing: see --list")
    cells = chosen(options.only)
    if options.list:
        print(*cells, sep="\n")
        return 0
    wrong = run(cells, options.lab)
    print(f"{len(cells)} faults, {len(wrong)} wrong")
    return 1 if wrong else 0


def chosen(words: Sequence[str]) -> list[Cell]:
    """The cells that any of the words names; all where there is none."""
    return [cell for cell in CELLS if not words or {*cell, str(cell)} & set(words)]


def run(cells: Iterable[Cell], lab: str = "") -> list[Cell]:
    """Tell of each cell as it is known; those in which something is wrong."""
    wrong = []
    with (
        shared_store() as store,
        standing(
            "checkpoints", lab, release=RELEASES, prepare=partial(furnish, store=store)
        ) as stand,
    ):
        stand.lead()
        stand.ask().init_vm_backup_store()
        with NamedTemporaryFile(suffix=".img") as image:
            Path(image.name).write_bytes(boot_sector())
            stand.ask().upload_image(Path(image.name), IMAGE, "1")
        for cell in cells:
            begun = time.monotonic()
            try:
                mark, said = "ok", attempt(stand, store, cell)
            except Exception as error:  # whatever it is, the next cell runs all the same
                mark, said = "FAIL", f"{type(error).__name__}: {error}"
                wrong.append(cell)
            print(f"{mark:<5}{cell!s:<22}{time.monotonic() - begun:4.0f} s  {said}", flush=True)
    return wrong


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.lab.checkpoints", description=__doc__
    )
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("only", nargs="*", metavar="READER|FAULT", help="or both, with / between")
    parser.add_argument("--lab", default="", help="a lab of scripts/lab that is up, and stays")
    parser.add_argument("--list", action="store_true", help="name the faults and exit")
    return parser


if __name__ == "__main__":
    # Whoever ends the command wants its hosts and its store gone as well.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
