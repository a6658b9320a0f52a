"""The peers of bench.migration.live, and how Blixard's figures relate to theirs."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from bench.migration.hosts import Hosts
from bench.migration.migrators import (
    OURS,
    BlixardGuest,
    MigrationCost,
    VirshGuest,
    VirshMethod,
    figures,
    median,
    ratio,
)
from bench.report import Target

Costs = Mapping[str, Sequence[MigrationCost]]

_UNCOMPRESSED_PEERS: Mapping[str, VirshMethod] = {
    "virsh_tls": VirshMethod(tls=True),
    "virsh_tls_parallel": VirshMethod(tls=True, channels=4),
}
_COMPRESSED_PEERS = {"virsh_tls_parallel_zstd": VirshMethod(tls=True, channels=4, compressed=True)}
_FIELDS = {"duration": "seconds", "downtime": "downtime_seconds"}


def all_peers(hosts: Hosts) -> dict[str, VirshMethod]:
    """Return every method that the hosts' virsh supports."""
    return {**_UNCOMPRESSED_PEERS, **(_COMPRESSED_PEERS if hosts.can_compress else {})}


def sides(
    vm: BlixardGuest, twin: VirshGuest, peers: Mapping[str, VirshMethod]
) -> dict[str, Callable[[], MigrationCost]]:
    """Return a function for each side that migrates the side's guest once."""
    return {OURS: vm.move} | {side: partial(twin.move, method) for side, method in peers.items()}


def faster_peer(costs: Costs, peers: Iterable[str]) -> str:
    """Return the peer with the lowest median duration."""
    return min(peers, key=lambda side: median(costs[side], "seconds"))


def results(case: str, costs: Costs, peers: Iterable[str]) -> dict[str, object]:
    """Return the figures of all sides, and Blixard's figures relative to each other side."""
    ratios = {
        f"{case}_{name}_relative_to_{side}": ratio(costs, field, side)
        for side in costs
        if side != OURS
        for name, field in _FIELDS.items()
    }
    preparations = {
        f"{case}_{side}_preparation_seconds_median": median(rounds, "prepare_seconds")
        for side, rounds in costs.items()
    }
    differences = {
        f"{case}_{name}_against_{side}_added_seconds": median(costs[OURS], field)
        - median(costs[side], field)
        for side in costs
        if side != OURS
        for name, field in _FIELDS.items()
    }
    faster = {f"{case}_faster_peer": faster_peer(costs, peers)}
    return figures(f"{case}_", costs) | preparations | ratios | differences | faster


def target(case: str, costs: Costs, name: str, ratio_max: float, peers: Iterable[str]) -> Target:
    """Return the target for the ``duration`` or the ``downtime``, against the fastest peer."""
    return Target(
        what=f"{case}: {name} relative to the fastest virsh with TLS",
        value=ratio(costs, _FIELDS[name], faster_peer(costs, peers)),
        op="<=",
        target=ratio_max,
    )
