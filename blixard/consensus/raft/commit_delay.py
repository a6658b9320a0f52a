"""Delays commit index updates briefly so that they can be piggybacked on the next append.

Without the delay, a leader that receives one command at a time would send each member two messages
per command (the entry, then the new commit index) and receive two responses
(docs/design/consensus.md#batching).
"""

from __future__ import annotations

from collections.abc import Iterable

from blixard.consensus.core.messages import Message, MessageKind

HOLD_SECONDS = 0.002
"""Maximum delay of a commit index update: roughly the latency of one command."""

_APP = MessageKind.APP


class CommitDelay:
    """Holds back APP (AppendEntries) messages that carry only a commit index. Performs no I/O.

    At most one message is held per recipient.
    """

    def __init__(self) -> None:
        self._held: dict[int, Message] = {}
        self._sent_commits: dict[int, int] = {}
        self._awaited_index = 0

    def __bool__(self) -> bool:
        return bool(self._held)

    def mark_awaited(self, index: int) -> None:
        """Record that a caller on another node is waiting for the entry at ``index``.

        That caller gets its result only when its node learns of the commit. The delay is therefore
        suspended for each member until that member has been sent a commit index of at least
        ``index``.
        """
        self._awaited_index = max(self._awaited_index, index)

    def filter_messages(self, messages: Iterable[Message]) -> list[Message]:
        """Return the messages to send now, in order, and hold back the rest."""
        outgoing: list[Message] = []
        for message in messages:
            node = message.to
            if message.kind is not _APP:
                if node in self._held:
                    outgoing.append(self._held.pop(node))
            elif message.entries or self._sent_commits.get(node, 0) < self._awaited_index:
                self._held.pop(node, None)  # superseded by this message
                self._sent_commits[node] = message.commit
            else:
                self._held[node] = message
                continue
            outgoing.append(message)
        return outgoing

    def take_held(self) -> list[Message]:
        """Remove and return all held messages."""
        held, self._held = self._held, {}
        return list(held.values())
