"""The protocols for adding and removing an image replica on a node, as sequences of steps. Pure.

Each protocol is a generator that yields the next step and is sent the step's result. The tests
(tests/reconcile) can therefore run the real steps of several nodes in every interleaving.

Two rules protect a needed replica. A node reports a replica only while a `Hold` protects the file
from removal. A node drops a replica only under an exclusive `Claim`, which lasts from before the
proposal until the file is removed.

An image's manifest lists the hashes of its chunks, so that a transfer can verify each chunk.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, TypeAlias

from blixard.images.formats.manifest import HashKind
from blixard.images.ports import FetchOrder
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.transfer import Priority
from blixard.reconcile.images.plan import (
    is_same_region,
    other_fetching_nodes,
    sources_by_distance,
)
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import drop_blocker, records_with_sha256
from blixard.state.images.sources import source_nodes
from blixard.state.images.witnesses import is_confirmed


class ReadState(Value, frozen=True):
    """Read the state. The result is this node's current state."""


class Hold(Value, frozen=True):
    """Protect the file from removal until the protocol ends.

    The result is the manifest's digest, '' without a manifest, or None if this node has no complete
    replica.
    """

    sha256: str


class Claim(Value, frozen=True):
    """Take the file exclusively until the protocol ends.

    The result is False if the file cannot be claimed because it is in use.
    """

    sha256: str


class Fetch(Value, frozen=True):
    """Fetch the file from other nodes. The result is None."""

    order: FetchOrder


class ConfirmReplicas(Value, frozen=True):
    """Ask nodes whether their replica is complete. The result lists the nodes that confirm."""

    sha256: str
    nodes: tuple[str, ...]


class Propose(Value, frozen=True):
    """Propose a command. The result is its outcome."""

    body: c.Body


class Remove(Value, frozen=True):
    """Remove the claimed file. The result is None."""

    sha256: str


Step: TypeAlias = ReadState | Hold | Claim | Fetch | ConfirmReplicas | Propose | Remove
Steps: TypeAlias = Generator[Step, Any, None]


def hold_replica(
    node: str, sha256: str, priority: Priority = Priority.BOOT
) -> Generator[Step, Any, str]:
    """Hold a replica on this node, fetching it if necessary, and return its manifest's digest.

    Even a newly imported image may have to be fetched. If other nodes already have the same
    content, the imported file looks like a surplus replica, and this node may evict it before the
    import is recorded.

    :raises BlixardError: if the image cannot be fetched.
    """
    while (manifest := (yield Hold(sha256))) is None:
        state: ClusterState = yield ReadState()
        yield Fetch(build_fetch_request(state, node, sha256, priority))
    return str(manifest)


def add_replica(node: str, sha256: str, priority: Priority) -> Steps:
    """Like `hold_replica`, and also record the replica in the cluster."""
    manifest = yield from hold_replica(node, sha256, priority)
    yield from _record_held_replica(node, sha256, manifest)


def record_replica(node: str, sha256: str) -> Steps:
    """Record this node's replica in the cluster, if the file still exists."""
    if (manifest := (yield Hold(sha256))) is not None:
        yield from _record_held_replica(node, sha256, str(manifest))


def _record_held_replica(node: str, sha256: str, manifest: str) -> Steps:
    """Record a held replica in the cluster."""
    state: ClusterState = yield ReadState()
    if node not in source_nodes(records_with_sha256(state, sha256)):
        _raise_if_refused((yield Propose(c.HoldImage(sha256=sha256, node=node, manifest=manifest))))


def drop_replica(node: str, sha256: str) -> Steps:
    """Remove this node's replica, if the cluster does not need it.

    :raises BlixardError: FAILED_PRECONDITION with the reason why the replica must stay.
    """
    if not (yield Claim(sha256)):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"image {sha256} is in use on {node}: a disk is being created from the image, or the "
            "image is being imported, fetched or exported",
        )
    state: ClusterState = yield ReadState()
    others = source_nodes(records_with_sha256(state, sha256)) - {node}
    # Check the state first, to avoid needless calls to the other nodes.
    if reason := drop_blocker(state, sha256, node, others):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="node")
    confirmed = yield ConfirmReplicas(sha256, tuple(sorted(others)))
    body = c.DropReplica(sha256=sha256, node=node, confirmed=tuple(sorted(confirmed)))
    _raise_if_refused((yield Propose(body)))
    yield Remove(sha256)


def build_fetch_request(
    state: ClusterState, node: str, sha256: str, priority: Priority
) -> FetchOrder:
    """Return the request that makes the transfer process fetch an image to this node.

    :raises BlixardError: NOT_FOUND for an unknown image, and FAILED_PRECONDITION if no other node
        has a complete replica.
    """
    records = records_with_sha256(state, sha256)
    if not records:
        raise BlixardError(Code.NOT_FOUND, f"there is no image with sha256 {sha256}")
    sources = sources_by_distance(state, records, node)
    image = min(records, key=lambda record: record.key)
    if not sources:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"no other node has a complete replica of image {image.key}: import the same file "
            f"again as {image.key} (sha256 {sha256})",
        )
    others = other_fetching_nodes(state, records, node)
    # Records with the same content may have manifests that use different hash functions. Prefer a
    # manifest that several nodes have confirmed. Break a tie in favour of SHA-256, the older hash
    # function, because nodes that fetched their replica earlier have a SHA-256 manifest.
    manifest = min(
        (str(record.manifest) for record in records if record.manifest),
        key=lambda digest: (
            not is_confirmed(records, digest),
            HashKind.from_digest(digest) is not HashKind.SHA256,
            digest,
        ),
        default="",
    )
    return FetchOrder(
        sha256=sha256,
        size_bytes=image.size_bytes,
        holders=tuple(sources),
        manifest_digest=manifest,
        is_confirmed=is_confirmed(records, manifest),
        others=tuple(others),
        near=tuple(peer for peer in (*sources, *others) if is_same_region(state, node, peer)),
        distant=tuple(
            sorted(peer for peer in state.nodes if not is_same_region(state, node, peer))
        ),
        priority=priority,
    )


def _raise_if_refused(outcome: Any) -> None:
    if outcome.code is not None:
        raise BlixardError(outcome.code, outcome.message, field=outcome.field)
