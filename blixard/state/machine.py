"""The state machine that a consensus engine drives. It takes log entries and returns outcomes."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from blixard.model.replicated.commands import Command, decode
from blixard.model.replicated.records import Outcome
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.history import StateHistory

AppliedCallback = Callable[[int, ClusterState, Command, ClusterState, Outcome], None]
"""Callback per entry, with its index, the state before, command, state after and outcome."""


def _noop(*_: object) -> None:
    """Do nothing. This is the default callback."""


class StateMachine:
    """Holds the newest state. `state` may be read at any time and is never changed in place.

    :param on_applied: called for each applied entry, including during replay.
    :param on_restored: called with the index of a snapshot that replaced the state.
    """

    def __init__(
        self, *, on_applied: AppliedCallback = _noop, on_restored: Callable[[int], None] = _noop
    ) -> None:
        self.state = ClusterState()
        self.applied_index = 0
        self.history = StateHistory()
        self._on_applied = on_applied
        self._on_restored = on_restored

    def apply(self, index: int, payload: bytes) -> Outcome:
        """Apply the log entry at `index`.

        :raises UnknownLevel: if this version does not support the command. The node must halt.
        """
        before, command = self.state, decode(payload)
        self.state, outcome = apply(before, command)
        self.applied_index = index
        self.history.add(index, self.state)
        self._on_applied(index, before, command, self.state, outcome)
        return outcome

    def snapshot(self) -> Iterator[bytes]:
        """Return the current state's snapshot in pieces. Later entries do not affect the pieces."""
        return codec.encode_parts(self.state)

    def decode(self, data: bytes) -> ClusterState:
        """Decode a snapshot. Blocking.

        :raises ValueError: if `data` is not a snapshot.
        """
        return codec.decode(data)

    def restore(self, state: ClusterState, index: int) -> None:
        """Replace the state with a snapshot's."""
        self.state = state
        self.applied_index = index
        self.history = StateHistory()
        self.history.add(index, state)
        self._on_restored(index)
