"""The rules for copies of images: where they are to be, who has one, and when one may go.

A copy is a node's copy of a content, whatever names that has. The last whole one never goes while
the content has a name, nor one that something on its node needs.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.image import Placing
from blixard.model.record import ImageRecord, NodeRecord, VmRecord
from blixard.model.tenant import SHARED
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.witnesses import witnessed

Step = tuple[ClusterState, str]


def selects(where: Iterable[str], node: NodeRecord) -> str:
    """The first of `where` that means the node, as `Placing` has them; '' for none."""
    for one in where:
        key, is_label, value = one.partition("=")
        if one == "*" or (node.labels.get(key) == value if is_label else one == node.name):
            return one
    return ""


def names_of(state: ClusterState, sha256: str) -> list[ImageRecord]:
    """The records of a content."""
    return [image for image in state.images.values() if image.sha256 == sha256]


def wanted_replicas(state: ClusterState, records: Iterable[ImageRecord]) -> int:
    """How many copies a content of these names is to have."""
    return max((one.placed.replicas or state.image_rules.replicas for one in records), default=0)


def users_on(state: ClusterState, node: str) -> dict[str, VmRecord]:
    """The first VM of a node that each content is needed for, see VmRecord.images; else the first
    of which it keeps a standby copy.
    """
    found: dict[str, VmRecord] = {}
    vms = sorted(
        (state.vms[uuid] for uuid in state.residents.get(node, ())), key=lambda vm: vm.name
    )
    vms += sorted(
        (state.vms[uuid] for uuid in state.holdings.get(node, ())), key=lambda vm: vm.name
    )
    for vm in vms:
        for _, sha256 in vm.images:
            found.setdefault(sha256, vm)
    return found


def is_used_on(state: ClusterState, node: str, sha256: str) -> bool:
    """Whether `users_on` has the content. Ends at the first VM that needs it."""
    uuids = chain(state.residents.get(node, ()), state.holdings.get(node, ()))
    return any(one == sha256 for uuid in uuids for _, one in state.vms[uuid].images)


def place(state: ClusterState, command: c.Command, body: c.PlaceImage) -> Step:
    """Say anew where an image is to be, if that is still as it was when it was decided."""
    key = f"{body.name}:{body.version}"
    image = state.images.get(key)
    if image is None:
        raise Refused(Code.NOT_FOUND, f"there is no image {key}", field="name")
    if image.placed != body.before:
        raise Refused(Code.CONFLICT, f"where image {key} is to be has changed meanwhile")
    image = replace(image, placing=UNSET if body.after == Placing() else body.after)
    return replace(state, images=state.images.insert(key, image)), key


def hold(state: ClusterState, command: c.Command, body: c.HoldImage) -> Step:
    """A node has a whole copy: under every name of the content, and an order for it is done."""
    images = state.images
    for old in _known(state, body.sha256):
        left = tuple(one for one in old.placed.prefetch if one != body.node)
        placing = replace(old.placed, prefetch=left)
        held = replace(
            without_copy(old, body.node),
            holders=tuple(sorted({*old.holders, body.node})),
            manifest=(body.manifest or UNSET) if old.manifest is UNSET else old.manifest,
            placing=UNSET if placing == Placing() else placing,
        )
        images = images.insert(old.key, witnessed(held, command, body.manifest))
    return replace(state, images=images), body.sha256


def drop(state: ClusterState, command: c.Command, body: c.DropReplica) -> Step:
    """A node is no holder any more, unless its copy is needed; who is none already may go on."""
    records = names_of(state, body.sha256)
    if all(body.node not in image.holders for image in records):
        return state, body.sha256
    if reason := why_kept(state, body.sha256, body.node, body.confirmed):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="node")
    images = state.images
    for image in records:
        images = images.insert(image.key, without_copy(image, body.node))
    return replace(state, images=images), body.sha256


def why_kept(state: ClusterState, sha256: str, node: str, confirmed: Iterable[str]) -> str:
    """Why a node may not remove its copy of a content, or ''.

    :param confirmed: the nodes that have just said that theirs is whole.
    """
    records = names_of(state, sha256)
    if not records:
        return ""
    name = min(image.key for image in records)
    if (vm := users_on(state, node).get(sha256)) is not None:
        # Who may change the image need not know of other tenants' VMs on the same content.
        told = any(image.owner in {vm.owner, SHARED} for image in records)
        which = f"VM {vm.name}" if told else "another tenant's VM"
        which = which if vm.node == node else f"the copy of {which}"
        return f"{which} on {node} needs image {name}"
    here = state.nodes.get(node)
    for image in records:
        if here is not None and (by := selects(image.placed.pins, here)):
            return f"image {image.key} is pinned on {by}: unpin it first"
    left = {one for image in records for one in image.sources} & {*confirmed} - {node}
    # What no other node can fetch from there is of use there alone.
    left = {one for one in left if one not in state.nodes or state.nodes[one].shares_images}
    wanted = max(1, wanted_replicas(state, records))
    if len(left) < wanted:
        others = ", ".join(sorted(left)) or "none"
        return (
            f"image {name} has to have {wanted} whole copies without the one on {node}; nodes that "
            f"share one and answer: {others}"
        )
    return ""


def set_rules(state: ClusterState, command: c.Command, body: c.SetImageRules) -> Step:
    """Say anew how copies are kept."""
    return replace(state, image_rules=body.rules), "images"


def _known(state: ClusterState, sha256: str) -> list[ImageRecord]:
    records = names_of(state, sha256)
    if not records:
        raise Refused(Code.NOT_FOUND, f"there is no image with sha256 {sha256}", field="sha256")
    return records


def without_copy(image: ImageRecord, node: str) -> ImageRecord:
    """The record when a node has no copy any more, nor a damaged one."""
    return replace(
        image,
        holders=tuple(one for one in image.holders if one != node),
        damaged=tuple(one for one in image.damaged_on if one != node) or UNSET,
    )
