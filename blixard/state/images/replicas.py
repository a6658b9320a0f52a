"""Rules for image replicas: where they should be, where they are, and when they may be dropped.

An image's content is its file, identified by the SHA-256. Several image records can name the same
content. A replica is one node's copy of the content. The last complete replica is never dropped
while any record names the content. A node also keeps an image replica while the image is needed by
a VM that is on that node or may fail over to it.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.image import Placing
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmRecord
from blixard.model.tenant import SHARED
from blixard.state.cluster import ClusterState
from blixard.state.images.former_images import kept_images
from blixard.state.images.witnesses import with_witness
from blixard.state.outcome import Refused
from blixard.state.pools.failover import vms_covered_by
from blixard.state.replay_levels import LOST_DISKS_LEVEL

RuleResult = tuple[ClusterState, str]

SHARED_BASE_REPLICAS = 2


def matching_selector(selectors: Iterable[str], node: NodeRecord) -> str:
    """Return the first selector in `selectors` that matches the node (see `Placing`), or ''."""
    for selector in selectors:
        key, is_label, value = selector.partition("=")
        if selector == "*" or (
            node.labels.get(key) == value if is_label else selector == node.name
        ):
            return selector
    return ""


def records_with_sha256(state: ClusterState, sha256: str) -> list[ImageRecord]:
    """Return all image records with that SHA-256."""
    return [image for image in state.images.values() if image.sha256 == sha256]


def desired_replica_count(state: ClusterState, records: Iterable[ImageRecord]) -> int:
    """Return the desired number of replicas for the content that the records name."""
    return max(
        (image.placed.replicas or state.image_rules.replicas for image in records), default=0
    )


def shared_disk_bases(state: ClusterState) -> set[str]:
    """Return the base images of the root disks in shared pools, which must outlive any one host."""
    if not any(pool.spec.shared for pool in state.pools.values()):
        return set()
    vms = chain(state.vms.values(), state.retained_vms())
    return {vm.image_sha256 for vm in vms if vm.image and vm.location.is_shared}


def image_users_on(state: ClusterState, node: str) -> dict[str, VmRecord]:
    """Map the SHA-256 of each image that VMs need on the node to one of those VMs.

    A VM on the node is preferred to a VM that may fail over to the node. `VmRecord.images` defines
    which images a VM needs.
    """
    users: dict[str, VmRecord] = {}
    vms = sorted(
        (state.vms[uuid] for uuid in state.vms_by_node.get(node, ())), key=lambda vm: vm.name
    )
    vms += sorted(
        (state.vms[uuid] for uuid in state.replicas_by_node.get(node, ())), key=lambda vm: vm.name
    )
    vms += vms_covered_by(state, node)
    vms += _retained_on(state, node)
    for vm in vms:
        for _, sha256 in vm.images:
            users.setdefault(sha256, vm)
    return _former_users_on(state, node) | users


def is_used_on(state: ClusterState, node: str, sha256: str) -> bool:
    """Return whether a VM on the node, or a VM that may fail over to it, needs the image."""
    covered = (vm.uuid for vm in vms_covered_by(state, node))
    uuids = chain(state.vms_by_node.get(node, ()), state.replicas_by_node.get(node, ()), covered)
    vms = chain((state.vms[uuid] for uuid in uuids), _retained_on(state, node))
    is_current = any(needed == sha256 for vm in vms for _, needed in vm.images)
    return is_current or sha256 in _former_users_on(state, node)


def _former_users_on(state: ClusterState, node: str) -> dict[str, VmRecord]:
    """Map the SHA-256 of each image that an old disk on the node keeps to that disk's VM."""
    kept = kept_images(state)
    users = sorted((sha256, disk.vm) for disk, _, sha256 in kept if disk.node == node)
    return {sha256: state.vms[uuid] for sha256, uuid in users}


def _retained_on(state: ClusterState, node: str) -> list[VmRecord]:
    return [vm for vm in state.retained_vms() if vm.node == node]


def set_placement(state: ClusterState, command: c.Command, body: c.PlaceImage) -> RuleResult:
    """Change an image's placement, unless the placement changed since the proposer's decision."""
    key = f"{body.name}:{body.version}"
    image = state.images.get(key)
    if image is None:
        raise Refused(Code.NOT_FOUND, f"there is no image {key}", field="name")
    if image.placed != body.before:
        raise Refused(Code.CONFLICT, f"the placement of image {key} was changed concurrently")
    image = replace(image, placing=UNSET if body.after == Placing() else body.after)
    return replace(state, images=state.images.insert(key, image)), key


