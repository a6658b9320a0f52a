"""Image fan-out from one host to several over 100 Mbit/s links, compared with BitTorrent and HTTP.

- Blixard: image movers, started as daemons start them, over mutual TLS. Each chunk and the complete
  file are verified and synced to disk.
- Baselines: libtorrent and aria2 (BitTorrent), and a single HTTP server. None of them encrypts or
  syncs.

Each link has that bandwidth in both directions. Figures are the slowest receiver's time ÷ (size ÷
bandwidth). The HTTP server sends a smaller file, because its time simply grows with the number of
receivers.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable, Sequence
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import NamedTuple

from bench.images import fanout_distributors as sides
from bench.images.network_namespaces import NetHost, hosts
from bench.report import CannotMeasure, Progress, Report, Target
from tests.support.programs.daemon import scratch_directory

MB = 10**6
SIZE_MB, QUICK_MB = 512, 64
MBITS = 100
SLOW_MBITS = 10

Distributor = Callable[[Sequence[NetHost], Path, Path, Sequence[float]], sides.Outcome]
BASELINES: dict[str, Distributor] = {
    "libtorrent": sides.libtorrent,
    "aria2": sides.aria2,
    "http": sides.http,
}


class Case(NamedTuple):
    """A scenario and its target ratio.

    :param late: the delay between the receivers' starts, as a fraction of the ideal time.
    :param slow: whether an extra receiver has a `SLOW_MBITS` link. Its own time is not counted.
    :param fault: the fault of an extra receiver after a quarter of the ideal time: its mover is
        ``frozen`` or ``killed``, or its link is ``cut``. Only Blixard is measured in that case.
    """

    receivers: int
    target: float
    late: float = 0.0
    slow: bool = False
    fault: sides.Fault = ""


CASES = {
    "2": Case(2, 1.15),
    "4": Case(4, 1.15),
    "6": Case(6, 1.15),
    "12": Case(12, 1.20),
    "slow": Case(4, 1.25, slow=True),
    "late": Case(4, 1.25, late=0.125),
    "frozen": Case(1, 1.15, fault="frozen"),
    "killed": Case(1, 1.15, fault="killed"),
    "cut": Case(1, 1.15, fault="cut"),
}


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = tuple(CASES)) -> Report:
    """Run the benchmark."""
    size = (QUICK_MB if quick else SIZE_MB) * MB
    results: dict[str, object] = {"size_mb": size // MB, "mbit_per_second": MBITS}
    targets = []
    for name in cases:
        case = CASES[name]
        ratio, copies = _measure(sides.blixard, case, size)
        progress(f"{name}: Blixard {ratio:.3f}, {copies:.3f} copies from the origin")
        results |= {f"{name}_ours": ratio, f"{name}_ours_copies_from_origin": copies}
        targets.append(
            Target(
                what=f"time of {name}, relative to ideal", value=ratio, op="<=", target=case.target
            )
        )
        if case.fault:
            continue
        if not (case.slow or case.late):
            what = f"image copies uploaded by the origin, {name} receivers"
            targets.append(Target(what=what, value=copies, op="<=", target=1.05))
        for other, side in BASELINES.items():
            try:
                less = size // (4 * case.receivers) if other == "http" else size
                baseline, copies = _measure(side, case, less)
            except CannotMeasure as error:
                results[f"{name}_{other}"] = f"missing: {error}"
                continue
            progress(f"{name}: {other} {baseline:.3f}, {copies:.3f} copies from the origin")
            results |= {f"{name}_{other}": baseline, f"{name}_{other}_copies_from_origin": copies}
    return Report(
        name="fanout", runs=1, versions=baseline_versions(), results=results, targets=tuple(targets)
    )


def _measure(side: Distributor, case: Case, size: int) -> tuple[float, float]:
    """Return the slowest receiver's time ÷ the ideal time, and the copies sent by the origin."""
    ideal = size * 8 / (MBITS * MB)
    mbits = [MBITS] * (case.receivers + 1 + bool(case.fault)) + [SLOW_MBITS] * case.slow
    delays = [at * case.late * ideal for at in range(len(mbits) - 1)]
    with scratch_directory() as root, hosts(mbits) as nets:
        file = root / "origin" / "file"
        file.parent.mkdir()
        write_random_file(file, size)
        if case.fault:
            outcome = sides.blixard(nets, root, file, delays, fault=case.fault, after=ideal / 4)
        else:
            outcome = side(nets, root, file, delays)
    return max(outcome.seconds) / ideal, outcome.sent_bytes / size


def write_random_file(file: Path, size: int) -> None:
    """Write a file that cannot be compressed, and sync it."""
    with Path("/dev/urandom").open("rb") as source, file.open("wb") as target:
        for _ in range(size // MB):
            target.write(source.read(MB))
    subprocess.run(["sync", file], check=True)


def baseline_versions() -> dict[str, str]:
    """Return the versions of the BitTorrent programs."""
    try:
        libtorrent = version("libtorrent")
    except PackageNotFoundError:
        libtorrent = "missing: pip install libtorrent"
    aria2 = "missing: apt install aria2"
    if shutil.which("aria2c"):
        output = subprocess.run(["aria2c", "--version"], capture_output=True, text=True, check=True)
        aria2 = output.stdout.split()[2]
    return {"libtorrent": libtorrent, "aria2": aria2}
