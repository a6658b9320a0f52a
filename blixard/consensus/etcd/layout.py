"""Defines the keys that the engine stores in etcd and the encoding of their values.

::

    PREFIX/cluster             the ID of the cluster that owns this log
    PREFIX/head                the index of the last entry; changes with each append
    PREFIX/log/LAST            commands appended together, keyed by their last index
    PREFIX/live/appender       the node elected to write the log; attached to its lease
    PREFIX/live/nodes/NAME     a running node; attached to its lease
    PREFIX/offers/NAME         a node's commands to append, or a marker that they were appended
    PREFIX/snapshot            the pointer to the current snapshot
    PREFIX/snapshot/ID/N       the pieces of a snapshot

The appender is the one elected node that writes to the log. Each other node writes its commands to
its key under offers/, where the appender picks them up.
"""

from __future__ import annotations

from typing import TypeVar

import msgspec

from blixard.consensus.etcd.messages import Item
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")


class Layout:
    """The keys under one prefix."""

    def __init__(self, prefix: str) -> None:
        root = prefix.rstrip("/").encode() + b"/"
        self.cluster = root + b"cluster"
        self.head = root + b"head"
        self.log = root + b"log/"
        self.live = root + b"live/"
        self.appender = self.live + b"appender"
        self.nodes = self.live + b"nodes/"
        self.offers = root + b"offers/"
        self.snapshot = root + b"snapshot"
        self.pieces = root + b"snapshot/"

    def entries_key(self, last: int) -> bytes:
        """Return the key of the batch that ends with entry `last`. The keys sort by index."""
        return self.log + b"%020d" % last

    def last_index(self, key: bytes) -> int:
        """Return the index encoded in a key from `entries_key`."""
        return int(key.removeprefix(self.log))

    def node_key(self, name: str) -> bytes:
        """Return the key that registers a running node."""
        return self.nodes + name.encode()

    def offer_key(self, name: str) -> bytes:
        """Return the key through which a node passes its commands to the appender."""
        return self.offers + name.encode()

    def piece_key(self, snapshot: str, number: int) -> bytes:
        """Return the key of one piece of a snapshot."""
        return b"%s%s/%08d" % (self.pieces, snapshot.encode(), number)


class CommandBatch(msgspec.Struct, frozen=True, array_like=True):
    """A batch of commands from one node that are appended to the log together.

    `origin` identifies one run of the node's daemon, and `number` counts the batches of that run. A
    `CommandBatch` without payloads is a marker: it says that the batch with this number has been
    appended.
    """

    origin: str
    number: int
    payloads: tuple[bytes, ...] = ()


class Registration(msgspec.Struct, frozen=True):
    """Identifies the process registered under a node name: its node ID, host and PID."""

    number: int
    host: str
    pid: int


class SnapshotPointer(msgspec.Struct, frozen=True):
    """Identifies the current snapshot, which holds the state after the entry `index`."""

    id: str
    index: int
    pieces: int
    sha256: str


def pack(record: CommandBatch | tuple[CommandBatch, ...]) -> bytes:
    """Encode one or more batches as an etcd value."""
    return msgspec.msgpack.encode(record)


def unpack(item: Item, kind: type[T]) -> T:
    """Decode a value written by `pack`.

    :raises BlixardError: INTERNAL if the value is malformed.
    """
    try:
        return msgspec.msgpack.decode(item.value, type=kind)
    except msgspec.MsgspecError as error:
        raise _decode_error(item, error) from error


def encode_json(record: Registration | SnapshotPointer | int | str) -> bytes:
    """Encode a value as JSON, so that operators can read it with etcdctl."""
    return msgspec.json.encode(record)


def decode_json(item: Item, kind: type[T]) -> T:
    """Decode a value written by `encode_json`.

    :raises BlixardError: INTERNAL if the value is malformed.
    """
    try:
        return msgspec.json.decode(item.value, type=kind)
    except msgspec.MsgspecError as error:
        raise _decode_error(item, error) from error


def _decode_error(item: Item, error: Exception) -> BlixardError:
    return BlixardError(
        Code.INTERNAL,
        f"cannot decode the etcd key {item.key.decode(errors='replace')} ({error}): it may have "
        "been written by another program or a newer version",
    )
