"""Replication cost: bytes sent, the guest's write rate, and its longest write stall.

Two identical Linux guests alternate on one of two lab hosts. Only one guest is replicated.

- wire: the guest writes 20 MiB of incompressible data. The figure is everything that its host sends
  until the replica has the data, including packet headers and normal cluster traffic.
- rate: a guest repeatedly overwrites 256 MiB as fast as it can. Each window lasts one replication
  interval and contains one checkpoint of all that data. Both hosts share this machine's CPUs and
  disk.
- stall: the longest time between two completed writes around a checkpoint, as traced by the guest's
  kernel. The other guest gets an incremental ``virsh backup-begin`` into files next to its disks.

The guests have no file system to freeze, because virsh would not freeze it.
"""

from __future__ import annotations

import statistics
import subprocess
import time
from collections.abc import Callable, Sequence
from functools import partial

from bench.data_protection.replication_guests import IMAGE, MIB, ReplicatedGuest, UnreplicatedGuest
from bench.migration.hosts import NAMES, Hosts, sent_bytes, two_hosts
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError
from tests.support.programs.daemon import ROOT

CASES = ("wire", "rate", "stall")
CHANGED_MIB = 20
TRAFFIC_RATIO_MAX = 1.3
RATE_RATIO_MIN = 0.9
STALL_RATIO_MAX = 1.1
STALL_WINDOW_SECONDS = 3.0

CaseResult = tuple[dict[str, object], Target]


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = CASES) -> Report:
    """Run the benchmark. `quick` uses a quarter of the interval and of the overwritten region."""
    rounds = 3 if quick else 5
    results: dict[str, object] = {}
    targets: list[Target] = []
    image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    try:
        image.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run([ROOT / "scripts" / "guest-image", image], check=True, capture_output=True)
        with two_hosts(progress, 1) as hosts:
            versions = hosts.versions
            hosts.client.upload_image(image, *IMAGE.split(":"))
            progress("starting two guests")
            replicated, plain = (
                ReplicatedGuest(hosts, "protected"),
                UnreplicatedGuest(hosts, "plain"),
            )
            replicated.prepare()
            plain.prepare()
            measures: dict[str, Callable[[], CaseResult]] = {
                "wire": partial(_measure_traffic, hosts, replicated, rounds, progress),
                "rate": partial(
                    _measure_write_rate, replicated, plain, rounds, 4 if quick else 1, progress
                ),
                "stall": partial(_measure_stall, replicated, plain, 3 * rounds, progress),
            }
            for case in cases:
                figures, target = measures[case]()
                results |= figures
                targets.append(target)
    except (AssertionError, OSError, BlixardError, subprocess.CalledProcessError) as error:
        raise CannotMeasure(str(error)) from error
    return Report(
        name="protect", runs=rounds, versions=versions, results=results, targets=tuple(targets)
    )


def _measure_traffic(
    hosts: Hosts, replicated: ReplicatedGuest, rounds: int, progress: Progress
) -> CaseResult:
    def measure_sync() -> tuple[int, float]:
        before, began = sent_bytes(hosts.hosts[NAMES[0]]), time.monotonic()
        replicated.sync_replica()
        return sent_bytes(hosts.hosts[NAMES[0]]) - before, time.monotonic() - began

    changed, unchanged = [], []
    for number in range(rounds):
        replicated.write(CHANGED_MIB)
        changed.append(measure_sync())
        unchanged.append(measure_sync())
        progress(
            f"bytes transferred, round {number}: {changed[-1][0]} bytes, then {unchanged[-1][0]}"
        )
    sent = statistics.median(count for count, _ in changed)
    figures: dict[str, object] = {
        "wire_bytes_median": sent,
        "wire_seconds_median": statistics.median(seconds for _, seconds in changed),
        "unchanged_bytes_median": statistics.median(count for count, _ in unchanged),
    }
    what = f"bytes transferred relative to {CHANGED_MIB} MiB of changes"
    return figures, Target(
        what=what, value=sent / (CHANGED_MIB * MIB), op="<=", target=TRAFFIC_RATIO_MAX
    )


def _measure_write_rate(
    replicated: ReplicatedGuest,
    plain: UnreplicatedGuest,
    rounds: int,
    divisor: int,
    progress: Progress,
) -> CaseResult:
    every, region_mib = 60 // divisor, 256 // divisor

    def replicated_rate() -> float:
        with replicated.keep_writing(region_mib):
            rate = replicated.write_rate(every - 1, partial(replicated.set_interval, every))
        replicated.sync_replica()  # otherwise this transfer would fall into the other side's window
        return rate

    def unreplicated_rate() -> float:
        with plain.keep_writing(region_mib):
            return plain.write_rate(every - 1, lambda: None)

    rates = _run_rounds(
        "rate, MiB/s", {"with": replicated_rate, "without": unreplicated_rate}, rounds, progress
    )
    figures: dict[str, object] = {"rate_interval_seconds": every, "rate_region_mib": region_mib}
    figures |= {f"rate_{side}_mib_per_second_all": all_ for side, all_ in rates.items()}
    # Compare measurements adjacent in time, which saw similar machine load.
    ratios = [mine / other for mine, other in zip(rates["with"], rates["without"], strict=True)]
    what = "guest write throughput with replication, relative to none"
    return figures, Target(
        what=what, value=statistics.median(ratios), op=">=", target=RATE_RATIO_MIN
    )


def _measure_stall(
    replicated: ReplicatedGuest, plain: UnreplicatedGuest, rounds: int, progress: Progress
) -> CaseResult:
    window = STALL_WINDOW_SECONDS
    plain.back_up()  # the first backup is a full backup
    sides: dict[str, Callable[[], float]] = {
        "ours": partial(replicated.longest_stall_ms, CHANGED_MIB, window, replicated.sync_replica),
        "virsh": partial(plain.longest_stall_ms, CHANGED_MIB, window, plain.back_up),
        "neither": partial(plain.longest_stall_ms, CHANGED_MIB, window, lambda: None),
    }
    stalls = _run_rounds("stall, ms", sides, rounds, progress)
    medians = {side: statistics.median(all_) for side, all_ in stalls.items()}
    figures: dict[str, object] = {f"stall_{side}_ms_median": ms for side, ms in medians.items()}
    figures |= {f"stall_{side}_ms_all": all_ for side, all_ in stalls.items()}
    what = "longest guest stall relative to virsh backup-begin"
    return figures, Target(
        what=what, value=medians["ours"] / medians["virsh"], op="<=", target=STALL_RATIO_MAX
    )


def _run_rounds(
    title: str, sides: dict[str, Callable[[], float]], rounds: int, progress: Progress
) -> dict[str, list[float]]:
    """Measure each side once per round, reversing the order in every other round."""
    found: dict[str, list[float]] = {side: [] for side in sides}
    for number in range(rounds):
        for side in list(sides)[:: -1 if number % 2 else 1]:
            found[side].append(round(sides[side](), 1))
        summary = ", ".join(f"{side} {all_[-1]}" for side, all_ in found.items())
        progress(f"{title}, round {number}: {summary}")
    return found
