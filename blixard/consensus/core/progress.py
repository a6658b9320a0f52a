"""Tracks each node's replication progress and flow control on the leader (thesis, 3.5, 10.2)."""

from __future__ import annotations

from collections import deque
from enum import IntEnum


class ProgressState(IntEnum):
    """How a leader sends entries to a node."""

    PROBE = 0  # one message per heartbeat, until the point where the logs match is known
    REPLICATE = 1  # pipelined without waiting for responses, up to the in-flight limits
    SNAPSHOT = 2  # no entries until the snapshot has arrived


_PROBE, _REPLICATE, _SNAPSHOT = ProgressState


class Inflights:
    """The last index and the size of each unacknowledged APP (AppendEntries) message."""

    __slots__ = ("_bytes", "_max_bytes", "_max_messages", "_sent")

    def __init__(self, max_messages: int, max_bytes: int) -> None:
        self._max_messages, self._max_bytes = max_messages, max_bytes
        self._sent: deque[tuple[int, int]] = deque()
        self._bytes = 0

    def __len__(self) -> int:
        return len(self._sent)

    @property
    def is_full(self) -> bool:
        """Whether a limit is reached, so that further entries must wait for an acknowledgement."""
        return len(self._sent) >= self._max_messages or self._bytes >= self._max_bytes

    def add(self, index: int, size: int) -> None:
        """Record a sent message that ends at ``index``. Indexes must not decrease."""
        self._sent.append((index, size))
        self._bytes += size

    def free_to(self, index: int) -> None:
        """Release the messages acknowledged up to ``index``."""
        sent = self._sent
        while sent and sent[0][0] <= index:
            self._bytes -= sent.popleft()[1]

    def clear(self) -> None:
        """Forget all in-flight messages."""
        self._sent.clear()
        self._bytes = 0

    def copy(self) -> Inflights:
        """Return an independent copy."""
        copied = Inflights(self._max_messages, self._max_bytes)
        copied._sent, copied._bytes = self._sent.copy(), self._bytes
        return copied


class Progress:
    """The leader's view of one node.

    The logs are known to match up to ``match``. ``next`` is the next index to send and is always
    greater than ``match``. ``sent_commit`` is the highest commit index sent. ``recent_active`` is
    true if the node has responded since the leader's last quorum check. ``previously_active`` is
    true if the node responded between the last two checks.
    """

    __slots__ = (
        "flow_paused",
        "inflights",
        "learner",
        "match",
        "next",
        "owes_heartbeat_response",
        "pending_snapshot",
        "previously_active",
        "recent_active",
        "sent_commit",
        "state",
    )

    def __init__(self, next_index: int, inflights: Inflights, *, learner: bool = False) -> None:
        self.inflights = inflights
        self.learner = learner
        # A new node has had no chance to respond yet, so it counts as active.
        self.recent_active = True
        self.previously_active = False
        self.owes_heartbeat_response = False
        self.match = 0
        self.next = next_index
        self.sent_commit = 0
        self.state = _PROBE
        self.flow_paused = False
        self.pending_snapshot = 0

    def copy(self) -> Progress:
        """Return an independent copy."""
        copied = Progress(self.next, self.inflights.copy(), learner=self.learner)
        for name in self.__slots__:
            if name != "inflights":
                setattr(copied, name, getattr(self, name))
        return copied

    def reset(self, match: int, next_index: int) -> None:
        """Reset the progress to its state at the start of a term."""
        self._set_state(_PROBE)
        self.match, self.next, self.sent_commit = match, next_index, 0
        self.recent_active = self.previously_active = False

    @property
    def is_paused(self) -> bool:
        """Whether no APP may be sent."""
        return self.flow_paused or self.state is _SNAPSHOT

    def become_probe(self) -> None:
        """Switch to probing, starting after the last entry that the node is known to have."""
        after_snapshot = self.pending_snapshot if self.state is _SNAPSHOT else 0
        self._set_state(_PROBE)
        self._regress(max(self.match, after_snapshot) + 1)

    def become_replicate(self) -> None:
        """Switch to pipelined replication of the entries after ``match``."""
        self._set_state(_REPLICATE)
        self.next = self.match + 1

    def become_snapshot(self, index: int) -> None:
        """Record that a snapshot up to ``index`` is being sent."""
        self._set_state(_SNAPSHOT)
        self.pending_snapshot = index
        self.next = index + 1
        self.sent_commit = index

    def _set_state(self, state: ProgressState) -> None:
        self.flow_paused = False
        self.pending_snapshot = 0
        self.state = state
        self.inflights.clear()

    def _regress(self, next_index: int) -> None:
        self.next = next_index
        # The messages from `next_index` onwards may have been lost, so the node may not know the
        # commit index that they carried.
        self.sent_commit = min(self.sent_commit, next_index - 1)

    def record_sent(self, count: int, size: int) -> None:
        """Record that an APP with ``count`` entries totalling ``size`` bytes was sent."""
        if self.state is _REPLICATE:
            if count:
                self.next += count
                self.inflights.add(self.next - 1, size)
            # At the in-flight limit, pause until the node responds to an APP or a heartbeat.
            self.flow_paused = self.inflights.is_full
        elif count:
            self.flow_paused = True

    def update(self, index: int) -> bool:
        """Record that the logs match up to ``index``. Return False if that was already known."""
        if index <= self.match:
            return False
        self.match = index
        self.next = max(self.next, index + 1)
        self.flow_paused = False
        return True

    def decrease_to(self, rejected: int, hint: int) -> bool:
        """Lower ``next`` because the node rejected the entries after the index ``rejected``.

        ``hint`` is an index at which the logs may still match. Returns False if the rejection is
        stale because later responses have superseded it.
        """
        if self.state is _REPLICATE:
            if rejected <= self.match:
                return False
            self._regress(self.match + 1)
            return True
        # While probing, only one message is in flight. A response to any other message is stale.
        if self.next - 1 != rejected:
            return False
        self._regress(max(min(rejected, hint + 1), self.match + 1))
        self.flow_paused = False
        return True
