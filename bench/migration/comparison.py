"""The peers of bench.migration.live, and how Blixard's figures relate to theirs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial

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
from blixard.reconcile.migration.source import DOWNTIME_MS

Costs = Mapping[str, Sequence[MigrationCost]]

PEERS: Mapping[str, VirshMethod] = {
    "virsh_tls": VirshMethod(tls=True, downtime_ms=DOWNTIME_MS),
    "virsh_tls_parallel": VirshMethod(tls=True, channels=4, downtime_ms=DOWNTIME_MS),
}
"""The targets refer to the faster of these methods."""
HAND_TUNED: Mapping[str, VirshMethod] = {
    "virsh_tls_parallel_zstd": PEERS["virsh_tls_parallel"]._replace(compressed=True)
}
"""Only reported."""
_FIELDS = {"duration": "seconds", "downtime": "downtime_seconds"}


def sides(vm: BlixardGuest, twin: VirshGuest) -> dict[str, Callable[[], MigrationCost]]:
    """Return a function for each side that migrates the side's guest once."""
    methods = {**PEERS, **(HAND_TUNED if twin.can_compress else {})}
    return {OURS: vm.move} | {side: partial(twin.move, method) for side, method in methods.items()}


def faster_peer(costs: Costs) -> str:
    """Return the peer with the lowest median duration."""
    return min(PEERS, key=lambda side: median(costs[side], "seconds"))


def results(case: str, costs: Costs) -> dict[str, object]:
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
    faster = {f"{case}_faster_peer": faster_peer(costs)}
    return figures(f"{case}_", costs) | preparations | ratios | faster


def target(case: str, costs: Costs, name: str, ratio_max: float) -> Target:
    """Return the target for the ``duration`` or the ``downtime``."""
    return Target(
        what=f"{case}: {name} relative to the faster virsh with TLS",
        value=ratio(costs, _FIELDS[name], faster_peer(costs)),
        op="<=",
        target=ratio_max,
    )
