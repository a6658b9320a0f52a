"""Keeps the most recent versions of the state, so that a Watch stream can resume on any node."""

from __future__ import annotations

from collections import deque

from blixard.state.cluster import ClusterState

VERSIONS_KEPT = 1024
"""Versions share their unchanged parts, so each version needs only a few kilobytes."""


class StateHistory:
    """The state after each of the most recent commands."""

    def __init__(self) -> None:
        self._versions: deque[tuple[int, ClusterState]] = deque(maxlen=VERSIONS_KEPT)

    def add(self, index: int, state: ClusterState) -> None:
        """Record the state after the log entry at `index`."""
        self._versions.append((index, state))

    def state_at(self, index: int) -> ClusterState | None:
        """Return the state as of an applied log index, or None if that state is no longer kept.

        The index need not belong to a command, because the log also has no-op entries and
        configuration changes.
        """
        return next((state for since, state in reversed(self._versions) if since <= index), None)
