"""Reproduces twelve public failures of high availability on lab hosts, with default timings.

    python -m tests.system.lab.ha            # all cases, in about 50 minutes
    python -m tests.system.lab.ha 6 11       # some cases
    python -m tests.system.lab.ha --list

In every case the guests write to a shared record, in which no number may come from two hosts. Only
case 11 may reset a host. A fault that only has to outlast a lease lasts 100 s, twice the time until
a lease expires. --full uses the durations of the original failures, up to an hour.

Prints a table. Exit codes: 0 success, 1 failure, 2 usage error. Has the requirements of
scripts/lab. The hosts are removed afterwards, unless --lab is given.
"""

from __future__ import annotations

import argparse
import logging
import signal
import sys
import time
import traceback
from collections.abc import Callable

from tests.system.lab.ha import bmc, failover, no_failover, witness
from tests.system.lab.ha.cluster import HaCluster, ha_cluster
from tests.system.lab.ha.options import Options

Case = Callable[[HaCluster, Options], str]
CASES: dict[int, Case] = {
    1: no_failover.switch_reboots,
    2: no_failover.two_hosts_reboot,
    3: witness.two_hosts,
    4: no_failover.daemon_stops,
    5: no_failover.backup_store_hangs,
    6: failover.daemon_hangs,
    7: failover.many_vms,
    8: bmc.bmc_misbehaves,
    9: failover.replica_is_old,
    10: no_failover.leader_is_paused,
    11: failover.fencing_is_bypassed,
    12: failover.failover_is_interrupted,
}
_ROW = "{:>2}  {:<24}{:<7}{:>7}{:>7}{:>7}  {}"


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = _parser()
    given = parser.parse_args(arguments)
    if unknown := set(given.cases) - CASES.keys():
        parser.error(f"there is no case {min(unknown)}: see --list")
    if given.list:
        for number, case in CASES.items():
            print(f"{number:>2}  {case.__name__:<24}{case.__doc__}")
        return 0
    options, failures = Options(full=given.full, guests=given.guests), 0
    with ha_cluster("ha", given.lab) as cluster:
        print(_ROW.format("", "CASE", "RESULT", "SECONDS", "LINES", "RESETS", "OBSERVED"))
        for number in given.cases or CASES:
            failures += not run_case(cluster, number, options)
    print(f"{len(given.cases or CASES)} cases, {failures} failed")
    return 1 if failures else 0


def run_case(cluster: HaCluster, number: int, options: Options) -> bool:
    """Run a case, print its row, and return whether the case passed."""
    cluster.reset()
    case, started, result = CASES[number], time.monotonic(), "ok"
    try:
        try:
            observed = case(cluster, options)
        finally:
            cluster.check_no_reset()
            cluster.check_record()  # a split brain matters more than any other failure
    except Exception as error:  # continue with the next case
        traceback.print_exc()
        result, observed = "FAIL", f"{type(error).__name__}: {error}"
    lines = sum(len(cluster.lines(guest)) for guest in cluster.guests)
    resets = sum(map(len, cluster.resets().values()))
    seconds = round(time.monotonic() - started)
    print(_ROW.format(number, case.__name__, result, seconds, lines, resets, observed), flush=True)
    return result == "ok"


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.system.lab.ha", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("cases", nargs="*", type=int, metavar="NUMBER", help="(default: all)")
    parser.add_argument("--full", action="store_true", help="use the original durations")
    parser.add_argument(
        "--guests", type=int, default=Options.guests, help="in case 7 (default: %(default)s)"
    )
    parser.add_argument("--lab", default="", help="use and keep this running lab")
    parser.add_argument("--list", action="store_true", help="list the cases and exit")
    return parser


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the hosts are removed.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    logging.getLogger("blixard.client").setLevel(logging.ERROR)  # the drains' warnings
    sys.exit(main())
