"""Live migration between two hosts, compared with virsh migrate --tls.

- Blixard: MigrateVm, from when the target is prepared until the operation completes. This includes
  the probe of the ports and the creation of the certificates.
- virsh: ``virsh migrate --live --p2p --copy-storage-inc --tls``. Nothing is recorded, and nothing
  prevents split brain. Disk, image, seed and certificates are prepared beforehand.
- Only reported: virsh without ``--tls``, virsh with ``--parallel``, and the duration including each
  side's preparation.

The sides alternate with identical guests. A guest writes a dot to its console every 5 ms. Its
downtime is the gap between the last dot on the source and the first dot on the target.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial

from bench.migration import replica
from bench.migration.hosts import MB, Hosts, two_hosts
from bench.migration.migrators import (
    BASELINE,
    FULL,
    OURS,
    VIRSH_METHODS,
    BlixardGuest,
    MigrationCost,
    VirshGuest,
    create_shared_pool,
    figures,
    median,
    ratio,
    run_rounds,
)
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError

RATIO_MAX = 1.0
BYTES_RATIO_MAX = 1.02
CASES = {"small": 128, "writing": 1024, "shared": 128, "replica": 128}
"""The memory of each guest in MiB. The larger guest keeps dirtying its memory.

In the case ``shared``, both sides have their disk on a shared directory and send only memory.
The case ``replica`` limits the bandwidth, so it runs last: see bench.migration.replica.
"""
IMAGE_MB = 1000
MIB = 1 << 20
_FIELDS = {"duration": "seconds", "downtime": "downtime_seconds"}


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = tuple(CASES)) -> Report:
    """Run the benchmark."""
    rounds = 5 if quick else 10
    results: dict[str, object] = {"image_mb": IMAGE_MB}
    targets: list[Target] = []
    try:
        with two_hosts(progress, IMAGE_MB) as hosts:
            versions = hosts.versions
            for case in filter(cases.__contains__, CASES):
                case_results, case_targets = (
                    replica.measure(hosts, CASES[case], progress)
                    if case == "replica"
                    else _measure(hosts, case, rounds, progress)
                )
                results |= case_results
                targets += case_targets
            results["data_path"] = min(hosts.data_paths)
    except (AssertionError, OSError, BlixardError) as error:  # lab failures are AssertionErrors
        raise CannotMeasure(str(error)) from error
    return Report(
        name="migrate", runs=rounds, versions=versions, results=results, targets=tuple(targets)
    )


def _measure(
    hosts: Hosts, case: str, rounds: int, progress: Progress
) -> tuple[dict[str, object], list[Target]]:
    """Return the figures and targets for one case."""
    with ExitStack() as made:
        pool = create_shared_pool(hosts) if case == "shared" else ""
        vm = BlixardGuest(hosts, f"bench-{case}", CASES[case], pool=pool)
        made.callback(vm.close)
        twin = VirshGuest(hosts, vm)
        made.callback(twin.close)
        sides: dict[str, Callable[[], MigrationCost]] = {OURS: vm.move}
        sides |= {side: partial(twin.move, method) for side, method in VIRSH_METHODS.items()}
        costs = run_rounds(case, sides, rounds, progress)
        least_bytes, sizes = CASES[case] * MIB, {}
        if not pool:
            least_bytes += vm.disk_bytes()
            full_copy_bytes = twin.move(VIRSH_METHODS[BASELINE], FULL).sent_bytes
            sizes = {
                f"{case}_overlay_and_memory_mb": least_bytes / MB,
                f"{case}_copy_storage_all_mb": full_copy_bytes / MB,
            }
    results = figures(f"{case}_", costs) | {
        f"{case}_ours_ready_seconds_median": median(costs[OURS], "prepare_seconds"),
        f"{case}_duration_with_preparation_relative_to_{BASELINE}": ratio(costs, "total_seconds"),
        **sizes,
    }
    for side in VIRSH_METHODS:
        for name, field in _FIELDS.items():
            results[f"{case}_{name}_relative_to_{side}"] = ratio(costs, field, side)
    targets = [
        Target(
            what=f"{case}: {name} relative to virsh with TLS",
            value=ratio(costs, field),
            op="<=",
            target=RATIO_MAX,
        )
        for name, field in _FIELDS.items()
    ]
    if case == "small":  # the other guest's dirtied pages are sent again
        what = "small: bytes transferred relative to the size of overlay and memory"
        sent = median(costs[OURS], "sent_bytes") / least_bytes
        targets.append(Target(what=what, value=sent, op="<=", target=BYTES_RATIO_MAX))
    return results, targets
