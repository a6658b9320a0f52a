"""Downtime of a live migration for guests of different sizes, compared with virsh migrate --tls.

Each guest has written to all of its memory, and is idle afterwards. The sides and the measurement
are those of bench.migration.live. The twin for virsh starts only after Blixard's guest has stopped,
so the largest case needs 16 GiB of free memory and not 24 GiB.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench.migration.hosts import Hosts, two_hosts
from bench.migration.migrators import (
    BASELINE,
    OURS,
    VIRSH_METHODS,
    BlixardGuest,
    MigrationCost,
    VirshGuest,
    figures,
    median,
    ratio,
    run_rounds,
)
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError

CASES = {"128mib": 128, "1gib": 1024, "8gib": 8192}
"""The touched memory of each guest in MiB, in ascending order."""
RATIO_MAX = 1.0
GROWTH_MAX = 1.5
"""The limit for the largest guest's downtime relative to the smallest guest's."""
IMAGE_MB = 100
_HUGE_PAGES = Path("/sys/kernel/mm/transparent_hugepage/enabled")


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = tuple(CASES)) -> Report:
    """Run the benchmark."""
    rounds = 5 if quick else 9
    try:
        with two_hosts(progress, IMAGE_MB, dirtying=False) as hosts:
            versions = hosts.versions
            costs = {
                case: _measure(hosts, case, rounds, progress) for case in CASES if case in cases
            }
    except (AssertionError, OSError, BlixardError) as error:  # lab failures are AssertionErrors
        raise CannotMeasure(str(error)) from error
    # Without huge pages, the kernel takes much longer to free a guest's memory.
    huge_pages = _HUGE_PAGES.read_text().strip() if _HUGE_PAGES.exists() else "unsupported"
    results: dict[str, object] = {
        "transparent_huge_pages": huge_pages,
        "data_path": min(hosts.data_paths),
    }
    targets: list[Target] = []
    for case, sides in costs.items():
        results |= figures(f"{case}_", sides)
        what, value = (
            f"{case}: downtime relative to virsh with TLS",
            ratio(sides, "downtime_seconds"),
        )
        targets.append(Target(what=what, value=value, op="<=", target=RATIO_MAX))
    if len(costs) > 1:
        smallest, *_, largest = costs
        first, last = (
            median(costs[case][OURS], "downtime_seconds") for case in (smallest, largest)
        )
        what = f"downtime at {largest} relative to {smallest}"
        targets.append(Target(what=what, value=last / first, op="<=", target=GROWTH_MAX))
    return Report(
        name="downtime", runs=rounds, versions=versions, results=results, targets=tuple(targets)
    )


def _measure(
    hosts: Hosts, case: str, rounds: int, progress: Progress
) -> dict[str, list[MigrationCost]]:
    with ExitStack() as made:
        vm = BlixardGuest(hosts, f"bench-{case}", CASES[case])
        made.callback(vm.close)
        costs = run_rounds(case, {OURS: vm.move}, rounds, progress)
        vm.power_off()
        twin = VirshGuest(hosts, vm)
        made.callback(twin.close)
        baseline = {BASELINE: partial(twin.move, VIRSH_METHODS[BASELINE])}
        return costs | run_rounds(case, baseline, rounds, progress)
