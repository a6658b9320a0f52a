"""Which images a node is to have, and why. Pure: each node finds the same answer for all of them.

What is asked for comes first: pins, copies that are missing, orders to prefetch. Then what a node
will probably need, going by what guests were started from on it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice

from blixard.model.base import Value
from blixard.model.record import LAUNCHES_FORGOTTEN_MS, ImageRecord, NodeRecord, VmRecord
from blixard.model.transfer import Priority
from blixard.state.cluster import ClusterState
from blixard.state.image_sources import sources
from blixard.state.replicas import is_used_on, selects, users_on, wanted_replicas

ZONE, REGION = "zone", "region"
"""The labels of a node that say what it may fail together with."""
TAKEOVER_MS = 300_000
"""How long a copy may be missing before one more node makes it: the one before may be down."""
STARTS_MIN = 2
"""So many guests started from an image say that a node needs it: one may have been a trial."""
DAY_MS = 86_400_000


class Want(Value, frozen=True):
    """A content that is to come to a node. `reason` is for people."""

    sha256: str
    size_bytes: int
    priority: Priority
    reason: str


def contents(state: ClusterState) -> dict[str, list[ImageRecord]]:
    """The records of each content, all in order of their names."""
    found: dict[str, list[ImageRecord]] = {}
    for key in sorted(state.images):
        image = state.images[key]
        found.setdefault(image.sha256, []).append(image)
    return found


def wants(
    state: ClusterState, node: str, missing_ms: Mapping[str, int] | None = None
) -> tuple[Want, ...]:
    """What a node is to fetch, most urgent first.

    :param missing_ms: for how long copies of a content have been missing, as far as the node knows.
    """
    here = state.nodes.get(node)
    if here is None or not here.shares_images:
        return ()
    guesses, waited = predicted(state, node), missing_ms or {}
    standbys = (state.vms[uuid] for uuid in sorted(state.holdings.get(node, ())))
    held = {sha256: vm for vm in standbys for _, sha256 in vm.images}
    found = []
    for sha256, records in contents(state).items():
        whole = sources(records)
        if node in whole or not whole:
            continue
        reason: tuple[Priority, str] | None = None
        if any(node in image.damaged_on for image in records):
            # Where there is none at all, the VM's own worker fetches it.
            reason = Priority.REPLICA, "the copy here is damaged or gone"
            if (user := users_on(state, node).get(sha256)) is not None:
                who = user_named(state, user)
                reason = Priority.BOOT, f"{who} needs it, and the copy here is damaged or gone"
        if reason is None and sha256 in held:
            reason = Priority.REPLICA, f"the copy of {user_named(state, held[sha256])} needs it"
        reason = reason or asked_for(records, here)
        reason = reason or _copy_due(state, records, here, waited.get(sha256, 0))
        if reason is None and sha256 in guesses:
            reason = Priority.PREFETCH, guesses[sha256]
        if reason is not None:
            size = max(image.size_bytes for image in records)
            found.append(Want(sha256, size, *reason))
    order = list(Priority)
    return tuple(sorted(found, key=lambda want: (order.index(want.priority), want.size_bytes)))


def user_named(state: ClusterState, vm: VmRecord) -> str:
    """A VM as whoever looks at this state may know it."""
    return "another tenant's VM" if state.vm(vm.name) is None else f"VM {vm.name}"


def asked_for(records: Iterable[ImageRecord], node: NodeRecord) -> tuple[Priority, str] | None:
    """Why somebody wants a content on that very node; None where nobody does."""
    records = list(records)
    for image in records:
        if by := selects(image.placed.pins, node):
            return Priority.REPLICA, f"pinned on {_in_words(by)}"
    for image in records:
        if by := selects(image.placed.prefetch, node):
            return Priority.PREFETCH, f"prefetched to {_in_words(by)}"
    return None


def predicted(state: ClusterState, node: str) -> dict[str, str]:
    """The contents that a node will probably need, and why: the newest version of each image that
    guests were started from on it of late.
    """
    found: dict[str, str] = {}
    if not state.image_rules.predict:
        return found
    for launch in sorted(state.launches.values(), key=lambda one: one.key):
        ago_ms = state.clock_ms - launch.last_ms
        if launch.node != node or launch.count < STARTS_MIN or ago_ms >= LAUNCHES_FORGOTTEN_MS:
            continue
        if (image := state.newest_image(launch.image)) is not None:
            found[image.sha256] = (
                f"predicted: {launch.count} VMs were started from {launch.image} here, "
                f"the last one {_ago(ago_ms)}"
            )
    return found


def copies_missing(state: ClusterState, records: list[ImageRecord]) -> int:
    """How many whole copies a content lacks, with those that are asked for on certain nodes."""
    return max(0, wanted_replicas(state, records) - len(_settled(state, records)))


def order_of_fetching(state: ClusterState, records: list[ImageRecord], node: str) -> list[str]:
    """The nodes that have a content, nearest to `node` first: same zone, then same region."""
    return sorted(sources(records) - {node}, key=lambda one: (_distance(state, node, one), one))


def others_fetching(state: ClusterState, records: list[ImageRecord], node: str) -> list[str]:
    """The other nodes that fetch a content now, as far as the state tells, nearest first."""
    sha256 = records[0].sha256
    wanting = {
        one.name
        for one in state.nodes.values()
        if asked_for(records, one) is not None or is_used_on(state, one.name, sha256)
    }
    wanting.update(node for image in records for node in image.damaged_on)
    wanting.update(islice(_by_spread(state, records), copies_missing(state, records)))
    wanting -= sources(records) | {node}
    return sorted(wanting, key=lambda one: (_distance(state, node, one), one))


def _copy_due(
    state: ClusterState, records: list[ImageRecord], here: NodeRecord, missing_ms: int
) -> tuple[Priority, str] | None:
    """Whether it is this node's turn to make a copy that the rules ask for."""
    if not (missing := copies_missing(state, records)):
        return None
    turns = missing + missing_ms // TAKEOVER_MS
    if here.name not in islice(_by_spread(state, records), turns):
        return None
    have = len(sources(records))
    return Priority.REPLICA, f"{have} of {wanted_replicas(state, records)} copies are there"


