"""Image transfer into a second region over a slow link, compared with BitTorrent.

Two regions of four hosts are joined by one link with a tenth of the hosts' bandwidth. One host has
the image, and the other seven fetch it at once. Blixard's image movers know the regions, and
libtorrent runs with its defaults.

The bytes are counted on the link, in both directions and with headers. The time is that of the
slowest receiver ÷ one crossing (size ÷ the link's bandwidth).
"""

from __future__ import annotations

from collections.abc import Sequence

from bench.images import fanout_distributors as sides
from bench.images.fanout import MB, baseline_versions, write_random_file
from bench.images.network_namespaces import regions
from bench.report import CannotMeasure, Progress, Report, Target
from tests.support.programs.daemon import scratch_directory

SIZE_MB, QUICK_MB = 64, 32
HOSTS_PER_REGION = 4
MBITS, LINK_MBITS = 100, 10
BYTES_TARGET, TIME_TARGET = 1.1, 1.25

CASES: dict[str, sides.Fault] = {"healthy": "", "cut": "cut", "frozen": "frozen"}
"""The fault of one host in the far region after a quarter of a crossing."""


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = tuple(CASES)) -> Report:
    """Run the benchmark."""
    size = (QUICK_MB if quick else SIZE_MB) * MB
    results: dict[str, object] = {
        "size_mb": size // MB,
        "mbit_per_second": MBITS,
        "link_mbit_per_second": LINK_MBITS,
    }
    targets: list[Target] = []
    for name in cases:
        for side in ("ours",) if CASES[name] else ("ours", "libtorrent"):
            try:
                copies, crossings = _measure(side, CASES[name], size)
            except CannotMeasure as error:
                if side == "ours":
                    raise
                results[f"{name}_{side}"] = f"missing: {error}"
                continue
            progress(f"{name}: {side} {copies:.3f} copies on the link, time {crossings:.3f}")
            results |= {f"{name}_{side}_copies": copies, f"{name}_{side}_time": crossings}
            if side == "ours":
                targets += [
                    Target(
                        what=f"image copies on the link, {name}",
                        value=copies,
                        op="<=",
                        target=BYTES_TARGET,
                    ),
                    Target(
                        what=f"time relative to one crossing, {name}",
                        value=crossings,
                        op="<=",
                        target=TIME_TARGET,
                    ),
                ]
    versions = {"libtorrent": baseline_versions()["libtorrent"]}
    return Report(
        name="regions", runs=1, versions=versions, results=results, targets=tuple(targets)
    )


def _measure(side: str, fault: sides.Fault, size: int) -> tuple[float, float]:
    """Return the bytes on the link ÷ the size, and the slowest time ÷ one crossing."""
    crossing = size * 8 / (LINK_MBITS * MB)
    with scratch_directory() as root, regions(HOSTS_PER_REGION, MBITS, LINK_MBITS) as network:
        file = root / "origin" / "file"
        file.parent.mkdir()
        write_random_file(file, size)
        nets = [*network.home, *network.far]
        delays = [0.0] * (len(nets) - 1)
        if side == "ours":
            outcome = sides.blixard(
                nets, root, file, delays, fault=fault, after=crossing / 4, regions=network
            )
        else:
            outcome = sides.libtorrent(nets, root, file, delays, regions=network)
    return outcome.sent_bytes / size, max(outcome.seconds) / crossing
