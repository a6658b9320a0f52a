"""Bad input and faults against a real daemon, and what it answers.

    python -m tests.system.faults --list
    python -m tests.system.faults [NAME...]

NAME may be a group: ``transports``, ``images``. One line each: ``ok NAME what was answered`` or
``FAIL NAME what is wrong``. Exit codes: 0 all is well, 1 a failure, 2 wrong usage. Needs root; what
needs libvirt is left out where there is none.
"""

from __future__ import annotations

import argparse
import signal
import sys

from tests.system.faults import dual_transport, shared_environment
from tests.system.faults.catalogue import FAULTS, chosen, summary
from tests.system.faults.environment import Unable


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    parser = _parser()
    options = parser.parse_args(arguments)
    try:
        names = chosen(options.name)
    except KeyError as unknown:
        parser.error(f"no fault is called {unknown.args[0]}: see --list")
    if options.list:
        for name in FAULTS:
            print(f"{name:<22} {summary(name)}")
        return 0
    try:
        failed = [name for name in names if not attempt(name)]
    finally:
        dual_transport.close()
        shared_environment.close()
    return 1 if failed else 0


def attempt(name: str) -> bool:
    """Run one fault and print its line; whether all is well."""
    try:
        answer = FAULTS[name]()
    except Unable as error:
        print(f"--    {name:<22} not possible here: {error}", flush=True)
    except Exception as error:  # whatever it is, the next fault runs all the same
        print(f"FAIL  {name:<22} {type(error).__name__}: {error}", flush=True)
        return False
    else:
        print(f"ok    {name:<22} {' '.join(answer.split())[:300]}", flush=True)
    return True


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.system.faults", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("name", nargs="*", metavar="NAME")
    parser.add_argument("--list", action="store_true", help="name the faults and exit")
    return parser


if __name__ == "__main__":
    # Whoever ends the command wants its mounts, guests and namespaces gone as well.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
