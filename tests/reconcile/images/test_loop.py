"""Images come to nodes and go from them by themselves: real stores, one log."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Callable

import pytest

from blixard.images.blobs.stored import StoredImage
from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageRules, Placing
from blixard.model.transfer import Priority
from tests.reconcile.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.images.image_nodes import ImageNode, image_nodes

SHA = hashlib.sha256(CONTENT).hexdigest()


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.reconcile.images.loop.RETRY_SECONDS", (0.01, 0.02))


@pytest.fixture
async def nodes(node: InProcessNode) -> AsyncIterator[dict[str, ImageNode]]:
    async with image_nodes(node, "n2", "n3") as made:
        yield made


def holders(node: InProcessNode) -> tuple[str, ...]:
    return node.state.images["tiny:1"].holders


async def place(node: InProcessNode, after: Placing) -> None:
    before = node.state.images["tiny:1"].placed
    body = c.PlaceImage(name="tiny", version="1", before=before, after=after)
    assert (await node.propose(body)).code is None


async def held_by(node: InProcessNode, *names: str) -> None:
    await node.until(lambda: holders(node) == names)


async def test_as_many_copies_are_made_as_the_rules_say(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    await node.propose(c.SetImageRules(rules=ImageRules(replicas=3)))
    await held_by(node, "n1", "n2", "n3")
    for one in nodes.values():
        assert one.store.path(SHA).read_bytes() == CONTENT
        assert [order.priority for order in one.mover.orders] == [Priority.REPLICA]


async def test_an_order_to_prefetch_is_forgotten_once_it_is_done(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    await place(node, Placing(prefetch=("n3",)))
    await held_by(node, "n1", "n3")
    assert node.state.images["tiny:1"].placed == Placing()


async def test_who_has_no_room_for_it_leaves_it(
    node: InProcessNode, nodes: dict[str, ImageNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def full() -> tuple[int, int]:
        return 100, 10

    monkeypatch.setattr(nodes["n2"].store, "usage", full)
    await place(node, Placing(pins=("n2", "n3")))
    await held_by(node, "n1", "n3")
    assert not nodes["n2"].mover.orders


async def test_a_transfer_that_fails_is_tried_again(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    nodes["n2"].mover.unreachable = {"n1"}
    await place(node, Placing(pins=("n2",)))
    await until(lambda: len(nodes["n2"].mover.orders) > 2)
    nodes["n2"].mover.unreachable = set()
    await held_by(node, "n1", "n2")


async def test_what_a_person_cancels_is_not_begun_again(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    mover = nodes["n2"].mover
    mover.gate.clear()
    await place(node, Placing(pins=("n2",)))
    await until(lambda: bool(mover.transfers()))
    await mover.cancel(SHA)
    await until(lambda: not mover.transfers())
    await place(node, Placing(pins=("n2", "n3")))  # somebody asks again
    await held_by(node, "n1", "n2", "n3")
    assert len(mover.orders) == 2


async def test_a_copy_that_nobody_knows_of_is_made_known(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    """As after a crash between the two."""
    upload = await nodes["n2"].store.begin(size=None)
    async with upload:
        await upload.write(CONTENT)
        await upload.commit()
    await place(node, Placing(replicas=1))  # anything that makes it look
    await held_by(node, "n1", "n2")
    assert not nodes["n2"].mover.orders


async def test_two_holders_that_go_at_once_leave_one_copy(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    await place(node, Placing(pins=("*",)))
    await held_by(node, "n1", "n2", "n3")
    await place(node, Placing())
    await given_up(nodes["n2"])
    assert not await nodes["n2"].store.is_intact(SHA)
    nodes["n3"].mover.unreachable = {"n1"}
    with pytest.raises(BlixardError, match="nodes that share one and answer: none") as refusal:
        await given_up(nodes["n3"])
    assert refusal.value.code is Code.FAILED_PRECONDITION
    assert await nodes["n3"].store.is_intact(SHA)
    await held_by(node, "n1", "n3")


async def test_a_copy_in_use_stays(node: InProcessNode, nodes: dict[str, ImageNode]) -> None:
    async with nodes["n2"].replicas.hold(SHA) as path:
        assert path.read_bytes() == CONTENT
        with pytest.raises(BlixardError, match="is in use on n2"):
            await nodes["n2"].replicas.drop(SHA)
    await given_up(nodes["n2"])
    assert holders(node) == ("n1",)


async def test_old_copies_go_by_the_rules(node: InProcessNode, nodes: dict[str, ImageNode]) -> None:
    await nodes["n2"].replicas.fetch_and_record(SHA, Priority.PREFETCH)
    await node.upload(CONTENT + b"2", version="2")
    await node.propose(c.SetImageRules(rules=ImageRules(versions=1, predict=False)))
    await until(lambda: len(holders(node)) == 1)


async def given_up(node: ImageNode) -> None:
    """A copy that has just come is held a moment longer than the cluster knows of it."""
    async with asyncio.timeout(30):
        while True:
            try:
                return await node.replicas.drop(SHA)
            except BlixardError as error:
                if "is in use" not in error.message:
                    raise
            await asyncio.sleep(0.01)


async def until(holds: Callable[[], bool]) -> None:
    """No event says how a mover stands."""
    async with asyncio.timeout(30):
        while not holds():
            await asyncio.sleep(0.01)


async def test_a_copy_that_has_just_gone_is_not_fetched_again(
    node: InProcessNode, nodes: dict[str, ImageNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The state says first that it is no copy any more, and then its file goes."""
    n2 = nodes["n2"]
    await n2.replicas.fetch_and_record(SHA, Priority.REPLICA)
    before, looks = await n2.store.list(), asyncio.Semaphore(0)
    await n2.replicas.drop(SHA)
    n2.mover.orders.clear()

    async def as_before() -> tuple[StoredImage, ...]:
        looks.release()
        return before

    monkeypatch.setattr(n2.store, "list", as_before)
    for days in (1, 2):  # the second look begins after the end of the first
        await node.propose(c.SetImageRules(rules=ImageRules(unused_days=days)))
        async with asyncio.timeout(30):
            await looks.acquire()
    assert not n2.mover.orders
    assert holders(node) == ("n1",)