def add_replica(state: ClusterState, command: c.Command, body: c.HoldImage) -> RuleResult:
    """Add a node's complete replica to every image record that has this content.

    Any request to prefetch the image to that node is now fulfilled, so the request is removed.
    """
    images = state.images
    for old in _require_records(state, body.sha256):
        prefetch = tuple(
            replica_node for replica_node in old.placed.prefetch if replica_node != body.node
        )
        placing = replace(old.placed, prefetch=prefetch)
        updated = replace(
            without_replica(old, body.node),
            holders=tuple(sorted({*old.holders, body.node})),
            manifest=(body.manifest or UNSET) if old.manifest is UNSET else old.manifest,
            placing=UNSET if placing == Placing() else placing,
        )
        images = images.insert(old.key, with_witness(updated, command, body.manifest))
    return replace(state, images=images), body.sha256


def drop(state: ClusterState, command: c.Command, body: c.DropReplica) -> RuleResult:
    """Drop a node's replica unless it is needed. Succeeds if the node has no replica."""
    records = records_with_sha256(state, body.sha256)
    if all(body.node not in image.holders for image in records):
        return state, body.sha256
    if reason := drop_blocker(state, body.sha256, body.node, body.confirmed):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="node")
    images = state.images
    for image in records:
        images = images.insert(image.key, without_replica(image, body.node))
    return replace(state, images=images), body.sha256


def drop_blocker(state: ClusterState, sha256: str, node: str, confirmed: Iterable[str]) -> str:
    """Return why a node may not remove its replica of the content, or '' if it may.

    :param confirmed: the nodes that have just confirmed that their replica is complete.
    """
    records = records_with_sha256(state, sha256)
    if not records:
        return ""
    name = min(image.key for image in records)
    if (vm := image_users_on(state, node).get(sha256)) is not None:
        # Another tenant's VM can use the same content. Do not name that VM, because permission to
        # change the image does not include seeing the VM.
        visible = any(image.owner in {vm.owner, SHARED} for image in records)
        user = f"VM {vm.name}" if visible else "another tenant's VM"
        user = f"{user} (deleted)" if vm.uuid in state.deleted_vms else user
        user = user if vm.node == node else f"the disk replica of {user}"
        return f"{user} on {node} needs image {name}"
    node_record = state.nodes.get(node)
    for image in records:
        if node_record is not None and (
            selector := matching_selector(image.placed.pins, node_record)
        ):
            return f"image {image.key} is pinned on {selector}: unpin it first"
    other_replicas = {replica_node for image in records for replica_node in image.sources} & {
        *confirmed
    } - {node}
    # A replica that other nodes cannot fetch does not count.
    other_replicas = {
        replica_node
        for replica_node in other_replicas
        if replica_node not in state.nodes or state.nodes[replica_node].shares_images
    }
    wanted = max(1, desired_replica_count(state, records))
    is_scarce = len(other_replicas) < SHARED_BASE_REPLICAS and state.level >= LOST_DISKS_LEVEL
    if is_scarce and sha256 in shared_disk_bases(state):
        wanted = max(wanted, SHARED_BASE_REPLICAS)
    if len(other_replicas) < wanted:
        others = ", ".join(sorted(other_replicas)) or "none"
        return (
            f"image {name} needs {wanted} complete replicas besides the one on {node}; reachable "
            f"nodes that share a replica: {others}"
        )
    return ""


def set_rules(state: ClusterState, command: c.Command, body: c.SetImageRules) -> RuleResult:
    """Replace the cluster's rules for image replicas."""
    if body.before is not UNSET and body.before != state.image_rules:
        raise Refused(Code.CONFLICT, "the image rules were changed concurrently")
    return replace(state, image_rules=body.rules), "images"


def _require_records(state: ClusterState, sha256: str) -> list[ImageRecord]:
    records = records_with_sha256(state, sha256)
    if not records:
        raise Refused(Code.NOT_FOUND, f"there is no image with sha256 {sha256}", field="sha256")
    return records


def without_replica(image: ImageRecord, node: str) -> ImageRecord:
    """Return the record without the node's replica and without its damage mark."""
    return replace(
        image,
        holders=tuple(replica_node for replica_node in image.holders if replica_node != node),
        damaged=tuple(replica_node for replica_node in image.damaged_on if replica_node != node)
        or UNSET,
    )
