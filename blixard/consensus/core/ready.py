"""Defines `Ready`, the batch of work that the core hands to its driver."""

from __future__ import annotations

import msgspec

from blixard.consensus.core.messages import (
    Entry,
    HardState,
    Message,
    MessageKind,
    ReadState,
    Snapshot,
    SoftState,
)

# These message kinds make no claim about local data that is not yet on disk, so they may be sent
# before the fsync. That includes APP, because the leader counts itself as having its entries only
# after the fsync (in `advance`). All other kinds must wait: acknowledgements, votes and vote
# requests describe this node's log, term or vote, which must first be safe from a crash.
_KINDS_SENT_BEFORE_SYNC = frozenset(
    kind.value
    for kind in (
        MessageKind.APP,
        MessageKind.SNAP,
        MessageKind.HEARTBEAT,
        MessageKind.HEARTBEAT_RESP,
        MessageKind.TIMEOUT_NOW,
        MessageKind.PROP,
        MessageKind.TRANSFER_LEADER,
        MessageKind.READ_INDEX,
        MessageKind.READ_INDEX_RESP,
    )
)
# Indexed by message kind.
CAN_SEND_BEFORE_SYNC = tuple(kind.value in _KINDS_SENT_BEFORE_SYNC for kind in MessageKind)


class Ready(msgspec.Struct, frozen=True, gc=False):
    """A batch of work for the driver, to be done in this order. Any step may be empty.

    1. Send ``messages_before_sync`` immediately, so that followers write in parallel with the
       leader.
    2. Store ``snapshot`` and replace the log and the state machine's state with it. Append
       ``entries``, replacing existing entries from their first index onwards. Write ``hard_state``.
       These three writes form one group commit.
    3. If ``must_sync`` or ``snapshot`` is set, wait until the writes are durable. A hard state in
       which only the commit index changed needs no sync.
    4. Send ``messages_after_sync``.
    5. Apply ``committed_entries`` in order, and pass each CONF_CHANGE to
       `RawNode.apply_conf_change`. Some committed entries may also be in ``entries``, so this step
       must follow step 3.
    6. Call `RawNode.advance`. Only then does the leader count itself as having the entries.

    Steps 4 and 5 may be swapped. Committed entries that precede ``entries`` are already durable and
    may be applied immediately. Between `RawNode.ready` and `RawNode.advance` the node accepts
    messages, ticks and proposals. The resulting work goes into the next Ready, unless it is taken
    with `RawNode.early_messages`, `RawNode.early_reads` or `RawNode.early_entries`.

    ``soft_state`` and ``hard_state`` are None if unchanged. A read in ``read_states`` may be served
    once its index is applied.
    """

    soft_state: SoftState | None = None
    hard_state: HardState | None = None
    read_states: tuple[ReadState, ...] = ()
    entries: tuple[Entry, ...] = ()
    snapshot: Snapshot | None = None
    committed_entries: tuple[Entry, ...] = ()
    messages: tuple[Message, ...] = ()
    must_sync: bool = False

    @property
    def messages_before_sync(self) -> list[Message]:
        """The messages that do not depend on this Ready being durable, in order."""
        return [message for message in self.messages if CAN_SEND_BEFORE_SYNC[message.kind]]

    @property
    def messages_after_sync(self) -> list[Message]:
        """The messages that may be sent only once this Ready is durable, in order."""
        return [message for message in self.messages if not CAN_SEND_BEFORE_SYNC[message.kind]]
