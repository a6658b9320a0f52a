"""A guest runs SQLite and PostgreSQL under load. Backups and copies of it are taken at random
instants, and each is started on another host: is every transaction there that was acknowledged?

    python -m tests.system.databases                  # 100 instants
    python -m tests.system.databases --plant          # with a mistake in the daemons, which it has
    to find

Exit codes: 0 all is there, 1 something is wrong, 2 wrong usage. Needs what scripts/lab needs; the
hosts are removed afterwards, but for those of a lab that --lab names.
"""

from __future__ import annotations

import argparse
import math
import random
import signal
import sys
import time
from collections import Counter
from functools import partial

from tests.system.databases.transactions import Wrong
from tests.system.databases.trial import Trial, build_guest, prepare
from tests.system.lab.moves.cluster import standing


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    parser = _parser()
    options = parser.parse_args(arguments)
    if options.instants < 1:
        parser.error("--instants has to be 1 or more")
    if options.plant and options.lab:
        parser.error("--plant spoils its hosts, and so takes new ones: leave --lab out")
    print(f"seed {options.seed}", flush=True)
    build_guest()
    seen = Counter[tuple[str, bool]]()
    with standing(
        "databases", options.lab, prepare=partial(prepare, planted=options.plant)
    ) as stand:
        began = time.monotonic()
        try:
            for one in Trial(stand, options.seed).instants(
                options.instants, began + options.minutes * 60
            ):
                seen[one.kind, one.frozen] += 1
                how = "frozen" if one.frozen else "as it ran"
                print(f"ok   {seen.total():>3} {one.kind:<6} {how:<9} {one.said}", flush=True)
        except Wrong as wrong:
            print(f"FAIL {seen.total() + 1:>3} {wrong}", flush=True)
            return 1
        minutes = (time.monotonic() - began) / 60
    counts = (
        f"{seen[kind, True] + seen[kind, False]} {name} ({seen[kind, True]} frozen)"
        for kind, name in (("backup", "backups"), ("copy", "copies"))
    )
    print(f"{' and '.join(counts)} started elsewhere, none lacked anything ({minutes:.0f} min)")
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.system.databases", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--instants", type=int, default=100, metavar="N")
    parser.add_argument(
        "--minutes", type=float, default=math.inf, metavar="N", help="take no more after that"
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), metavar="N")
    parser.add_argument("--lab", default="", help="a lab of three hosts that is up, and stays")
    parser.add_argument("--plant", action="store_true", help="changes of the volume are forgotten")
    return parser


if __name__ == "__main__":
    # Whoever ends the command wants its hosts gone as well.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
