"""Live migration between two hosts, compared with virsh migrate with the same flags.

- Blixard: MigrateVm, from when the target is prepared until the operation completes.
- virsh: ``virsh migrate --live --p2p --copy-storage-inc --suspend`` over unencrypted qemu+tcp, then
  ``virsh resume`` on the target. Nothing is recorded, and nothing prevents split brain. Disk, image
  and seed are prepared beforehand.

Both sides alternate with identical guests. A guest writes a dot to its console every 5 ms. Its
downtime is the gap between the last dot on the source and the first dot on the target.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from contextlib import ExitStack

from bench.migration.hosts import MB, Hosts, two_hosts
from bench.migration.migrators import FULL, BlixardGuest, MigrationCost, VirshGuest, run_rounds
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError

RATIO_MAX = 1.1
BYTES_RATIO_MAX = 1.02
CASES = {"small": 128, "writing": 1024}
"""The memory of each guest in MiB. The larger guest keeps dirtying its memory."""
IMAGE_MB = 1000
MIB = 1 << 20


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = tuple(CASES)) -> Report:
    """Run the benchmark."""
    rounds = 3 if quick else 10
    results: dict[str, object] = {"image_mb": IMAGE_MB}
    targets: list[Target] = []
    try:
        with two_hosts(progress, IMAGE_MB) as hosts:
            versions = hosts.versions
            for case in cases:
                measured, hold = _measure(hosts, case, rounds, progress)
                results |= measured
                targets += hold
    except (AssertionError, OSError, BlixardError) as error:  # lab failures are AssertionErrors
        raise CannotMeasure(str(error)) from error
    return Report(
        name="migrate", runs=rounds, versions=versions, results=results, targets=tuple(targets)
    )


def _measure(
    hosts: Hosts, case: str, rounds: int, progress: Progress
) -> tuple[dict[str, object], list[Target]]:
    """Return the figures and targets for one case."""
    memory_mib = CASES[case]
    moves: tuple[list[MigrationCost], list[MigrationCost]] = [], []

    def on_migrated(number: int, side_index: int, cost: MigrationCost) -> None:
        moves[side_index].append(cost)
        progress(
            f"{case}, round {number}, {('Blixard', 'virsh')[side_index]}: {cost.seconds:.2f} s, "
            f"downtime {cost.downtime_seconds * 1000:.0f} ms, {cost.sent_bytes / MB:.1f} MB"
        )

    with ExitStack() as made:
        vm = BlixardGuest(hosts, f"bench-{case}", memory_mib)
        made.callback(vm.close)
        virsh = VirshGuest(hosts, vm)
        made.callback(virsh.close)
        run_rounds([vm, virsh], 1 + rounds, on_migrated)
        least = vm.disk_bytes() + memory_mib * MIB
        whole = virsh.move(FULL).sent_bytes
    first, (mine, baseline) = moves[0][0], (side[1:] for side in moves)
    seconds = _ratio(mine, baseline, "seconds")
    still = _ratio(mine, baseline, "downtime_seconds")
    sent = statistics.median(move.sent_bytes for move in mine)
    figures = {
        **_figures("ours", mine),
        **_figures("virsh", baseline),
        "ours_first_seconds": first.seconds,
        "ours_ready_seconds_median": statistics.median(move.prepare_seconds for move in mine),
        "overlay_and_memory_mb": least / MB,
        "copy_storage_all_mb": whole / MB,
    }
    targets = [
        Target(
            what=f"{case}: duration relative to virsh", value=seconds, op="<=", target=RATIO_MAX
        ),
        Target(what=f"{case}: downtime relative to virsh", value=still, op="<=", target=RATIO_MAX),
    ]
    if case == "small":  # the other guest's dirtied pages are sent again
        what = "small: bytes transferred relative to the size of overlay and memory"
        targets.append(Target(what=what, value=sent / least, op="<=", target=BYTES_RATIO_MAX))
    return {f"{case}_{name}": value for name, value in figures.items()}, targets


def _ratio(
    blixard_costs: list[MigrationCost], baseline_costs: list[MigrationCost], field: str
) -> float:
    blixard, others = (
        [getattr(move, field) for move in side] for side in (blixard_costs, baseline_costs)
    )
    return float(statistics.median(blixard) / statistics.median(others))


def _figures(side: str, costs: list[MigrationCost]) -> dict[str, object]:
    return {
        f"{side}_seconds_median": statistics.median(move.seconds for move in costs),
        f"{side}_seconds_all": [move.seconds for move in costs],
        f"{side}_downtime_ms_median": statistics.median(
            move.downtime_seconds * 1000 for move in costs
        ),
        f"{side}_downtime_ms_all": [round(move.downtime_seconds * 1000) for move in costs],
        f"{side}_sent_mb_median": statistics.median(move.sent_bytes for move in costs) / MB,
    }
