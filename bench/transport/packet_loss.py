"""QUIC on a lossy path: Blixard's congestion control compared with cubic, and flow fairness.

A relay in a separate process delays datagrams by 10 ms each way and drops 1% of them. For the
fairness cases it is instead a 2 MB/s bottleneck, which drops datagrams when its queue is full.
"""

from __future__ import annotations

from importlib.metadata import version
from statistics import median

from bench.report import Progress, Report, Target
from bench.transport.quic_transfer import Transfer, measure
from tests.support.network.udp_relay import LinkConditions

MB = 1_000_000
LOSSY = LinkConditions(delay_seconds=0.01, loss=0.01)
BOTTLENECK = LinkConditions(delay_seconds=0.01, bytes_per_second=2 * MB, queue_bytes=80_000)
GAIN_MIN = 15.0


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds, times = (3, 1) if quick else (7, 3)
    alone = {
        "bbr": Transfer(size=times * 30 * MB, path=LOSSY),
        "cubic": Transfer(size=times * 2 * MB, congestion=("cubic",), path=LOSSY),
    }
    pairs = {
        "bbr_and_bbr": Transfer(size=times * 8 * MB, congestion=("bbr", "bbr"), path=BOTTLENECK),
        "bbr_and_cubic": Transfer(
            size=times * 8 * MB, congestion=("bbr", "cubic"), path=BOTTLENECK
        ),
    }
    rates: dict[str, list[float]] = {name: [] for name in alone}
    shares: dict[str, list[float]] = {name: [] for name in pairs}
    for number in range(rounds):
        for name, transfer in alone.items():
            progress(f"{name}, run {number + 1} of {rounds}")
            rates[name].append(measure(transfer).rates[0])
        for name, transfer in pairs.items():
            progress(f"{name}, run {number + 1} of {rounds}")
            shares[name].append(measure(transfer).shares[0])
    results: dict[str, object] = {"delay_ms": 20, "loss_percent": 1}
    results |= {f"{name}_mb_per_second": median(runs) for name, runs in rates.items()}
    results |= {f"{name}_share_of_the_first": median(runs) for name, runs in shares.items()}
    return Report(
        name="loss",
        runs=rounds,
        versions={"aioquic": version("aioquic")},
        results=results,
        targets=(
            Target(
                what="throughput with Blixard's congestion control, relative to CUBIC",
                value=median(rates["bbr"]) / median(rates["cubic"]),
                op=">=",
                target=GAIN_MIN,
            ),
        ),
    )
