"""Counts how often each network of this host has recently lost its uplink. Pure."""

from __future__ import annotations

from collections.abc import Collection

from blixard.model.replicated.health import FLAPPING_LOSSES

STABLE_SECONDS = 600.0
"""An uplink's losses are forgotten once it has worked for this long."""


class UplinkHistory:
    """`losses` is the value for `NodeHealth.uplink_losses`."""

    def __init__(self) -> None:
        self.losses: dict[str, int] = {}
        self._lost: Collection[str] = ()
        self._last_lost_at: dict[str, float] = {}

    def record(self, lost: Collection[str], now: float) -> None:
        """Record which networks have no uplink at the monotonic time `now`."""
        last_lost_at = self._last_lost_at | dict.fromkeys(lost, now)
        self._last_lost_at = {
            name: moment for name, moment in last_lost_at.items() if now - moment < STABLE_SECONDS
        }
        new = {name for name in lost if name not in self._lost}
        self.losses = {
            name: min(self.losses.get(name, 0) + (name in new), FLAPPING_LOSSES)
            for name in sorted(self._last_lost_at)
        }
        self._lost = lost
