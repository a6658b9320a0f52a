"""Throughput and latency through the relay, and direct paths by type of NAT, beside iroh.

Both sides run as two processes in the same network namespaces, and use the same ``blixard relay``.
Blixard's side is a node's path layer and QUIC engine, and iroh's side is the PyPI package. Each
process knows only the other's peer ID and the relay.

- ``transfer``: one stream between two hosts whose NATs block UDP, and between two public hosts.
- ``nat``: a new pair of processes for each ordered pair of NAT types, and for two hosts behind one
  NAT. A path counts as direct only if it still carries data after the relay has been cut off.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, version
from itertools import product
from statistics import median

from bench.common.processes import thread_seconds
from bench.report import CannotMeasure, Progress, Report, Target
from tests.support.network.nat import Host, Nat, NatNetwork, missing_prerequisite, nat_network
from tests.support.relay.peers import Peer, blixard_peer, iroh_with_test_ca
from tests.support.relay.process import RelayProcess, relay_process

CASES = ("transfer", "nat")
DIRECT_WITHIN_SECONDS = 15.0
ROUND_TRIPS = 200

_CONCURRENT_PAIRS = 4
_UNLIMITED_RATE = "[limits]\nbytes_per_second = 0\n"

StartPeer = Callable[[Host, RelayProcess], AbstractContextManager[Peer]]


@dataclass(frozen=True)
class _Setup:
    network: NatNetwork
    relay_host: Host
    relay: RelayProcess
    sides: Mapping[str, StartPeer]


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = CASES) -> Report:
    """Run the benchmark."""
    if problem := missing_prerequisite():
        raise CannotMeasure(problem)
    try:
        versions = {"iroh": version("iroh")}
    except PackageNotFoundError as error:
        raise CannotMeasure("the baseline is missing: pip install iroh") from error
    runs, size = (3, 10_000_000) if quick else (7, 50_000_000)
    results: dict[str, object] = {}
    targets: tuple[Target, ...] = ()
    with iroh_with_test_ca() as iroh, nat_network() as network:
        host = network.add_host()
        with relay_process(host, _UNLIMITED_RATE, files=iroh.ca_files) as relay:
            setup = _Setup(network, host, relay, {"blixard": blixard_peer, "iroh": iroh.peer})
            if "transfer" in cases:
                results |= _transfers(setup, runs, size, progress)
            if "nat" in cases:
                nats = (Nat.PORT_RESTRICTED, Nat.SYMMETRIC) if quick else tuple(Nat)
                seconds = _direct_paths(setup, nats, progress)
                shares = {
                    side: sum(s is not None for s in pairs.values()) / len(pairs)
                    for side, pairs in seconds.items()
                }
                results |= {"direct_share": shares, "seconds_until_direct": seconds}
                what = "share of pairs with a direct path, beside iroh's"
                targets = (
                    Target(what=what, value=shares["blixard"], op=">=", target=shares["iroh"]),
                )
    return Report(name="relay", runs=runs, results=results, targets=targets, versions=versions)


@contextmanager
def _connected(setup: _Setup, side: str, a: Host, b: Host) -> Iterator[tuple[Peer, float]]:
    """Yield the peer on `a` with a stream to the peer on `b`, and when it began to connect."""
    start = setup.sides[side]
    with start(a, setup.relay) as caller, start(b, setup.relay) as callee:
        started_at = time.monotonic()
        callee.call("expect", caller.peer_id)
        caller.call("connect", callee.peer_id)
        caller.call("exchange", 1, 1, 1)
        yield caller, started_at


def _wait_until_direct(peer: Peer, started_at: float) -> float | None:
    """Return the seconds until the path was direct, or None. Keeps the connection in use."""
    while not peer.call("is_direct"):
        if time.monotonic() - started_at > DIRECT_WITHIN_SECONDS:
            return None
        peer.call("exchange", 1, 1, 1)
        time.sleep(0.1)
    return time.monotonic() - started_at


def _transfers(setup: _Setup, runs: int, size: int, progress: Progress) -> dict[str, object]:
    """Measure the sides alternately, each with a new connection per run."""
    assert setup.relay.process is not None
    relay_pid = setup.relay.process.pid
    hosts = {
        path: (setup.network.add_host(nat), setup.network.add_host(nat))
        for path, nat in (("relayed", Nat.UDP_BLOCKED), ("direct", Nat.NONE))
    }
    samples: dict[str, list[float]] = {}
    for number, path, side in product(range(runs), hosts, setup.sides):
        progress(f"transfer {number + 1}/{runs}: {side}, {path}")
        with _connected(setup, side, *hosts[path]) as (peer, started_at):
            if path == "direct" and _wait_until_direct(peer, started_at) is None:
                raise CannotMeasure(f"{side} found no direct path between two public hosts")
            figures = {
                f"{path}_round_trip_ms": median(peer.call("exchange", 0, 0, ROUND_TRIPS)) * 1e3
            }
            cpu_before = thread_seconds(relay_pid)
            figures[f"{path}_mb_per_second"] = size / 1e6 / peer.call("exchange", size, 0, 1)[0]
            if path == "relayed":
                cpu_seconds = thread_seconds(relay_pid) - cpu_before
                figures["relay_cpu_seconds_per_gb"] = cpu_seconds / (size / 1e9)
        for name, value in figures.items():
            samples.setdefault(f"{side}_{name}", []).append(value)
    medians = {name: median(values) for name, values in samples.items()}
    added = {
        side: medians[f"{side}_relayed_round_trip_ms"] - medians[f"{side}_direct_round_trip_ms"]
        for side in setup.sides
    }
    return {**medians, "added_round_trip_ms": added}


def _direct_paths(
    setup: _Setup, nats: Sequence[Nat], progress: Progress
) -> dict[str, dict[str, float | None]]:
    """Return, by side and pair, the seconds until the path was direct, or None."""
    add_host = setup.network.add_host
    pairs = {f"{a} to {b}": (add_host(a), add_host(b)) for a, b in product(nats, repeat=2)}
    first = add_host(Nat.SYMMETRIC)
    pairs["behind the same NAT"] = (first, setup.network.add_neighbor(first))

    def measure(side: str, name: str) -> float | None:
        a, b = pairs[name]
        with _connected(setup, side, a, b) as (peer, started_at):
            seconds = _wait_until_direct(peer, started_at)
            if seconds is not None:
                setup.network.cut(a, setup.relay_host)
                peer.call("exchange", 100_000, 100_000, 1)
                setup.network.restore(a, setup.relay_host)
        progress(f"{side}, {name}: {'relayed' if seconds is None else 'direct'}")
        return seconds

    with ThreadPoolExecutor(_CONCURRENT_PAIRS) as pool:
        return {
            side: dict(zip(pairs, pool.map(measure, [side] * len(pairs), pairs), strict=True))
            for side in setup.sides
        }
