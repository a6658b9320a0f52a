"""QUIC bulk transfer: CPU time per GB, compared with aioquic's own asyncio layer.

One stream runs between two processes on loopback, with 1452-byte datagrams as on Ethernet, and with
the largest datagrams that loopback carries. Both paced and unpaced sending are measured, because
pacing costs timers and shortens bursts. By default aioquic's layer is paced and uses Reno.
"""

from __future__ import annotations

from importlib.metadata import version
from statistics import median

from bench.report import Progress, Report
from bench.transport.quic_transfer import Transfer, measure

MB = 1_000_000


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds, size = (3, 20 * MB) if quick else (7, 100 * MB)
    transfers = {
        "aioquic_paced": Transfer(size=size, stock=True, congestion=("reno",)),
        "aioquic_unpaced": Transfer(size=size, stock=True, congestion=("reno",), paced=False),
        "ours_paced": Transfer(size=size),
        "ours_unpaced": Transfer(size=size, paced=False),
        "ours_paced_16300_bytes": Transfer(size=size, datagram_bytes=16300),
    }
    outcomes: dict[str, list[tuple[float, float, float]]] = {name: [] for name in transfers}
    for number in range(rounds):
        for name, transfer in transfers.items():
            progress(f"{name}, run {number + 1} of {rounds}")
            outcome = measure(transfer)
            outcomes[name].append(
                (
                    outcome.rates[0],
                    outcome.send_cpu_seconds_per_gb,
                    outcome.receive_cpu_seconds_per_gb,
                )
            )
    results: dict[str, object] = {"bytes_a_run": size}
    cpu = {}
    for name, runs in outcomes.items():
        rate, send, receive = (median(figures) for figures in zip(*runs, strict=True))
        cpu[name] = send + receive
        results[f"{name}_mb_per_second"] = rate
        results[f"{name}_send_cpu_seconds_per_gb"] = send
        results[f"{name}_receive_cpu_seconds_per_gb"] = receive
    for mode in ("paced", "unpaced"):
        results[f"{mode}_cpu_relative_to_aioquic"] = cpu[f"ours_{mode}"] / cpu[f"aioquic_{mode}"]
    return Report(
        name="quic_bulk",
        runs=rounds,
        versions={"aioquic": version("aioquic")},
        results=results,
    )
