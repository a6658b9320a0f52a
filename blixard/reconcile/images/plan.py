"""Decides which images a node should have, and why. Pure, so all nodes reach the same result.

An image replica is one node's copy of an image. Explicit demand comes first: images that an
operator pinned to the node, images with too few replicas, and prefetch requests. Then come the
images that the node will probably need, predicted from its past launches (starts of a guest from an
image).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice

from blixard.model.base import Value
from blixard.model.replicated.records import (
    LAUNCHES_FORGOTTEN_MS,
    ImageRecord,
    NodeRecord,
    VmRecord,
)
from blixard.model.transfer import Priority
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import (
    SHARED_BASE_REPLICAS,
    desired_replica_count,
    image_users_on,
    is_used_on,
    matching_selector,
    shared_disk_bases,
)
from blixard.state.images.sources import source_nodes
from blixard.state.liveness import unreachable_since
from blixard.state.pools.failover import vms_covered_by
from blixard.state.vm.lost_disks import needs_base_image

ZONE, REGION = "zone", "region"
"""The node labels that identify failure domains."""
TAKEOVER_MS = 300_000
"""How long a replica may be missing before an additional node creates it.

One node is chosen to create each missing replica, but that node may be down.
"""
LAUNCHES_MIN = 2
"""The number of launches that predict a need for an image. A single launch may be a test."""
DAY_MS = 86_400_000


class WantedImage(Value, frozen=True):
    """An image that a node should fetch, with a human-readable `reason`."""

    sha256: str
    size_bytes: int
    priority: Priority
    reason: str


def records_by_sha256(state: ClusterState) -> dict[str, list[ImageRecord]]:
    """Return the image records grouped by SHA-256, sorted by name."""
    grouped: dict[str, list[ImageRecord]] = {}
    for key in sorted(state.images):
        image = state.images[key]
        grouped.setdefault(image.sha256, []).append(image)
    return grouped


def wanted_images(
    state: ClusterState, node: str, missing_ms: Mapping[str, int] | None = None
) -> tuple[WantedImage, ...]:
    """Return the images that a node should fetch, most urgent first.

    :param missing_ms: how long this node has seen each image under-replicated, by SHA-256.
    """
    node_record = state.nodes.get(node)
    if node_record is None or not node_record.shares_images:
        return ()
    predicted, waited = predict_images(state, node), missing_ms or {}
    replicated_vms = (state.vms[uuid] for uuid in sorted(state.replicas_by_node.get(node, ())))
    needed_by_replicas = {sha256: vm for vm in replicated_vms for _, sha256 in vm.images}
    for_failover = {sha256: vm for vm in vms_covered_by(state, node) for _, sha256 in vm.images}
    shared_bases = shared_disk_bases(state)
    wanted = []
    for sha256, records in records_by_sha256(state).items():
        complete = source_nodes(records)
        if node in complete or not complete:
            continue
        reason: tuple[Priority, str] | None = None
        if any(node in image.damaged_on for image in records):
            # This branch only repairs a replica. If a VM needs an image that the node never had,
            # the VM's worker fetches the image.
            reason = Priority.REPLICA, "the local replica is damaged or missing"
            if (user := image_users_on(state, node).get(sha256)) is not None:
                vm_name = describe_vm(state, user)
                reason = (
                    Priority.BOOT,
                    f"{vm_name} needs the image, and the local replica is damaged or missing",
                )
        if reason is None and sha256 in for_failover:
            vm_name = describe_vm(state, for_failover[sha256])
            reason = Priority.REPLICA, f"a failover of {vm_name} needs the image"
        if reason is None and sha256 in needed_by_replicas:
            reason = (
                Priority.REPLICA,
                f"the replica of {describe_vm(state, needed_by_replicas[sha256])} needs the image",
            )
        if reason is None and sha256 in shared_bases and _should_hold_base(state, records, node):
            reason = Priority.REPLICA, "a disk in a shared pool is based on the image"
        reason = reason or explicit_demand(records, node_record)
        reason = reason or _replica_demand(state, records, node_record, waited.get(sha256, 0))
        if reason is None and sha256 in predicted:
            reason = Priority.PREFETCH, predicted[sha256]
        if reason is not None:
            size = max(image.size_bytes for image in records)
            wanted.append(WantedImage(sha256, size, *reason))
    order = list(Priority)
    return tuple(sorted(wanted, key=lambda want: (order.index(want.priority), want.size_bytes)))


def describe_vm(state: ClusterState, vm: VmRecord) -> str:
    """Return the VM's name for a message, or a placeholder if the caller may not see the VM."""
    if vm.uuid in state.deleted_vms:
        return f"the deleted VM {vm.name}"
    return "another tenant's VM" if state.vm(vm.name) is None else f"VM {vm.name}"


def explicit_demand(
    records: Iterable[ImageRecord], node: NodeRecord
) -> tuple[Priority, str] | None:
    """Return the priority and reason if the image is pinned or prefetched to the node, or None."""
    records = list(records)
    for image in records:
        if selector := matching_selector(image.placed.pins, node):
            return Priority.REPLICA, f"pinned on {_describe_selector(selector)}"
    for image in records:
        if selector := matching_selector(image.placed.prefetch, node):
            return Priority.PREFETCH, f"prefetched to {_describe_selector(selector)}"
    return None


