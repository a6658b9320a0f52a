"""Builds etcd requests and converts etcd responses to plain values.

The message classes come from ``descriptors.binpb``, built by scripts/compile-schema. A local copy
suffices because etcd's API is stable and this engine needs only about a dozen messages.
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


def _message(name: str) -> Any:
    return message_factory.GetMessageClass(_POOL.FindMessageTypeByName(f"{_PACKAGE}.{name}"))


RangeRequest = _message("RangeRequest")
TxnRequest = _message("TxnRequest")
WatchRequest = _message("WatchRequest")
LeaseGrantRequest = _message("LeaseGrantRequest")
LeaseRevokeRequest = _message("LeaseRevokeRequest")
LeaseKeepAliveRequest = _message("LeaseKeepAliveRequest")
AuthenticateRequest = _message("AuthenticateRequest")

REPLIES = {
    "KV/Range": _message("RangeResponse"),
    "KV/Txn": _message("TxnResponse"),
    "Watch/Watch": _message("WatchResponse"),
    "Lease/LeaseGrant": _message("LeaseGrantResponse"),
    "Lease/LeaseRevoke": _message("LeaseRevokeResponse"),
    "Lease/LeaseKeepAlive": _message("LeaseKeepAliveResponse"),
    "Auth/Authenticate": _message("AuthenticateResponse"),
}
"""The response class of each method, keyed by ``Service/Method``."""

_RequestOp, _Compare = _message("RequestOp"), _message("Compare")


class Item(NamedTuple):
    """A key and its value. `revision` is the mod revision and `created` the create revision."""

    key: bytes
    value: bytes
    revision: int
    created: int
    lease: int


class Found(NamedTuple):
    """The result of a read at the store revision `revision`."""

    items: tuple[Item, ...]
    revision: int
    more: bool = False


class Outcome(NamedTuple):
    """The result of a transaction: whether its conditions held, and the results of its reads."""

    held: bool
    revision: int
    reads: tuple[Found, ...]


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


def unchanged(key: bytes, revision: int) -> Any:
    """Return the condition that a key was last modified at `revision` (0: the key is absent)."""
    return _Compare(target="MOD", key=key, mod_revision=revision)


def still(key: bytes, created: int) -> Any:
    """Return the condition that a key was created at revision `created`."""
    return _Compare(target="CREATE", key=key, create_revision=created)


def transaction(
    conditions: Iterable[Any], then: Iterable[Any], otherwise: Iterable[Any] = ()
) -> Any:
    """Return a transaction that runs `then` if all conditions hold, and `otherwise` if not."""
    return TxnRequest(compare=conditions, success=then, failure=otherwise)


def item(kv: Any) -> Item:
    """Convert a KeyValue to an `Item`."""
    return Item(kv.key, kv.value, kv.mod_revision, kv.create_revision, kv.lease)


def found(reply: Any, revision: int = 0) -> Found:
    """Convert a RangeResponse to a `Found`."""
    items = tuple(item(kv) for kv in reply.kvs)
    return Found(items, revision or reply.header.revision, reply.more)


def outcome(reply: Any) -> Outcome:
    """Convert a TxnResponse to an `Outcome`."""
    revision: int = reply.header.revision
    reads = [op.response_range for op in reply.responses if op.WhichOneof("response")]
    return Outcome(reply.succeeded, revision, tuple(found(read, revision) for read in reads))