def _settled(state: ClusterState, records: list[ImageRecord]) -> frozenset[str]:
    """The nodes that have a content, or will get it whatever the number of copies is."""
    whole = sources(records)
    if not any(image.placed.pins or image.placed.prefetch for image in records):
        return whole  # as most are: not each node has to be asked
    return whole | {one.name for one in state.nodes.values() if asked_for(records, one) is not None}


def _by_spread(state: ClusterState, records: list[ImageRecord]) -> Iterator[str]:
    """The nodes that have no copy, in the order in which they are to make one.

    First those whose own is damaged: they fetch it anyway. Then where no copy is in the region,
    then in the zone. Among equals the content decides, so that the images of a cluster do not all
    gather on the same nodes.
    """
    have = _settled(state, records)
    places = [_place(state, name) for name in have]
    left = [one.name for one in state.nodes.values() if one.shares_images and one.name not in have]
    sha256, damaged = records[0].sha256, {one for image in records for one in image.damaged_on}

    def key(name: str) -> tuple[bool, int, int, bytes]:
        place = _place(state, name)
        drawn = hashlib.sha256(f"{sha256}/{name}".encode()).digest()
        in_region = sum(place[0] == other for other, _ in places)
        return name not in damaged, in_region, places.count(place), drawn

    while left:
        following = min(left, key=key)
        yield following
        left.remove(following)
        places.append(_place(state, following))


def _place(state: ClusterState, name: str) -> tuple[str, str]:
    node = state.nodes.get(name)
    labels = {} if node is None else node.labels
    return labels.get(REGION, ""), labels.get(ZONE, "")


def _distance(state: ClusterState, one: str, other: str) -> int:
    """0 within a zone, 1 within a region, 2 beyond."""
    (region, zone), (other_region, other_zone) = _place(state, one), _place(state, other)
    return 2 if region != other_region else int(zone != other_zone)


def in_one_region(state: ClusterState, one: str, other: str) -> bool:
    """Whether two nodes are in the same region, or in none."""
    return _distance(state, one, other) < 2


def _in_words(selector: str) -> str:
    return "all nodes" if selector == "*" else selector


def _ago(ms: int) -> str:
    days = ms // DAY_MS
    return "today" if not days else "yesterday" if days == 1 else f"{days} days ago"
