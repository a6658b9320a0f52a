"""Which copies of images a node gives up, and what it has room for. Pure.

A copy that something needs never goes: `state.replicas.why_kept` says so here, and once more when
the cluster is asked. Of the others some go by the cluster's rules, and some to make room.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from blixard.model.base import Value
from blixard.model.record import ImageRecord
from blixard.model.transfer import Priority
from blixard.reconcile.images import DAY_MS, Want, asked_for, contents, predicted
from blixard.state.cluster import ClusterState
from blixard.state.image_sources import sources
from blixard.state.replicas import is_used_on, why_kept

FULL_PERCENT = 95
"""From here on copies go that nobody needs."""
CALM_PERCENT = 90
"""So far they go, and so far a node is filled with what may be needed one day. The two are apart,
so that nothing is fetched that would have to go again."""


class Held(Value, frozen=True):
    """A copy on this node's disk: what it takes there, and when it came or was last verified."""

    sha256: str
    allocated_bytes: int
    since_ms: int


class Room(Value, frozen=True):
    """What images may take on this node in all, and how much of it is free."""

    total_bytes: int
    free_bytes: int

    def up_to(self, percent: int) -> int:
        """So many bytes are free until the node is filled so far; negative where it is fuller."""
        return self.free_bytes - self.total_bytes * (100 - percent) // 100


class Drop(Value, frozen=True):
    """A copy that is to go. `reason` is for people."""

    sha256: str
    reason: str


def fitting(wanted: Iterable[Want], room: Room) -> tuple[Want, ...]:
    """Those for which there is room now, counted together."""
    return tuple(want for want, lacking in _counted(wanted, room) if not lacking)


def without_room(wanted: Iterable[Want], room: Room) -> dict[str, int]:
    """The contents for which there is no room now, and the bytes that each lacks."""
    return {want.sha256: lacking for want, lacking in _counted(wanted, room) if lacking}


def _counted(wanted: Iterable[Want], room: Room) -> Iterator[tuple[Want, int]]:
    """Each with the bytes that it lacks; what fits takes its room from those after it."""
    for want in wanted:
        spare = want.priority is Priority.PREFETCH
        left = room.up_to(CALM_PERCENT) if spare else room.free_bytes
        yield want, max(0, want.size_bytes - left)
        if want.size_bytes <= left:
            room = Room(room.total_bytes, room.free_bytes - want.size_bytes)


def spare_bytes(state: ClusterState, node: str, stored: Mapping[str, int]) -> int:
    """What the copies take that would go if room were needed.

    :param stored: what each content takes on the node's disk.
    """
    known = contents(state)
    found = 0
    for sha256, size in stored.items():
        if _may_go(state, sha256, node, sources(known.get(sha256, []))):
            found += size
    return found


def _may_go(state: ClusterState, sha256: str, node: str, holders: frozenset[str]) -> bool:
    # For most copies that is the answer; `why_kept` looks at all VMs of the node to name one.
    if node not in holders or is_used_on(state, node, sha256):
        return False
    return not why_kept(state, sha256, node, holders)


def drops(
    state: ClusterState, node: str, held: Iterable[Held], room: Room, wanted: Iterable[Want] = ()
) -> tuple[Drop, ...]:
    """The copies that a node gives up now.

    :param wanted: what it is to fetch: the most urgent that does not fit is made room for.
    """
    copies = {one.sha256: one for one in held}
    known = contents(state)
    guesses = predicted(state, node)
    going: list[Drop] = []
    spare: list[tuple[tuple[int, int], Held]] = []
    for sha256, copy in copies.items():
        records = known.get(sha256, [])
        if not _may_go(state, sha256, node, sources(records)):
            continue
        asked = asked_for(records, state.nodes[node]) is not None
        used_ms = _last_use(state, records, node, copy)
        if not asked and sha256 not in guesses and (why := _outlived(state, records, used_ms)):
            going.append(Drop(sha256, why))
        else:
            spare.append(((2 if asked else int(sha256 in guesses), used_ms), copy))
    gained = sum(copies[one.sha256].allocated_bytes for one in going)
    needed = _needed(room, wanted)
    for _, copy in sorted(spare, key=lambda one: (one[0], one[1].sha256)):
        if gained >= needed:
            break
        going.append(Drop(copy.sha256, "the image store is full"))
        gained += copy.allocated_bytes
    return tuple(going)


def _needed(room: Room, wanted: Iterable[Want]) -> int:
    """The bytes to be gained; 0 where there is room enough."""
    crowded = -room.up_to(CALM_PERCENT) if room.up_to(FULL_PERCENT) < 0 else 0
    urgent = (want.size_bytes for want in wanted if want.priority is not Priority.PREFETCH)
    return max(0, crowded, next(urgent, 0) - room.free_bytes)


def _last_use(state: ClusterState, records: list[ImageRecord], node: str, copy: Held) -> int:
    """When a guest was last started here from the image, or else when its copy came (Unix ms)."""
    started = (state.launches.get(f"{image.name}@{node}") for image in records)
    return max(copy.since_ms, *(one.last_ms for one in started if one is not None), 0)


def _outlived(state: ClusterState, records: list[ImageRecord], used_ms: int) -> str:
    """Why the cluster's rules have a copy go that nobody needs; '' where they do not."""
    rules = state.image_rules
    days = (state.clock_ms - used_ms) // DAY_MS
    if rules.unused_days and days >= rules.unused_days:
        return f"no VM was started from it for {days} days"
    if not rules.versions:
        return ""
    newer = min(_newer_versions(state, image) for image in records)
    return f"{newer} newer versions are there" if newer >= rules.versions else ""


def _newer_versions(state: ClusterState, image: ImageRecord) -> int:
    age = (image.created_at_ms, image.version)
    return sum(
        other.name == image.name and (other.created_at_ms, other.version) > age
        for other in state.images.values()
    )
