"""An image crosses the link between two regions about once, and then spreads inside the region."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace

from blixard.dataplane.channel.ports import Link
from blixard.images.swarm.contacts import OTHER_LINKS_MAX, Contacts
from blixard.images.swarm.planner import RequestPlanner
from blixard.images.swarm.regions import CLAIM_SECONDS_MIN, SUPPLIER_SECONDS, RegionPlan
from blixard.model.transfer import Transfer
from tests.images.swarm.simulation import World

if TYPE_CHECKING:
    from tests.images.swarm.conftest import Lab

PIECES = 400
RATE = 24.0
LINK_RATE = RATE / 10
LINK_BYTES_PER_SECOND = 10_000_000


def planner_with_distant_source(region: RegionPlan, pieces: int = 0b11) -> RequestPlanner:
    planner = RequestPlanner(pieces, region=region)
    planner.join("far", 0.0, is_distant=True)
    planner.record_offer("far", pieces)
    return planner


def test_own_share_is_fetched_first_and_unclaimed_pieces_next() -> None:
    planner = planner_with_distant_source(RegionPlan(own_share=0b10))
    assert planner.next_requests("far", 0.0) == [1]
    assert planner.next_requests("far", 0.0) == [0]


def test_claimed_piece_is_fetched_only_after_the_first_claim_has_expired() -> None:
    planner = planner_with_distant_source(RegionPlan(), 0b1)
    for now in (0.0, CLAIM_SECONDS_MIN):
        planner.region.record_claims(0b1, now)
        assert planner.next_requests("far", now) == []
    assert planner.next_requests("far", CLAIM_SECONDS_MIN + 0.1) == [0]


def test_piece_of_a_nearby_node_is_fetched_from_afar_only_if_that_node_is_gone() -> None:
    planner = planner_with_distant_source(RegionPlan(), 0b1)
    planner.join("near", 0.0)
    planner.record_offer("near", 0b1)
    assert planner.next_requests("far", 0.0) == []
    planner.leave("near")
    assert planner.next_requests("far", 0.0) == [0]


def test_region_with_a_holder_uses_other_regions_only_while_the_holder_is_silent() -> None:
    planner = planner_with_distant_source(RegionPlan(suppliers=["holder"]), 0b1111)
    assert planner.next_requests("far", 0.0) == []
    first, _ = planner.next_requests("far", SUPPLIER_SECONDS)
    planner.record_arrival("far", first, SUPPLIER_SECONDS + 1)
    planner.join("holder", SUPPLIER_SECONDS + 1)
    planner.mark_super_seeding("holder", SUPPLIER_SECONDS + 1)
    assert planner.next_requests("far", SUPPLIER_SECONDS + 1) == []


def test_node_that_can_use_patches_prefers_a_distant_holder() -> None:
    planner = planner_with_distant_source(RegionPlan(prefers_holders=True), 0b1)
    planner.join("holder", 0.0, is_distant=True, is_holder=True)
    assert planner.next_requests("far", 0.0) == []
    planner.leave("holder")
    assert planner.next_requests("far", 0.0) == [0]


def test_distant_nodes_never_take_the_link_of_a_nearby_node_that_starts_late() -> None:
    distant = [f"far{number}" for number in range(2 * OTHER_LINKS_MAX)]
    contacts = Contacts([], ["near", *distant], distant)
    contacts.take_due(0.0)
    contacts.record_failure("near", "the image is absent", 0.0)
    assert contacts.take_due(0.1) == []
    assert contacts.take_due(1.0) == ["near"]


def two_regions(*, holders: int = 1, local: int = 3, far: int = 4, pieces: int = PIECES) -> World:
    world = World(pieces)
    world.region_link_rate = LINK_RATE
    for number in range(holders):
        world.add(f"holder{number}", is_seed=True, up=RATE, down=RATE)
    for number in range(local):
        world.add(f"local{number}", up=RATE, down=RATE)
    for number in range(far):
        world.add(f"far{number}", up=RATE, down=RATE, region=1)
    return world


def assert_crosses_about_once(world: World) -> None:
    world.run()
    done_at = max(node.done_at for node in world.nodes.values() if node.traits.can_finish)
    assert world.crossings / PIECES < 1.06
    assert done_at / (PIECES / LINK_RATE) < 1.1


@pytest.mark.parametrize(("holders", "local", "far"), [(1, 3, 4), (4, 0, 4), (1, 3, 1)])
def test_each_piece_crosses_about_once(holders: int, local: int, far: int) -> None:
    assert_crosses_about_once(two_regions(holders=holders, local=local, far=far))


@pytest.mark.long
def test_each_piece_crosses_about_once_into_a_large_region() -> None:
    assert_crosses_about_once(two_regions(far=30))


@pytest.mark.parametrize(
    ("node", "trait", "value"),
    [
        ("far0", "dies_at", 0.0),
        ("far3", "dies_at", 40.0),
        ("far1", "freezes_at", 40.0),
        ("far2", "joins_at", 80.0),
    ],
)
def test_failed_or_late_node_costs_little(node: str, trait: str, value: float) -> None:
    world = two_regions(local=1)
    setattr(world.nodes[node].traits, trait, value)
    assert_crosses_about_once(world)


@pytest.mark.slow
def test_very_slow_link_does_not_make_the_sources_look_stalled() -> None:
    world = two_regions(far=8, pieces=200)
    world.region_link_rate = 0.5
    world.run()
    assert not any(node.planner.missing for node in world.nodes.values())
    assert world.crossings / world.count < 1.5


@pytest.mark.slow
def test_real_stores_in_a_far_region_fetch_each_piece_from_afar_about_once(lab: Lab) -> None:
    lab.add_seed("origin")
    names = ("b", "c", "d")
    swarms = {name: lab.add(name) for name in names}
    last: dict[str, Transfer] = {}

    def fetch(name: str) -> None:
        order = replace(
            lab.order("origin", others=names),
            near=tuple(peer for peer in names if peer != name),
            distant=("origin",),
        )
        swarms[name].fetch(order, lambda transfer: last.update({name: transfer}))

    shared_link = threading.Lock()

    def slow_down(peer: str, link: Link) -> Link:
        receive = link.receive

        def receive_slowly() -> tuple[bytes, memoryview] | None:
            frame = receive()
            with shared_link:
                time.sleep(len(frame[1]) / LINK_BYTES_PER_SECOND if frame else 0)
            return frame

        if peer == "origin":
            link.receive = receive_slowly  # type: ignore[method-assign]
        return link

    lab.network.wrap = slow_down
    with ThreadPoolExecutor(len(names)) as pool:
        list(pool.map(fetch, names))
    assert all(lab.has_image(name) for name in names)
    sources = [source for transfer in last.values() for source in transfer.sources]
    crossed = sum(source.bytes for source in sources if source.node == "origin")
    assert crossed < 1.3 * len(lab.content), "without claims, it is 3 times the image"
