"""The rules that decide which images a node fetches and which images it evicts."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.image import ImageFormat, ImageRules, Placing
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, LaunchRecord, NodeRecord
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
LOCATIONS = {"n1": "eu/a", "n2": "eu/a", "n3": "eu/b", "n4": "us/a", "n5": "us/b"}
MOSTLY_FREE = DiskSpace(total_bytes=100 * GIB, free_bytes=80 * GIB)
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
    found = ClusterState(level=c.FEATURE_LEVEL, image_rules=rules, clock_ms=100 * DAY_MS)
    for name, place in LOCATIONS.items():
        region, zone = place.split("/")
        node = NodeRecord(name=name, labels={"region": region, "zone": zone})
        found = replace(found, nodes=found.nodes.insert(name, node))
    for record in images:
        found = replace(found, images=found.images.insert(record.key, record))
    return replace(found, **extra)


def with_launches(
    found: ClusterState, name: str, node: str, count: int, days_ago: int
) -> ClusterState:
    record = LaunchRecord(name, node, count, found.clock_ms - days_ago * DAY_MS)
    return replace(found, launches=found.launches.insert(record.key, record))


def fetch_reasons(found: ClusterState, missing_ms: int = 0) -> dict[str, tuple[Priority, str]]:
    """Return the priority and reason with which each node fetches debian:1."""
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
def test_pinned_and_prefetched_images_are_fetched(
    placing: Placing, expected: dict[str, object]
) -> None:
    assert fetch_reasons(state(image(placing=placing))) == expected


def test_replicas_are_spread_over_regions_and_zones() -> None:
    """n1 in eu/a has a replica. The second goes to another region, the third to another zone."""
    two = fetch_reasons(state(image(), rules=ImageRules(replicas=2)))
    assert list(two.values()) == [(Priority.REPLICA, "1 of 2 replicas exist")]
    assert {*two} < {"n4", "n5"}
    four = fetch_reasons(state(image(placing=Placing(replicas=4))))
    assert {*four} == {"n3", "n4", "n5"}, "each zone gets a replica before any zone gets two"


def test_another_node_takes_over_a_replica_that_stays_missing() -> None:
    found = state(image(), rules=ImageRules(replicas=2))
    assert len(fetch_reasons(found, TAKEOVER_MS - 1)) == 1
    assert len(fetch_reasons(found, TAKEOVER_MS)) == 2
    assert {*fetch_reasons(found)} < {*fetch_reasons(found, TAKEOVER_MS)}
    assert not fetch_reasons(
        state(image(holders=("n1", "n2")), rules=ImageRules(replicas=2)), TAKEOVER_MS
    )


def test_node_with_sharing_disabled_fetches_nothing() -> None:
    """The next best node gets the replica instead."""
    found = state(image(), rules=ImageRules(replicas=2))
    (first,) = fetch_reasons(found)
    not_sharing = replace(found.nodes[first], image_sharing=False)
    (other,) = fetch_reasons(replace(found, nodes=found.nodes.insert(first, not_sharing)))
    assert other != first


def test_pinned_replicas_count_toward_the_replica_count() -> None:
    found = state(image(placing=Placing(replicas=2, pins=("n2",))))
    assert fetch_reasons(found) == {"n2": (Priority.REPLICA, "pinned on n2")}


def test_damaged_replica_is_fetched_again_by_the_same_node() -> None:
    damaged = image(holders=("n1", "n2", "n3"), damaged=("n2",))
    again = {"n2": (Priority.REPLICA, "the local replica is damaged or missing")}
    assert fetch_reasons(state(damaged)) == again
    assert fetch_reasons(state(damaged, rules=ImageRules(replicas=3))) == again
    assert {*again} < {*fetch_reasons(state(damaged, rules=ImageRules(replicas=3)), TAKEOVER_MS)}


def test_damaged_replica_does_not_count_as_a_replica() -> None:
    damaged = image(holders=("n1", "n2"), damaged=("n2",))
    needed = replace(vm(), node="n2", image_sha256=damaged.sha256)
    found = state(damaged)
    found = replace(
        found,
        vms=found.vms.insert("u1", needed),
        vm_names=found.vm_names.insert(needed.name, "u1"),
        vms_by_node=found.vms_by_node.insert("n2", found.removed_members.insert("u1")),  # type: ignore[arg-type]
    )
    assert fetch_reasons(found) == {
        "n2": (
            Priority.BOOT,
            "VM web1 needs the image, and the local replica is damaged or missing",
        )
    }
    assert not fetch_reasons(state(image(damaged=("n1",), placing=Placing(pins=("*",))))), (
        "no node has an intact replica"
    )


@pytest.mark.parametrize(
    ("count", "days_ago", "predict", "predicted"),
    [(2, 3, True, True), (1, 3, True, False), (9, 14, True, False), (9, 3, False, False)],
)
def test_newest_version_is_prefetched_where_vms_were_started(
    count: int, days_ago: int, predict: bool, predicted: bool
) -> None:
    found = state(image(version="0"), image(), rules=ImageRules(predict=predict))
    found = with_launches(found, "debian", "n4", count, days_ago)
    reason = "predicted: 2 VMs were started from debian on this node, most recently 3 days ago"
    assert fetch_reasons(found) == ({"n4": (Priority.PREFETCH, reason)} if predicted else {})


def test_nearest_sources_are_preferred() -> None:
    found = state(image(holders=("n1", "n4"), placing=Placing(pins=("*",))))
    records = records_by_sha256(found)[sha("debian1")]
    assert sources_by_distance(found, records, "n5") == ["n4", "n1"]
    assert sources_by_distance(found, records, "n2") == ["n1", "n4"]
    assert other_fetching_nodes(found, records, "n2") == ["n3", "n5"]
    found = state(image(placing=Placing(replicas=4)))
    records = records_by_sha256(found)[sha("debian1")]
    assert other_fetching_nodes(found, records, "n3") == ["n4", "n5"], (
        "includes nodes that fetch replicas"
    )


def stored(*images: ImageRecord, days: int = 50, gib: int = 1) -> list[StoredReplica]:
    return [StoredReplica(image.sha256, gib * GIB, (100 - days) * DAY_MS) for image in images]


BOTH = ("n1", "n2")
OLD, NEW = image(holders=BOTH), image(version="2", holders=BOTH)


@pytest.mark.parametrize(
    ("rules", "reason"),
    [
        (ImageRules(), None),
        (ImageRules(unused_days=50), "no VM was started from the image for 50 days"),
        (ImageRules(unused_days=51), None),
        (ImageRules(versions=1), "1 newer versions exist"),
        (ImageRules(versions=2), None),
        (ImageRules(versions=1, replicas=2), None),
    ],
)
def test_replicas_are_evicted_by_age_and_by_version(rules: ImageRules, reason: str | None) -> None:
    found = plan_evictions(state(OLD, NEW, rules=rules), "n1", stored(OLD), MOSTLY_FREE)
    assert found == (() if reason is None else (Eviction(OLD.sha256, reason),))


def test_recently_used_or_requested_images_are_not_evicted() -> None:
    rules = ImageRules(unused_days=7, versions=1)
    used = with_launches(state(OLD, rules=rules), "debian", "n1", 1, 6)
    assert not plan_evictions(used, "n1", stored(OLD), MOSTLY_FREE)
    for placing in (Placing(prefetch=("*",)), Placing(pins=("n1",))):
        requested = state(replace(OLD, placing=placing), NEW, rules=rules)
        assert not plan_evictions(requested, "n1", stored(OLD), MOSTLY_FREE)


def test_full_store_evicts_the_least_recently_used_images() -> None:
    images = [image(str(number), holders=BOTH) for number in range(4)]
    last = image("last")
    found = with_launches(state(*images, last), images[0].name, "n1", 1, 0)
    replicas = [
        StoredReplica(record.sha256, 3 * GIB, number)
        for number, record in enumerate([*images, last])
    ]
    space = DiskSpace(total_bytes=100 * GIB, free_bytes=4 * GIB)
    evicted = plan_evictions(found, "n1", replicas, space)
    assert [eviction.sha256 for eviction in evicted] == [images[1].sha256, images[2].sha256]
    assert {eviction.reason for eviction in evicted} == {"the image store is full"}
    assert not plan_evictions(found, "n1", replicas, DiskSpace(100 * GIB, 5 * GIB)), "not full yet"


def test_space_is_freed_only_for_urgent_images() -> None:
    spare = image("spare", holders=BOTH)
    big = replace(image(), size_bytes=20 * GIB, holders=("n2",))
    space = DiskSpace(total_bytes=100 * GIB, free_bytes=19 * GIB)
    pinned = state(replace(big, placing=Placing(pins=("n1",))), spare)
    later = state(replace(big, placing=Placing(prefetch=("n1",))), spare)
    for found, is_evicted in ((pinned, True), (later, False)):
        urgent = wanted_images(found, "n1")
        assert bool(plan_evictions(found, "n1", stored(spare), space, urgent)) is is_evicted
        assert not images_that_fit(urgent, space)
    assert images_that_fit(wanted_images(pinned, "n1"), DiskSpace(100 * GIB, 20 * GIB))
    assert not images_that_fit(wanted_images(later, "n1"), DiskSpace(100 * GIB, 29 * GIB)), (
        "a tenth of the disk stays free"
    )


def test_eviction_and_fetching_converge() -> None:
    """An image that is evicted to free space is not fetched again immediately."""
    images = [
        image(str(number), holders=("n2",), placing=Placing(prefetch=("*",)))
        for number in range(12)
    ]
    pinned = replace(image(holders=("n2",), placing=Placing(pins=("n1",))), size_bytes=7 * GIB)
    found = state(pinned, *images)
    local: dict[str, int] = {}
    for _ in range(40):
        space = DiskSpace(12 * GIB, 12 * GIB - sum(local.values()))
        wanted_now = wanted_images(found, "n1")
        replicas = [StoredReplica(sha256, size, 0) for sha256, size in local.items()]
        evictions = plan_evictions(found, "n1", replicas, space, wanted_now)
        fetches = () if evictions else images_that_fit(wanted_now, space)
        if not evictions and not fetches:
            break
        for drop in evictions:
            del local[drop.sha256]
        local |= {want.sha256: want.size_bytes for want in fetches[:1]}
        found = replace(found, images=type(found.images)({
            key: replace(record, holders=("n1", "n2") if record.sha256 in local else ("n2",))
            for key, record in found.images.items()
        }))  # fmt: skip
    else:
        pytest.fail("eviction and fetching do not converge")
    assert pinned.sha256 in local
