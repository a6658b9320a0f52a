"""Injects bad input and faults into a real daemon, and reports how the daemon responds.

    python -m tests.system.faults --list
    python -m tests.system.faults [NAME...]

NAME may be a group: ``transports`` or ``images``. Each fault prints ``ok NAME response`` or ``FAIL
NAME problem``. Exit codes: 0 success, 1 failure, 2 usage error. Needs root. Faults that need
libvirt are skipped if it is unavailable.
"""

from __future__ import annotations

import argparse
import signal
import sys

from tests.system.faults import dual_transport, shared_environment
from tests.system.faults.catalogue import FAULTS, select_faults, summary
from tests.system.faults.environment import Unable


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = _parser()
    options = parser.parse_args(arguments)
    try:
        names = select_faults(options.name)
    except KeyError as unknown:
        parser.error(f"there is no fault {unknown.args[0]}: see --list")
    if options.list:
        for name in FAULTS:
            print(f"{name:<22} {summary(name)}")
        return 0
    try:
        failed = [name for name in names if not run_fault(name)]
    finally:
        dual_transport.close()
        shared_environment.close()
    return 1 if failed else 0


def run_fault(name: str) -> bool:
    """Run one fault and print its result. Return False if it failed."""
    try:
        report = FAULTS[name]()
    except Unable as error:
        print(f"--    {name:<22} skipped: {error}", flush=True)
    except Exception as error:  # continue with the next fault
        print(f"FAIL  {name:<22} {type(error).__name__}: {error}", flush=True)
        return False
    else:
        print(f"ok    {name:<22} {' '.join(report.split())[:300]}", flush=True)
    return True


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.system.faults", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("name", nargs="*", metavar="NAME")
    parser.add_argument("--list", action="store_true", help="list the faults and exit")
    return parser


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that mounts, guests and namespaces are cleaned up.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
