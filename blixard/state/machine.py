"""The state machine that a consensus engine drives. It takes log entries and returns outcomes."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from blixard.model.replicated.commands import Command, decode
from blixard.model.replicated.records import Outcome
from blixard.model.replicated.state_check import DIGESTS_KEPT, CheckState, StateDigest
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.history import StateHistory

AppliedCallback = Callable[[int, ClusterState, Command, ClusterState, Outcome], None]
"""Callback per entry, with its index, the state before, command, state after and outcome."""


class CheckedState(NamedTuple):
    """The state after a `CheckState` entry."""

    log_index: int
    state: ClusterState


def _noop(*_: object) -> None:
    """Do nothing. This is the default callback."""


class StateMachine:
    """Holds the newest state. `state` may be read at any time and is never changed in place.

    `last_check` is the state that all nodes hash, and `digests` holds this node's recent results.

    :param on_applied: called for each applied entry, including during replay.
    :param on_restored: called with the index of a snapshot that replaced the state.
    """

    def __init__(
        self, *, on_applied: AppliedCallback = _noop, on_restored: Callable[[int], None] = _noop
    ) -> None:
        self.state = ClusterState()
        self.applied_index = 0
        self.history = StateHistory()
        self.last_check: CheckedState | None = None
        self.digests: deque[StateDigest] = deque(maxlen=DIGESTS_KEPT)
        self._recorded: list[bytes] | None = None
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
        if isinstance(command.body, CheckState):
            self.last_check = CheckedState(index, self.state)
        if self._recorded is not None:
            self._recorded.append(payload)
        self._on_applied(index, before, command, self.state, outcome)
        return outcome

    @contextmanager
    def recording(self) -> Iterator[list[bytes]]:
        """Yield a list to which each applied entry is appended. Recordings must not overlap."""
        self._recorded = []
        try:
            yield self._recorded
        finally:
            self._recorded = None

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
        self.last_check, self.digests = None, deque(maxlen=DIGESTS_KEPT)
        self._on_restored(index)
