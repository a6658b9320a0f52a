"""How a copy of an image comes to a node and goes, step by step. Pure.

Each is a generator that yields what is to be done next and is sent what came of it. So the very
steps that a node takes are also tried in every order against those of others (tests/reconcile).

What keeps a copy that is needed: a node says that it has one only while it holds the file, and
gives one up only while nobody else can hold it, from before the cluster is asked until the file is
gone.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, TypeAlias

from blixard.images.manifest import Kind, digest_at_level
from blixard.images.ports import FetchOrder
from blixard.model import command as c
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Priority
from blixard.reconcile.images import (
    in_one_region,
    order_of_fetching,
    others_fetching,
)
from blixard.state.cluster import ClusterState
from blixard.state.image_sources import sources
from blixard.state.replicas import names_of, why_kept
from blixard.state.witnesses import is_confirmed


class Look(Value, frozen=True):
    """Answered with the state as this node has it."""


class Hold(Value, frozen=True):
    """Keep the file from going, from now to the end.

    Answered with its manifest's digest, '' where it has none; None: there is no whole one here.
    """

    sha256: str


class Claim(Value, frozen=True):
    """Have the file alone, from now to the end. Answered False where somebody holds it."""

    sha256: str


class Fetch(Value, frozen=True):
    """Bring the file here from other nodes. Answered None."""

    order: FetchOrder


class Ask(Value, frozen=True):
    """Ask nodes whether their copy is whole. Answered with the names of those that say so."""

    sha256: str
    nodes: tuple[str, ...]


class Propose(Value, frozen=True):
    """Answered with the outcome."""

    body: c.Body


class Remove(Value, frozen=True):
    """Remove the file, which is claimed. Answered None."""

    sha256: str


Step: TypeAlias = Look | Hold | Claim | Fetch | Ask | Propose | Remove
Steps: TypeAlias = Generator[Step, Any, None]


def keep(node: str, sha256: str, priority: Priority = Priority.BOOT) -> Generator[Step, Any, str]:
    """Have a copy here, held to the end; the digest of its manifest.

    Also for one that has just been imported: it may have gone in the same moment, since others have
    the same.

    :raises BlixardError: why there can be none.
    """
    while (manifest := (yield Hold(sha256))) is None:
        state: ClusterState = yield Look()
        yield Fetch(fetch_order(state, node, sha256, priority))
    return str(manifest)


def take_in(node: str, sha256: str, priority: Priority) -> Steps:
    """As `keep`, and have the cluster know of it."""
    manifest = yield from keep(node, sha256, priority)
    yield from _tell(node, sha256, manifest)


def tell(node: str, sha256: str) -> Steps:
    """Have the cluster know of a copy, unless it has gone since it was seen."""
    if (manifest := (yield Hold(sha256))) is not None:
        yield from _tell(node, sha256, str(manifest))


def _tell(node: str, sha256: str, manifest: str) -> Steps:
    """Have the cluster know of a copy that is held."""
    state: ClusterState = yield Look()
    if node not in sources(names_of(state, sha256)):
        manifest = digest_at_level(manifest, state.level)
        _accepted((yield Propose(c.HoldImage(sha256=sha256, node=node, manifest=manifest))))


def give_up(node: str, sha256: str) -> Steps:
    """Remove this node's copy, if the cluster can do without it.

    :raises BlixardError: FAILED_PRECONDITION with why it stays.
    """
    if not (yield Claim(sha256)):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"image {sha256} is in use on {node}: a disk is being made on it, or it is being "
            "imported, fetched or exported",
        )
    state: ClusterState = yield Look()
    others = sources(names_of(state, sha256)) - {node}
    if reason := why_kept(state, sha256, node, others):  # before anybody is asked in vain
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="node")
    confirmed = yield Ask(sha256, tuple(sorted(others)))
    body = c.DropReplica(sha256=sha256, node=node, confirmed=tuple(sorted(confirmed)))
    _accepted((yield Propose(body)))
    yield Remove(sha256)


def fetch_order(state: ClusterState, node: str, sha256: str, priority: Priority) -> FetchOrder:
    """What the mover is told to bring an image here.

    :raises BlixardError: NOT_FOUND, FAILED_PRECONDITION where no other node has it whole.
    """
    records = names_of(state, sha256)
    if not records:
        raise BlixardError(Code.NOT_FOUND, f"there is no image with sha256 {sha256}")
    holders = order_of_fetching(state, records, node)
    image = min(records, key=lambda one: one.key)
    if not holders:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"no other node has a whole copy of image {image.key}: import the same file again as "
            f"{image.key} (its sha256 is {sha256})",
        )
    others = others_fetching(state, records, node)
    # Names of one content may have a manifest of each kind. Old holders have the old one.
    manifest = min(
        (str(one.manifest) for one in records if one.manifest),
        key=lambda one: (not is_confirmed(records, one), Kind.of(one) is not Kind.SHA256, one),
        default="",
    )
    return FetchOrder(
        sha256=sha256,
        size_bytes=image.size_bytes,
        holders=tuple(holders),
        manifest_digest=manifest,
        is_confirmed=is_confirmed(records, manifest),
        others=tuple(others),
        near=tuple(one for one in (*holders, *others) if in_one_region(state, node, one)),
        priority=priority,
    )


def _accepted(outcome: Any) -> None:
    if outcome.code is not None:
        raise BlixardError(outcome.code, outcome.message, field=outcome.field)