def predict_images(state: ClusterState, node: str) -> dict[str, str]:
    """Return the images that a node will probably need, with the reason, by SHA-256.

    If guests on the node were recently started from an image, the newest version of that image is
    predicted.
    """
    predicted: dict[str, str] = {}
    if not state.image_rules.predict:
        return predicted
    for launch in sorted(state.launches.values(), key=lambda record: record.key):
        ago_ms = state.clock_ms - launch.last_ms
        if launch.node != node or launch.count < LAUNCHES_MIN or ago_ms >= LAUNCHES_FORGOTTEN_MS:
            continue
        if (image := state.newest_image(launch.image)) is not None:
            predicted[image.sha256] = (
                f"predicted: {launch.count} VMs were started from {launch.image} on this node, "
                f"most recently {_format_days_ago(ago_ms)}"
            )
    return predicted


def count_missing_replicas(state: ClusterState, records: list[ImageRecord]) -> int:
    """Return how many replicas an image lacks.

    A replica that a pin or a prefetch requests counts as present, even before it is fetched.
    """
    return max(0, desired_replica_count(state, records) - len(_assigned_nodes(state, records)))


def sources_by_distance(state: ClusterState, records: list[ImageRecord], node: str) -> list[str]:
    """Return the other nodes that have the image: first in `node`'s zone, then in its region."""
    return sorted(
        source_nodes(records) - {node}, key=lambda peer: (_distance(state, node, peer), peer)
    )


def other_fetching_nodes(state: ClusterState, records: list[ImageRecord], node: str) -> list[str]:
    """Return the other nodes that should be fetching the image now, nearest first."""
    sha256 = records[0].sha256
    fetching = {
        peer.name
        for peer in state.nodes.values()
        if explicit_demand(records, peer) is not None or is_used_on(state, peer.name, sha256)
    }
    fetching.update(node for image in records for node in image.damaged_on)
    fetching.update(
        islice(_candidates_by_spread(state, records), count_missing_replicas(state, records))
    )
    fetching -= source_nodes(records) | {node}
    return sorted(fetching, key=lambda peer: (_distance(state, node, peer), peer))


def _should_hold_base(state: ClusterState, records: list[ImageRecord], node: str) -> bool:
    """Return whether a node should fetch the base image of a disk in a shared pool.

    A VM in an RBD pool starts without its image, but a move out of that pool needs the image.
    """
    sha256 = records[0].sha256
    if any(
        vm.image_sha256 == sha256 and not needs_base_image(state, vm) for vm in state.vms_on(node)
    ):
        return True
    if len(source_nodes(records)) >= SHARED_BASE_REPLICAS:
        return False
    candidates = _candidates_by_spread(state, records)
    return node == next((name for name in candidates if not unreachable_since(state, name)), "")


def _replica_demand(
    state: ClusterState, records: list[ImageRecord], local_node: NodeRecord, missing_ms: int
) -> tuple[Priority, str] | None:
    """Return the priority and reason if this node should create a missing replica, or None."""
    if not (missing := count_missing_replicas(state, records)):
        return None
    candidate_count = missing + missing_ms // TAKEOVER_MS
    if local_node.name not in islice(_candidates_by_spread(state, records), candidate_count):
        return None
    replica_count = len(source_nodes(records))
    return (
        Priority.REPLICA,
        f"{replica_count} of {desired_replica_count(state, records)} replicas exist",
    )


def _assigned_nodes(state: ClusterState, records: list[ImageRecord]) -> frozenset[str]:
    """Return the nodes that have the image, or will get it because of a pin or a prefetch."""
    complete = source_nodes(records)
    if not any(image.placed.pins or image.placed.prefetch for image in records):
        return complete  # The common case, which needs no check of every node.
    return complete | {
        peer.name for peer in state.nodes.values() if explicit_demand(records, peer) is not None
    }


def _candidates_by_spread(state: ClusterState, records: list[ImageRecord]) -> Iterator[str]:
    """Yield the nodes without a replica, in the order in which they should create one.

    Nodes with a damaged replica come first, because they fetch the image anyway. Then come nodes
    with the fewest replicas in their region, and then in their zone. A hash of the content and the
    node name breaks ties, so that images do not all gather on the same nodes.
    """
    assigned = _assigned_nodes(state, records)
    domains = [_failure_domain(state, name) for name in assigned]
    candidates = [
        peer.name
        for peer in state.nodes.values()
        if peer.shares_images and peer.name not in assigned
    ]
    sha256, damaged = records[0].sha256, {peer for image in records for peer in image.damaged_on}

    def key(name: str) -> tuple[bool, int, int, bytes]:
        domain = _failure_domain(state, name)
        tiebreak = hashlib.sha256(f"{sha256}/{name}".encode()).digest()
        in_region = sum(domain[0] == other for other, _ in domains)
        return name not in damaged, in_region, domains.count(domain), tiebreak

    while candidates:
        best = min(candidates, key=key)
        yield best
        candidates.remove(best)
        domains.append(_failure_domain(state, best))


def _failure_domain(state: ClusterState, name: str) -> tuple[str, str]:
    node = state.nodes.get(name)
    labels = {} if node is None else node.labels
    return labels.get(REGION, ""), labels.get(ZONE, "")


def _distance(state: ClusterState, node: str, other: str) -> int:
    """Return 0 within a zone, 1 within a region, and 2 otherwise."""
    (region, zone), (other_region, other_zone) = (
        _failure_domain(state, node),
        _failure_domain(state, other),
    )
    return 2 if region != other_region else int(zone != other_zone)


def is_same_region(state: ClusterState, node: str, other: str) -> bool:
    """Return whether two nodes are in the same region, or both have none."""
    return _distance(state, node, other) < 2


def _describe_selector(selector: str) -> str:
    return "all nodes" if selector == "*" else selector


def _format_days_ago(ms: int) -> str:
    days = ms // DAY_MS
    return "today" if not days else "yesterday" if days == 1 else f"{days} days ago"
