"""Defines the interfaces between the Raft engine and the transport between members.

A transport implements `Network` and calls an `Inbox`. Both run on the event loop. An "agent" is a
node that copies the log from a member without being a Raft member itself.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import Protocol

import msgspec

from blixard.consensus.core.messages import Message
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer


class LogPosition(msgspec.Struct, frozen=True, array_like=True):
    """The position of a batch of commands in the leader's log: consecutive entries from `index`.

    Once the entries at those indexes are committed, their term shows the outcome. If it equals
    `term`, the commands are committed. If it differs, the commands will never be committed.
    """

    term: int
    index: int


class Network(Protocol):
    """Outgoing communication with the other members, addressed by node ID."""

    def send(self, to: int, messages: Sequence[Message]) -> None:
        """Queue messages for one member and return immediately.

        Messages arrive in order, except that a heartbeat may overtake larger messages. A new
        heartbeat replaces a heartbeat that is still queued. Messages can be lost;
        `Inbox.report_unreachable` is then called later, once per interruption. Each member's queue
        is bounded, and messages that do not fit are dropped.
        """

    async def send_snapshot(self, to: int, message: Message, snapshot: SnapshotFile) -> None:
        """Send a member the data of a snapshot, followed by the SNAP message that describes it.

        Resumes an interrupted transfer. Returns when the receiver has passed the message to its
        core. Raises a BlixardError on failure.
        """

    async def propose(self, to: int, payloads: Sequence[bytes]) -> LogPosition:
        """Ask the leader to append commands to its log.

        Raises UNAVAILABLE if the member is not the leader or is unreachable. If the error has a
        `retry_after`, the commands are definitely not in the log. Otherwise the outcome is unknown.
        """

    def follow(self, to: int, after: int) -> AsyncGenerator[bytes, None]:
        """On an agent, stream the committed entries after index ``after`` from member ``to``.

        See `Inbox.stream_updates`. Raises UNAVAILABLE if the node is unreachable or is not a Raft
        member.
        """

    async def read_index(self, to: int) -> int:
        """Call `Consensus.read_index` on a member and return the result."""


class InboundSnapshot(Protocol):
    """An incoming snapshot. Each call does its blocking work outside the event loop."""

    @property
    def offset(self) -> int:
        """The number of bytes received so far, which is where the sender must resume."""

    async def write(self, offset: int, piece: bytes) -> None:
        """Write the bytes at `offset`. Raises the same errors as `SnapshotReceiver.write`."""

    async def finish(self) -> None:
        """Verify the snapshot and pass its SNAP message to the Raft core.

        Raises FAILED_PRECONDITION if bytes are missing, and INTERNAL if the data does not match the
        `SnapshotOffer` that the sender announced.
        """

    async def close(self) -> None:
        """Close the files. Partial data is kept so that the transfer can resume."""


class Inbox(Protocol):
    """The methods that a transport calls for authenticated input from another node."""

    def receive(self, sender: int, messages: Sequence[Message]) -> None:
        """Handle a member's messages in order. Drop messages that are not from ``sender``."""

    def report_unreachable(self, node: int) -> None:
        """Report that the latest messages to a member may have been lost."""

    async def open_snapshot(
        self, sender: int, message: Message, offer: SnapshotOffer
    ) -> InboundSnapshot:
        """Start receiving a snapshot. Raises UNAVAILABLE while another is being received."""

    async def append_forwarded(self, payloads: Sequence[bytes]) -> LogPosition:
        """Append commands forwarded by another node. See `Network.propose`.

        Calls for the same sender must be sequential, in the order of proposal.
        """

    def stream_updates(self, agent: int, after: int) -> AsyncGenerator[bytes, None]:
        """Yield `blixard.consensus.agent.updates` frames for an agent that follows this member.

        The frames carry the current leader and the committed entries after ``after``. If those
        entries have been compacted, a snapshot is sent separately.

        The transport requests the next frame only when it is ready to send. The stream continues
        until closed. Raises UNAVAILABLE if this node is stopping or is not a Raft member.
        """

    async def read_index(self) -> int:
        """Wait until all acknowledged writes are applied, and return the read index."""
