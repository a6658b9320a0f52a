"""Decides which image replicas a node evicts, and which images it has space for. Pure.

A needed replica is never evicted. `blixard.state.images.replicas.drop_blocker` checks this here,
and again when the state machine applies the eviction. Other replicas are evicted by the cluster's
rules or to free space.

An image replica is one node's copy of an image. A prefetch fetches an image before any VM needs it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from blixard.model.base import Value
from blixard.model.replicated.records import ImageRecord
from blixard.model.transfer import Priority
from blixard.reconcile.images.plan import (
    DAY_MS,
    WantedImage,
    explicit_demand,
    predict_images,
    records_by_sha256,
)
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import (
    SHARED_BASE_REPLICAS,
    drop_blocker,
    is_used_on,
    shared_disk_bases,
)
from blixard.state.images.sources import source_nodes

HIGH_WATERMARK_PERCENT = 95
"""The disk usage above which unneeded replicas are evicted."""
LOW_WATERMARK_PERCENT = 90
"""Eviction stops at this usage, and prefetching never exceeds this usage.

The value is below HIGH_WATERMARK_PERCENT, so that a prefetch does not trigger an eviction.
"""


class StoredReplica(Value, frozen=True):
    """A replica on this node's disk. `since_ms` is when it arrived or was last verified."""

    sha256: str
    allocated_bytes: int
    since_ms: int


class DiskSpace(Value, frozen=True):
    """The total and the free space for images on this node."""

    total_bytes: int
    free_bytes: int

    def bytes_until(self, percent: int) -> int:
        """Return the bytes that fit until the usage reaches `percent`; negative if it is above."""
        return self.free_bytes - self.total_bytes * (100 - percent) // 100


class Eviction(Value, frozen=True):
    """A replica to evict, with a human-readable `reason`."""

    sha256: str
    reason: str


def images_that_fit(wanted: Iterable[WantedImage], space: DiskSpace) -> tuple[WantedImage, ...]:
    """Return the wanted images that fit on the disk together."""
    return tuple(image for image, shortfall in _with_shortfall(wanted, space) if not shortfall)


def space_shortfalls(wanted: Iterable[WantedImage], space: DiskSpace) -> dict[str, int]:
    """Return the missing bytes, by SHA-256, of the wanted images that do not fit."""
    return {
        image.sha256: shortfall for image, shortfall in _with_shortfall(wanted, space) if shortfall
    }


def _with_shortfall(
    wanted: Iterable[WantedImage], space: DiskSpace
) -> Iterator[tuple[WantedImage, int]]:
    """Yield each image with the number of bytes of space that it lacks.

    An image that fits reduces the space that is left for the images after it.
    """
    for image in wanted:
        is_prefetch = image.priority is Priority.PREFETCH
        left = space.bytes_until(LOW_WATERMARK_PERCENT) if is_prefetch else space.free_bytes
        yield image, max(0, image.size_bytes - left)
        if image.size_bytes <= left:
            space = DiskSpace(space.total_bytes, space.free_bytes - image.size_bytes)


def evictable_bytes(state: ClusterState, node: str, stored: Mapping[str, int]) -> int:
    """Return the total size of the replicas that could be evicted to free space.

    :param stored: the allocated bytes of each image on the node, by SHA-256.
    """
    known = records_by_sha256(state)
    total = 0
    for sha256, size in stored.items():
        if _can_evict(state, sha256, node, source_nodes(known.get(sha256, []))):
            total += size
    return total


def _can_evict(state: ClusterState, sha256: str, node: str, replica_nodes: frozenset[str]) -> bool:
    # This quick test gives the answer for most replicas. `drop_blocker` is slower, because it sorts
    # all VMs of the node in order to name a VM in its message.
    if node not in replica_nodes or is_used_on(state, node, sha256):
        return False
    if len(replica_nodes) == SHARED_BASE_REPLICAS and sha256 in shared_disk_bases(state):
        return False
    return not drop_blocker(state, sha256, node, replica_nodes)


def plan_evictions(
    state: ClusterState,
    node: str,
    stored_replicas: Iterable[StoredReplica],
    space: DiskSpace,
    wanted: Iterable[WantedImage] = (),
) -> tuple[Eviction, ...]:
    """Return the replicas that the node evicts now.

    :param wanted: the images to fetch, most urgent first. Space is freed for the first image that
        is not a prefetch.
    """
    replicas = {stored.sha256: stored for stored in stored_replicas}
    known = records_by_sha256(state)
    predicted = predict_images(state, node)
    evictions: list[Eviction] = []
    candidates: list[tuple[tuple[int, int], StoredReplica]] = []
    for sha256, replica in replicas.items():
        records = known.get(sha256, [])
        if not _can_evict(state, sha256, node, source_nodes(records)):
            continue
        is_requested = explicit_demand(records, state.nodes[node]) is not None
        used_ms = _last_use_ms(state, records, node, replica)
        if (
            not is_requested
            and sha256 not in predicted
            and (why := _expiry_reason(state, records, used_ms))
        ):
            evictions.append(Eviction(sha256, why))
        else:
            candidates.append(((2 if is_requested else int(sha256 in predicted), used_ms), replica))
    freed = sum(replicas[eviction.sha256].allocated_bytes for eviction in evictions)
    needed = _bytes_to_free(space, wanted)
    for _, replica in sorted(candidates, key=lambda entry: (entry[0], entry[1].sha256)):
        if freed >= needed:
            break
        evictions.append(Eviction(replica.sha256, "the image store is full"))
        freed += replica.allocated_bytes
    return tuple(evictions)


def _bytes_to_free(space: DiskSpace, wanted: Iterable[WantedImage]) -> int:
    """Return the number of bytes to free, or 0 if there is enough space."""
    excess = (
        -space.bytes_until(LOW_WATERMARK_PERCENT)
        if space.bytes_until(HIGH_WATERMARK_PERCENT) < 0
        else 0
    )
    urgent = (image.size_bytes for image in wanted if image.priority is not Priority.PREFETCH)
    return max(0, excess, next(urgent, 0) - space.free_bytes)


def _last_use_ms(
    state: ClusterState, records: list[ImageRecord], node: str, replica: StoredReplica
) -> int:
    """Return when the node last started a guest from the image, or `replica.since_ms` if later."""
    launches = (state.launches.get(f"{image.name}@{node}") for image in records)
    return max(replica.since_ms, *(launch.last_ms for launch in launches if launch is not None), 0)


def _expiry_reason(state: ClusterState, records: list[ImageRecord], used_ms: int) -> str:
    """Return why the cluster's rules evict an unneeded replica, or '' if they do not."""
    rules = state.image_rules
    days = (state.clock_ms - used_ms) // DAY_MS
    if rules.unused_days and days >= rules.unused_days:
        return f"no VM was started from the image for {days} days"
    if not rules.versions:
        return ""
    newer = min(_count_newer_versions(state, image) for image in records)
    return f"{newer} newer versions exist" if newer >= rules.versions else ""


def _count_newer_versions(state: ClusterState, image: ImageRecord) -> int:
    age = (image.created_at_ms, image.version)
    return sum(
        other.name == image.name and (other.created_at_ms, other.version) > age
        for other in state.images.values()
    )
