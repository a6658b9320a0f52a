"""Builds etcd requests and converts etcd responses to plain values.

The message classes come from ``descriptors.binpb``, built by scripts/compile-schema. The
descriptors are a local copy of part of etcd's protobuf schema. A copy suffices because etcd's API
is stable and this engine needs only about a dozen messages.
"""

from __future__ import annotations

from collections.abc import Iterable
from importlib import resources
from typing import Any, NamedTuple

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

_PACKAGE = "blixard.etcd"


def _read_pool() -> descriptor_pool.DescriptorPool:
    data = resources.files("blixard.consensus.etcd").joinpath("descriptors.binpb").read_bytes()
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(data).file:
        pool.Add(file)
    return pool


_POOL = _read_pool()


def _message_class(name: str) -> Any:
    return message_factory.GetMessageClass(_POOL.FindMessageTypeByName(f"{_PACKAGE}.{name}"))


RangeRequest = _message_class("RangeRequest")
TxnRequest = _message_class("TxnRequest")
WatchRequest = _message_class("WatchRequest")
LeaseGrantRequest = _message_class("LeaseGrantRequest")
LeaseRevokeRequest = _message_class("LeaseRevokeRequest")
LeaseKeepAliveRequest = _message_class("LeaseKeepAliveRequest")
AuthenticateRequest = _message_class("AuthenticateRequest")

REPLIES = {
    "KV/Range": _message_class("RangeResponse"),
    "KV/Txn": _message_class("TxnResponse"),
    "Watch/Watch": _message_class("WatchResponse"),
    "Lease/LeaseGrant": _message_class("LeaseGrantResponse"),
    "Lease/LeaseRevoke": _message_class("LeaseRevokeResponse"),
    "Lease/LeaseKeepAlive": _message_class("LeaseKeepAliveResponse"),
    "Auth/Authenticate": _message_class("AuthenticateResponse"),
}
"""The response class of each method, keyed by ``Service/Method``."""

_RequestOp, _Compare = _message_class("RequestOp"), _message_class("Compare")


class Item(NamedTuple):
    """A key and its value. `revision` is the mod revision and `created` the create revision."""

    key: bytes
    value: bytes
    revision: int
    created: int
    lease: int


class RangeResult(NamedTuple):
    """The result of a read at the store revision `revision`."""

    items: tuple[Item, ...]
    revision: int
    more: bool = False


class TxnResult(NamedTuple):
    """The result of a transaction: whether its conditions held, and the results of its reads."""

    succeeded: bool
    revision: int
    reads: tuple[RangeResult, ...]


def prefix_end(prefix: bytes) -> bytes:
    """Return the range end for all keys starting with `prefix`, which must not end in 0xff."""
    return prefix[:-1] + bytes((prefix[-1] + 1,))


def get(key: bytes, end: bytes = b"") -> Any:
    """Return an operation that reads a key, or the range [key, end)."""
    return _RequestOp(request_range=RangeRequest(key=key, range_end=end))


def put(key: bytes, value: bytes, *, lease: int = 0) -> Any:
    """Return an operation that writes a key, optionally attached to a lease."""
    return _RequestOp(request_put={"key": key, "value": value, "lease": lease})


def delete(key: bytes, end: bytes) -> Any:
    """Return an operation that deletes the range [key, end)."""
    return _RequestOp(request_delete_range={"key": key, "range_end": end})


def modified_at(key: bytes, revision: int) -> Any:
    """Return the condition that a key was last modified at `revision` (0: the key is absent)."""
    return _Compare(target="MOD", key=key, mod_revision=revision)


def created_at(key: bytes, created: int) -> Any:
    """Return the condition that a key was created at revision `created`."""
    return _Compare(target="CREATE", key=key, create_revision=created)


def transaction(
    conditions: Iterable[Any], then: Iterable[Any], otherwise: Iterable[Any] = ()
) -> Any:
    """Return a transaction that runs `then` if all conditions hold, and `otherwise` if not."""
    return TxnRequest(compare=conditions, success=then, failure=otherwise)


def to_item(kv: Any) -> Item:
    """Convert a KeyValue to an `Item`."""
    return Item(kv.key, kv.value, kv.mod_revision, kv.create_revision, kv.lease)


def to_range_result(reply: Any, revision: int = 0) -> RangeResult:
    """Convert a RangeResponse to a `RangeResult`."""
    items = tuple(to_item(kv) for kv in reply.kvs)
    return RangeResult(items, revision or reply.header.revision, reply.more)


def to_txn_result(reply: Any) -> TxnResult:
    """Convert a TxnResponse to a `TxnResult`."""
    revision: int = reply.header.revision
    reads = [op.response_range for op in reply.responses if op.WhichOneof("response")]
    return TxnResult(
        reply.succeeded, revision, tuple(to_range_result(read, revision) for read in reads)
    )
