"""Live migration between two hosts, compared with the fastest virsh migrate --tls.

- Blixard: MigrateVm, from the call until the client learns that the operation has completed.
- virsh: the creation of the target's directory, seed and disk, and then ``virsh migrate --live
  --p2p --copy-storage-inc --tls`` with Blixard's downtime limit, with and without ``--parallel``.
  Nothing is recorded, and nothing prevents split brain. The certificates are installed beforehand.
- virsh with ``--parallel`` and zstd counts too, so the guests' memory holds real files.

The sides alternate with identical guests. A guest writes a dot to its console every 5 ms. Its
downtime is the gap between the last dot on the source and the first dot on the target.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack

from bench.migration import comparison, converging, files, replica
from bench.migration.guest_memory import fill_memory
from bench.migration.hosts import MB, Hosts, two_hosts
from bench.migration.migrators import (
    BASELINE,
    FULL,
    OURS,
    VIRSH_METHODS,
    BlixardGuest,
    VirshGuest,
    create_shared_pool,
    median,
    run_rounds,
)
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError
from tests.system.lab.moves import slow_link

RATIO_MAX = 1.0
BYTES_RATIO_MAX = 1.02
CASES = {
    "small": 128,
    "writing": 1024,
    "shared": 128,
    "files": 1024,
    "replica": 128,
    "converging": slow_link.USED_MIB,
}
"""The memory of each guest in MiB. The guest ``writing`` keeps dirtying its memory.

In the case ``shared``, both sides have their disk on a shared directory and send only memory.
The cases ``files``, ``replica`` and ``converging`` limit the bandwidth, and have their own modules.
"""
IMAGE_MB = 1000
MIB = 1 << 20
_LIMITED_CASES = {
    "files": files.measure,
    "replica": replica.measure,
    "converging": converging.measure,
}


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = tuple(CASES)) -> Report:
    """Run the benchmark."""
    rounds = 3 if quick else 7
    limited_rounds = 2 if quick else 3  # the link sets the pace, so the times vary little
    image_mb = 1 if set(cases) <= {"files", "converging"} else IMAGE_MB  # these have own images
    results: dict[str, object] = {"image_mb": image_mb, "runs_on_limited_link": limited_rounds}
    targets: list[Target] = []
    try:
        with two_hosts(progress, image_mb) as hosts:
            versions = hosts.versions
            for case in filter(cases.__contains__, CASES):
                case_results, case_targets = (
                    _LIMITED_CASES[case](hosts, CASES[case], limited_rounds, progress)
                    if case in _LIMITED_CASES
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
        for name in (vm.name, twin.name):
            (qemu,) = vm.host.find("qemu-system", f"guest={name},")
            fill_memory(qemu, CASES[case])
        peers = comparison.all_peers(hosts)
        sides = comparison.sides(vm, twin, peers)
        costs = run_rounds(case, sides, rounds, progress)
        least_bytes, sizes = CASES[case] * MIB, {}
        if not pool:
            least_bytes += vm.disk_bytes()
            full_copy_bytes = twin.move(VIRSH_METHODS[BASELINE], FULL).sent_bytes
            sizes = {
                f"{case}_overlay_and_memory_mb": least_bytes / MB,
                f"{case}_copy_storage_all_mb": full_copy_bytes / MB,
            }
    results = comparison.results(case, costs, peers) | sizes
    targets = [
        comparison.target(case, costs, name, RATIO_MAX, peers) for name in ("duration", "downtime")
    ]
    if case == "small":  # the other guest's dirtied pages are sent again
        what = "small: bytes transferred relative to the size of overlay and memory"
        sent = median(costs[OURS], "sent_bytes") / least_bytes
        targets.append(Target(what=what, value=sent, op="<=", target=BYTES_RATIO_MAX))
    return results, targets
