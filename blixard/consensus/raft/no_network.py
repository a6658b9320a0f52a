"""Provides the network stub for a single-node cluster."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence

from blixard.consensus.core.messages import Message
from blixard.consensus.raft.ports import LogPosition
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.model.errors import BlixardError, Code


class NoNetwork:
    """A `Network` without peers."""

    def send(self, to: int, messages: Sequence[Message]) -> None:
        """Discard the messages."""

    async def send_snapshot(self, to: int, message: Message, snapshot: SnapshotFile) -> None:
        """Raise UNAVAILABLE."""
        raise _no_peers_error(to)

    async def propose(self, to: int, payloads: Sequence[bytes]) -> LogPosition:
        """Raise UNAVAILABLE."""
        raise _no_peers_error(to)

    def follow(self, to: int, after: int) -> AsyncGenerator[bytes, None]:
        """Raise UNAVAILABLE."""
        raise _no_peers_error(to)

    async def read_index(self, to: int) -> int:
        """Raise UNAVAILABLE."""
        raise _no_peers_error(to)


def _no_peers_error(to: int) -> BlixardError:
    return BlixardError(
        Code.UNAVAILABLE,
        f"cannot reach member {to}: this node has no connections to other nodes",
        retry_after=1.0,
    )
