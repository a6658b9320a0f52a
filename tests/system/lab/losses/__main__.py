"""A host loses its disk, and its VMs run elsewhere: with hosts that the playbook has set up, and
with the commands that a person types.

    python -m tests.system.lab.losses

One line for each thing that is shown. Exit codes: 0 all is well, 1 something is wrong, 2 wrong
usage. Needs what scripts/lab needs; the hosts are removed afterwards.
"""

from __future__ import annotations

import argparse
import signal
import sys

from tests.support.clusters.lab import Lab
from tests.system.lab.losses.scenario import Story
from tests.system.lab.moves.cluster import RELEASE


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.lab.losses", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--release", default=RELEASE, choices=("bookworm", "trixie"))
    parser.add_argument("--keep", action="store_true", help="leave the lab 'losses' for a look")
    options = parser.parse_args(arguments)
    lab = Lab("losses")
    story = Story(lab, options.release)
    lab("down")
    try:
        for chapter in story.chapters:
            for line in chapter():
                print(f"ok    {line}", flush=True)
    except AssertionError as error:
        print(f"FAIL  {error}", flush=True)
        return 1
    finally:
        if not options.keep:
            lab("down")
    return 0


if __name__ == "__main__":
    # Whoever ends the command wants its hosts gone as well.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
