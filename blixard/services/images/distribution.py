"""Controls the distribution of images: prefetching, pinning, replica counts and cluster rules.

A prefetch asks nodes to fetch an image in advance, and a pin makes nodes keep an image. Both choose
nodes with selectors: a node name, a label as KEY=VALUE, or `*` for all nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Placing
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.revisions import content_revision
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import matching_selector
from blixard.state.images.sources import source_nodes_of_record


async def prefetch_vm_image(ctx: CallContext, request: r.PrefetchVmImageRequest) -> r.ImageReply:
    """Request or cancel a prefetch. Nodes that already have a replica are skipped."""

    def change(state: ClusterState, image: ImageRecord) -> Placing:
        old = image.placed
        if request.cancel:
            selectors = _check_selectors(state, request.on)
            remaining = set(old.prefetch) - set(selectors) if selectors else set[str]()
            return replace(old, prefetch=tuple(sorted(remaining)))
        selectors = _check_can_fetch(state, image, request.on)
        return replace(old, prefetch=prefetch_selectors(state, image, (*old.prefetch, *selectors)))

    return await _change_placement(ctx, request.name, request.version, change)


async def pin_vm_image(ctx: CallContext, request: r.PinVmImageRequest) -> r.ImageReply:
    """Pin an image to nodes, or remove pins."""

    def change(state: ClusterState, image: ImageRecord) -> Placing:
        old, selectors = image.placed, set(request.on)
        if request.unpin:
            return replace(old, pins=tuple(sorted(set(old.pins) - selectors)) if selectors else ())
        return replace(
            old, pins=tuple(sorted({*old.pins, *_check_can_fetch(state, image, request.on)}))
        )

    return await _change_placement(ctx, request.name, request.version, change)


async def replicate_vm_image(ctx: CallContext, request: r.ReplicateVmImageRequest) -> r.ImageReply:
    """Set the minimum number of replicas of an image."""

    def change(state: ClusterState, image: ImageRecord) -> Placing:
        return replace(image.placed, replicas=check_replica_count(state, request.replicas))

    return await _change_placement(ctx, request.name, request.version, change)


async def get_image_rules(ctx: CallContext, request: r.GetImageRulesRequest) -> r.ImageRulesReply:
    """Return the cluster's default rules for images."""
    return _rules_reply(ctx.node_ctx.state, changed=False)


async def set_image_rules(ctx: CallContext, request: r.SetImageRulesRequest) -> r.ImageRulesReply:
    """Change the image rules named in the update mask."""
    given = {name: getattr(request.rules, name) for name in request.update_mask}

    def decide(state: ClusterState) -> Decision:
        rules = replace(state.image_rules, **given)
        check_replica_count(state, rules.replicas, "rules.replicas")
        same = rules == state.image_rules
        before = state.image_rules if request.expect_revision else UNSET
        return Decision(body=None if same else c.SetImageRules(rules=rules, before=before))

    outcome = await ctx.commit(decide)
    return _rules_reply(ctx.node_ctx.state, changed=outcome is not None)


def _rules_reply(state: ClusterState, *, changed: bool) -> r.ImageRulesReply:
    rules = state.image_rules
    return r.ImageRulesReply(rules=rules, changed=changed, revision=content_revision(rules))


def merge_placement(
    state: ClusterState, image: ImageRecord, given: Placing | None, mask: Iterable[str]
) -> Placing:
    """Return an image's placement with the fields named in `mask` taken from `given`.

    :raises BlixardError: if the placement cannot be satisfied.
    """
    wanted = given or Placing()
    values = {name: getattr(wanted, name) for name in mask}
    if "pins" in values:
        values["pins"] = tuple(
            sorted({*_check_can_fetch(state, image, wanted.pins, "placing.pins")})
        )
    if "prefetch" in values:
        selectors = _check_can_fetch(state, image, wanted.prefetch, "placing.prefetch")
        values["prefetch"] = prefetch_selectors(state, image, selectors)
    if "replicas" in values:
        check_replica_count(state, wanted.replicas, "placing.replicas")
    return replace(image.placed, **values)


def prefetch_selectors(
    state: ClusterState, image: ImageRecord, node_selectors: Iterable[str]
) -> tuple[str, ...]:
    """Return the prefetch selectors, without the nodes that already have the image."""
    return tuple(sorted({*node_selectors} - source_nodes_of_record(state, image)))


def check_replica_count(state: ClusterState, replicas: int, field: str = "replicas") -> int:
    """Return `replicas` unchanged.

    :raises BlixardError: if the cluster has too few nodes.
    """
    if replicas > len(state.nodes):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{replicas} replicas require {replicas} nodes, but the cluster has {len(state.nodes)}",
            field=field,
        )
    return replicas


async def _change_placement(
    ctx: CallContext,
    name: str,
    version: str,
    change: Callable[[ClusterState, ImageRecord], Placing],
) -> r.ImageReply:
    key = f"{name}:{version}"

    def decide(state: ClusterState) -> Decision:
        image = require_image(state, name, version)
        after = change(state, image)
        if after == image.placed:
            return Decision(body=None)
        body = c.PlaceImage(name=name, version=version, before=image.placed, after=after)
        return Decision(body=body)

    outcome = await ctx.commit(decide)
    record = ctx.node_ctx.state.images.get(key)
    view = None if record is None else views.image(record, ctx.node_ctx.state)
    return r.ImageReply(image=view, changed=outcome is not None)


def require_image(state: ClusterState, name: str, version: str) -> ImageRecord:
    """Return an image by name and version.

    :raises BlixardError: NOT_FOUND.
    """
    image = state.images.get(f"{name}:{version}")
    if image is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no image {name}:{version}", field="name")
    return image


def _check_selectors(
    state: ClusterState, selectors: tuple[str, ...], field: str = "on"
) -> tuple[str, ...]:
    """Return the selectors after checking that each named node exists.

    A label selector is accepted even if no node has the label yet.
    """
    for selector in selectors:
        is_valid = (
            "=" in selector
            or selector == "*"
            or any(matching_selector((selector,), node) for node in state.nodes.values())
        )
        if not is_valid:
            names = ", ".join(sorted(state.nodes))
            raise BlixardError(
                Code.NOT_FOUND,
                f"there is no node {selector} (nodes: {names}); to select by label, use KEY=VALUE",
                field=field,
            )
    return selectors


def _check_can_fetch(
    state: ClusterState, image: ImageRecord, selectors: tuple[str, ...], field: str = "on"
) -> tuple[str, ...]:
    """Like `_check_selectors`, but also reject a named node that cannot fetch the image."""
    source_nodes = source_nodes_of_record(state, image)
    for selector in _check_selectors(state, selectors, field):
        if (
            selector in state.nodes
            and selector not in source_nodes
            and not state.nodes[selector].shares_images
        ):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"node {selector} cannot fetch images: p2p.enable_image_sharing is false on that "
                "node",
                field=field,
            )
    return selectors
