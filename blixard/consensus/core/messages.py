"""Defines the Raft core's immutable input and output: entries, messages, configuration changes.

All are array-like msgspec Structs, so ``msgspec.msgpack`` encodes them compactly. New fields must
be added at the end and have defaults, so that old and new nodes stay compatible. A node ID is a
non-zero unsigned 64-bit integer; 0 means no node.
"""

from __future__ import annotations

from enum import IntEnum

import msgspec

from blixard.model.errors import invalid

NO_NODE = 0


class EntryKind(IntEnum):
    """The type of an entry's data."""

    NORMAL = 0  # a state machine command; a no-op if the data is empty
    CONF_CHANGE = 1  # a `ConfChange` of one node, applied without a joint configuration
    CONF_CHANGE_V2 = 2  # any `ConfChange`; empty data means "leave the joint configuration"


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A log entry, uniquely and permanently identified by (term, index)."""

    term: int
    index: int
    kind: EntryKind = EntryKind.NORMAL
    data: bytes = b""


class HardState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The state that must survive a crash. Only the commit index is written without an fsync."""

    term: int = 0
    vote: int = NO_NODE
    commit: int = 0


class Role(IntEnum):
    """The role of a node in the current term."""

    FOLLOWER = 0
    CANDIDATE = 1
    LEADER = 2
    PRE_CANDIDATE = 3


class SoftState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The volatile state of a node: the known leader and the node's own role."""

    leader: int = NO_NODE
    role: Role = Role.FOLLOWER


class ConfState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A Raft configuration. Every tuple is sorted.

    ``voters_outgoing`` is non-empty in a joint configuration, which needs a majority of each half:
    of ``voters`` (C_new) and of ``voters_outgoing`` (C_old). ``learners_next`` vote in the outgoing
    half and become learners when that half is dropped. If ``auto_leave`` is set, the leader leaves
    the joint configuration automatically.
    """

    voters: tuple[int, ...] = ()
    learners: tuple[int, ...] = ()
    voters_outgoing: tuple[int, ...] = ()
    learners_next: tuple[int, ...] = ()
    auto_leave: bool = False


class SnapshotMeta(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The last entry that a snapshot covers, and the configuration after that entry."""

    index: int = 0
    term: int = 0
    conf_state: ConfState = ConfState()


class Snapshot(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The state machine's state after the entry ``meta.index``.

    ``data`` is opaque to the core. For a large state it can be a reference that the driver
    resolves.
    """

    meta: SnapshotMeta = SnapshotMeta()
    data: bytes = b""


class MessageKind(IntEnum):
    """The type of a message. Local messages are never sent between nodes."""

    PROP = 0  # propose entries; forwarded to the leader
    APP = 1  # append entries
    APP_RESP = 2
    VOTE = 3
    VOTE_RESP = 4
    PRE_VOTE = 5
    PRE_VOTE_RESP = 6
    SNAP = 7  # install a snapshot
    SNAP_STATUS = 8  # local: reports the outcome of a snapshot transfer
    HEARTBEAT = 9
    HEARTBEAT_RESP = 10
    UNREACHABLE = 11  # local: messages to a node are being lost
    TRANSFER_LEADER = 12  # ``sender`` is the intended new leader; forwarded to the leader
    TIMEOUT_NOW = 13  # start an election immediately to complete a leadership transfer
    READ_INDEX = 14  # request a read index; forwarded to the leader
    READ_INDEX_RESP = 15


class Message(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A message between nodes. Messages may be lost, duplicated, delayed and reordered.

    The meaning of ``index`` and ``log_term`` depends on the kind:

    - APP: the entry that precedes ``entries``.
    - VOTE and PRE_VOTE: the candidate's last entry.
    - APP_RESP: ``index`` is the last matching entry, or the rejected entry if ``reject`` is set. In
      a rejection, ``reject_hint`` and ``log_term`` indicate where the logs may still match.

    A vote rejection carries the voter's commit index in ``reject_commit`` and that entry's term in
    ``reject_commit_term``. ``context`` is set by the sender and returned unchanged in the response.
    Messages with the same entries share one ``entries`` tuple, so a transport can encode it once.
    """

    kind: MessageKind
    to: int = NO_NODE
    sender: int = NO_NODE
    term: int = 0
    log_term: int = 0
    index: int = 0
    entries: tuple[Entry, ...] = ()
    commit: int = 0
    snapshot: Snapshot | None = None
    reject: bool = False
    reject_hint: int = 0
    context: bytes = b""
    reject_commit: int = 0
    reject_commit_term: int = 0


class ReadState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The read requested with ``context`` is linearizable once ``index`` is applied."""

    index: int
    context: bytes


class ConfChangeOp(IntEnum):
    """The operation that a configuration change performs on a node."""

    ADD_VOTER = 0  # or promote a learner
    REMOVE = 1
    UPDATE = 2  # a no-op in the core, used to replicate ``ConfChange.context``
    ADD_LEARNER = 3  # or demote a voter


class ConfChangeSingle(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The part of a configuration change that concerns one node."""

    op: ConfChangeOp
    node: int


class ConfChangeTransition(IntEnum):
    """Whether a change passes through a joint configuration."""

    AUTO = 0  # like JOINT_IMPLICIT if ``ConfChange.changes`` has several items; else not joint
    JOINT_IMPLICIT = 1  # always joint; the leader leaves the joint configuration automatically
    JOINT_EXPLICIT = 2  # always joint; the caller ends that phase by proposing ``ConfChange()``


class ConfChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A configuration change. An empty change means "leave the joint configuration".

    ``context`` is opaque data for the driver, such as the addresses of the added nodes.
    """

    transition: ConfChangeTransition = ConfChangeTransition.AUTO
    changes: tuple[ConfChangeSingle, ...] = ()
    context: bytes = b""

    @property
    def leaves_joint(self) -> bool:
        """Whether this is the change that leaves the joint configuration."""
        return not self.changes and self.transition is ConfChangeTransition.AUTO

    @property
    def enters_joint(self) -> bool:
        """Whether this change enters a joint configuration."""
        return self.transition is not ConfChangeTransition.AUTO or len(self.changes) > 1

    @property
    def auto_leave(self) -> bool:
        """Whether the joint configuration, if any, is left automatically."""
        return self.transition is not ConfChangeTransition.JOINT_EXPLICIT


_LEAVE_JOINT = ConfChange()
_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(ConfChange)


def encode_conf_change(change: ConfChange) -> bytes:
    """Encode ``change`` as entry data. ``ConfChange()`` is encoded as empty data."""
    return b"" if change == _LEAVE_JOINT else _encoder.encode(change)


def decode_conf_change(data: bytes) -> ConfChange:
    """Decode a change from entry data. Raises INVALID_ARGUMENT if the data is malformed."""
    if not data:
        return _LEAVE_JOINT
    try:
        return _decoder.decode(data)
    except (msgspec.MsgspecError, ValueError) as error:
        raise invalid(
            "entry.data", f"failed to decode {len(data)} bytes as a ConfChange: {error}"
        ) from None
