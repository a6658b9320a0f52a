"""Which images are to be on a node and which may go: the rules alone."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.image import ImageFormat, ImageRules, Placing
from blixard.model.record import ImageRecord, LaunchRecord, NodeRecord
from blixard.model.transfer import Priority
from blixard.reconcile.images.eviction import (
    DiskSpace,
    Eviction,
    StoredReplica,
    images_that_fit,
    plan_evictions,
)
from blixard.reconcile.images.plan import (
    DAY_MS,
    TAKEOVER_MS,
    other_fetching_nodes,
    records_by_sha256,
    sources_by_distance,
    wanted_images,
)
from blixard.state.cluster import ClusterState
from tests.state.test_apply import vm

GIB = 1 << 30
PLACES = {"n1": "eu/a", "n2": "eu/a", "n3": "eu/b", "n4": "us/a", "n5": "us/b"}
ROOMY = DiskSpace(total_bytes=100 * GIB, free_bytes=80 * GIB)
DEFAULT = ImageRules()


def sha(name: str) -> str:
    return name.encode().hex().ljust(64, "0")


def image(name: str = "debian", version: str = "1", **extra: Any) -> ImageRecord:
    given = {"holders": ("n1",), "created_at_ms": int(version)} | extra
    return ImageRecord(
        name=name,
        version=version,
        sha256=sha(f"{name}{version}"),
        format=ImageFormat.RAW,
        size_bytes=GIB,
        virtual_size_bytes=GIB,
        **given,
    )


def state(*images: ImageRecord, rules: ImageRules = DEFAULT, **extra: Any) -> ClusterState:
    found = ClusterState(level=c.PLACING_LEVEL, image_rules=rules, clock_ms=100 * DAY_MS)
    for name, place in PLACES.items():
        region, zone = place.split("/")
        node = NodeRecord(name=name, labels={"region": region, "zone": zone})
        found = replace(found, nodes=found.nodes.insert(name, node))
    for one in images:
        found = replace(found, images=found.images.insert(one.key, one))
    return replace(found, **extra)


def launched(found: ClusterState, name: str, node: str, count: int, days_ago: int) -> ClusterState:
    record = LaunchRecord(name, node, count, found.clock_ms - days_ago * DAY_MS)
    return replace(found, launches=found.launches.insert(record.key, record))


def wanted(found: ClusterState, missing_ms: int = 0) -> dict[str, tuple[Priority, str]]:
    """Why each node fetches debian:1."""
    content = sha("debian1")
    return {
        node: (want.priority, want.reason)
        for node in sorted(found.nodes)
        for want in wanted_images(found, node, {content: missing_ms})
        if want.sha256 == content
    }


@pytest.mark.parametrize(
    ("placing", "expected"),
    [
        (Placing(), {}),
        (Placing(pins=("n3",)), {"n3": (Priority.REPLICA, "pinned on n3")}),
        (Placing(pins=("region=us",)), dict.fromkeys(
            ("n4", "n5"), (Priority.REPLICA, "pinned on region=us"))),
        (Placing(prefetch=("*",)), dict.fromkeys(
            ("n2", "n3", "n4", "n5"), (Priority.PREFETCH, "prefetched to all nodes"))),
        (Placing(prefetch=("n2",)), {"n2": (Priority.PREFETCH, "prefetched to n2")}),
    ],
)  # fmt: skip
def test_what_is_asked_for_is_fetched(placing: Placing, expected: dict[str, object]) -> None:
    assert wanted(state(image(placing=placing))) == expected


def test_copies_are_spread_over_regions_and_zones() -> None:
    """n1 in eu/a has one: the second goes beyond the sea, the third into another zone."""
    two = wanted(state(image(), rules=ImageRules(replicas=2)))
    assert list(two.values()) == [(Priority.REPLICA, "1 of 2 copies are there")]
    assert {*two} < {"n4", "n5"}
    four = wanted(state(image(placing=Placing(replicas=4))))
    assert {*four} == {"n3", "n4", "n5"}, "each zone has one before any has two"


def test_somebody_else_makes_a_copy_that_stays_away() -> None:
    found = state(image(), rules=ImageRules(replicas=2))
    assert len(wanted(found, TAKEOVER_MS - 1)) == 1
    assert len(wanted(found, TAKEOVER_MS)) == 2
    assert {*wanted(found)} < {*wanted(found, TAKEOVER_MS)}
    assert not wanted(state(image(holders=("n1", "n2")), rules=ImageRules(replicas=2)), TAKEOVER_MS)


def test_who_shares_no_images_fetches_none() -> None:
    """The copy goes to the next best node then."""
    found = state(image(), rules=ImageRules(replicas=2))
    (first,) = wanted(found)
    alone = replace(found.nodes[first], image_sharing=False)
    (other,) = wanted(replace(found, nodes=found.nodes.insert(first, alone)))
    assert other != first


def test_copies_that_come_anyhow_count() -> None:
    found = state(image(placing=Placing(replicas=2, pins=("n2",))))
    assert wanted(found) == {"n2": (Priority.REPLICA, "pinned on n2")}


def test_a_damaged_copy_is_fetched_again_and_by_nobody_else() -> None:
    damaged = image(holders=("n1", "n2", "n3"), damaged=("n2",))
    again = {"n2": (Priority.REPLICA, "the copy here is damaged or gone")}
    assert wanted(state(damaged)) == again
    assert wanted(state(damaged, rules=ImageRules(replicas=3))) == again
    assert {*again} < {*wanted(state(damaged, rules=ImageRules(replicas=3)), TAKEOVER_MS)}


def test_a_damaged_copy_is_no_copy() -> None:
    damaged = image(holders=("n1", "n2"), damaged=("n2",))
    needed = replace(vm(), node="n2", image_sha256=damaged.sha256)
    found = state(damaged)
    found = replace(
        found,
        vms=found.vms.insert("u1", needed),
        vm_names=found.vm_names.insert(needed.name, "u1"),
        vms_by_node=found.vms_by_node.insert("n2", found.removed_members.insert("u1")),  # type: ignore[arg-type]
    )
    assert wanted(found) == {
        "n2": (Priority.BOOT, "VM web1 needs it, and the copy here is damaged or gone")
    }
    assert not wanted(state(image(damaged=("n1",), placing=Placing(pins=("*",))))), "nobody has it"


@pytest.mark.parametrize(
    ("count", "days_ago", "predict", "guessed"),
    [(2, 3, True, True), (1, 3, True, False), (9, 14, True, False), (9, 3, False, False)],
)
def test_the_newest_version_comes_where_guests_were_started(
    count: int, days_ago: int, predict: bool, guessed: bool
) -> None:
    found = state(image(version="0"), image(), rules=ImageRules(predict=predict))
    found = launched(found, "debian", "n4", count, days_ago)
    reason = "predicted: 2 VMs were started from debian here, the last one 3 days ago"
    assert wanted(found) == ({"n4": (Priority.PREFETCH, reason)} if guessed else {})


def test_the_nearest_give_first() -> None:
    found = state(image(holders=("n1", "n4"), placing=Placing(pins=("*",))))
    records = records_by_sha256(found)[sha("debian1")]
    assert sources_by_distance(found, records, "n5") == ["n4", "n1"]
    assert sources_by_distance(found, records, "n2") == ["n1", "n4"]
    assert other_fetching_nodes(found, records, "n2") == ["n3", "n5"]
    found = state(image(placing=Placing(replicas=4)))
    records = records_by_sha256(found)[sha("debian1")]
    assert other_fetching_nodes(found, records, "n3") == ["n4", "n5"], "who makes copies, too"


def held(*images: ImageRecord, days: int = 50, gib: int = 1) -> list[StoredReplica]:
    return [StoredReplica(one.sha256, gib * GIB, (100 - days) * DAY_MS) for one in images]


BOTH = ("n1", "n2")
OLD, NEW = image(holders=BOTH), image(version="2", holders=BOTH)


@pytest.mark.parametrize(
    ("rules", "reason"),
    [
        (ImageRules(), None),
        (ImageRules(unused_days=50), "no VM was started from it for 50 days"),
        (ImageRules(unused_days=51), None),
        (ImageRules(versions=1), "1 newer versions are there"),
        (ImageRules(versions=2), None),
        (ImageRules(versions=1, replicas=2), None),
    ],
)
def test_copies_go_by_age_and_by_version(rules: ImageRules, reason: str | None) -> None:
    found = plan_evictions(state(OLD, NEW, rules=rules), "n1", held(OLD), ROOMY)
    assert found == (() if reason is None else (Eviction(OLD.sha256, reason),))


def test_what_is_used_or_asked_for_does_not_outlive_itself() -> None:
    rules = ImageRules(unused_days=7, versions=1)
    used = launched(state(OLD, rules=rules), "debian", "n1", 1, 6)
    assert not plan_evictions(used, "n1", held(OLD), ROOMY)
    for placing in (Placing(prefetch=("*",)), Placing(pins=("n1",))):
        asked = state(replace(OLD, placing=placing), NEW, rules=rules)
        assert not plan_evictions(asked, "n1", held(OLD), ROOMY)


def test_a_full_store_gives_up_what_was_used_longest_ago() -> None:
    images = [image(str(number), holders=BOTH) for number in range(4)]
    last = image("last")
    found = launched(state(*images, last), images[0].name, "n1", 1, 0)
    copies = [
        StoredReplica(one.sha256, 3 * GIB, number) for number, one in enumerate([*images, last])
    ]
    room = DiskSpace(total_bytes=100 * GIB, free_bytes=4 * GIB)
    gone = plan_evictions(found, "n1", copies, room)
    assert [one.sha256 for one in gone] == [images[1].sha256, images[2].sha256]
    assert {one.reason for one in gone} == {"the image store is full"}
    assert not plan_evictions(found, "n1", copies, DiskSpace(100 * GIB, 5 * GIB)), "not full yet"


def test_room_is_made_for_what_is_urgent_alone() -> None:
    spare = image("spare", holders=BOTH)
    big = replace(image(), size_bytes=20 * GIB, holders=("n2",))
    room = DiskSpace(total_bytes=100 * GIB, free_bytes=19 * GIB)
    pinned = state(replace(big, placing=Placing(pins=("n1",))), spare)
    later = state(replace(big, placing=Placing(prefetch=("n1",))), spare)
    for found, goes in ((pinned, True), (later, False)):
        urgent = wanted_images(found, "n1")
        assert bool(plan_evictions(found, "n1", held(spare), room, urgent)) is goes
        assert not images_that_fit(urgent, room)
    assert images_that_fit(wanted_images(pinned, "n1"), DiskSpace(100 * GIB, 20 * GIB))
    assert not images_that_fit(wanted_images(later, "n1"), DiskSpace(100 * GIB, 29 * GIB)), (
        "a tenth stays free"
    )


def test_it_comes_to_rest() -> None:
    """What goes to make room is not fetched again at once, whatever asks for it."""
    images = [
        image(str(number), holders=("n2",), placing=Placing(prefetch=("*",)))
        for number in range(12)
    ]
    pinned = replace(image(holders=("n2",), placing=Placing(pins=("n1",))), size_bytes=7 * GIB)
    found = state(pinned, *images)
    here: dict[str, int] = {}
    for _ in range(40):
        room = DiskSpace(12 * GIB, 12 * GIB - sum(here.values()))
        wanted_now = wanted_images(found, "n1")
        copies = [StoredReplica(one, size, 0) for one, size in here.items()]
        going = plan_evictions(found, "n1", copies, room, wanted_now)
        coming = () if going else images_that_fit(wanted_now, room)
        if not going and not coming:
            break
        for drop in going:
            del here[drop.sha256]
        here |= {want.sha256: want.size_bytes for want in coming[:1]}
        found = replace(found, images=type(found.images)({
            key: replace(one, holders=("n1", "n2") if one.sha256 in here else ("n2",))
            for key, one in found.images.items()
        }))  # fmt: skip
    else:
        pytest.fail("images come and go for ever")
    assert pinned.sha256 in here
