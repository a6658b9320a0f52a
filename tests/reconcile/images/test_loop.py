"""Automatic image replication and eviction, with real stores and a shared log."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator

import pytest

from blixard.images.blobs.stored import StoredImage
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageRules, Placing
from blixard.model.replicated import commands as c
from blixard.model.transfer import Priority
from tests.reconcile.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.images.image_nodes import ImageNode, image_nodes
from tests.support.waiting import until

SHA = hashlib.sha256(CONTENT).hexdigest()


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.reconcile.images.loop.RETRY_SECONDS", (0.01, 0.02))


@pytest.fixture
async def nodes(node: InProcessNode) -> AsyncIterator[dict[str, ImageNode]]:
    async with image_nodes(node, "n2", "n3") as created:
        yield created


def replica_nodes(node: InProcessNode) -> tuple[str, ...]:
    return node.state.images["tiny:1"].holders


async def place(node: InProcessNode, after: Placing) -> None:
    before = node.state.images["tiny:1"].placed
    body = c.PlaceImage(name="tiny", version="1", before=before, after=after)
    assert (await node.propose(body)).code is None


async def wait_for_replicas(node: InProcessNode, *names: str) -> None:
    await node.until(lambda: replica_nodes(node) == names)


async def test_image_is_replicated_to_the_configured_count(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    await node.propose(c.SetImageRules(rules=ImageRules(replicas=3)))
    await wait_for_replicas(node, "n1", "n2", "n3")
    for peer in nodes.values():
        assert peer.store.path(SHA).read_bytes() == CONTENT
        assert [order.priority for order in peer.mover.orders] == [Priority.REPLICA]


async def test_prefetch_request_is_cleared_when_done(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    await place(node, Placing(prefetch=("n3",)))
    await wait_for_replicas(node, "n1", "n3")
    assert node.state.images["tiny:1"].placed == Placing()


async def test_node_without_free_space_does_not_fetch_the_image(
    node: InProcessNode, nodes: dict[str, ImageNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def full() -> tuple[int, int]:
        return 100, 10

    monkeypatch.setattr(nodes["n2"].store, "usage", full)
    await place(node, Placing(pins=("n2", "n3")))
    await wait_for_replicas(node, "n1", "n3")
    assert not nodes["n2"].mover.orders


async def test_failed_transfer_is_retried(node: InProcessNode, nodes: dict[str, ImageNode]) -> None:
    nodes["n2"].mover.unreachable = {"n1"}
    await place(node, Placing(pins=("n2",)))
    await until(lambda: len(nodes["n2"].mover.orders) > 2)
    nodes["n2"].mover.unreachable = set()
    await wait_for_replicas(node, "n1", "n2")


async def test_cancelled_transfer_is_not_restarted_until_requested_again(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    mover = nodes["n2"].mover
    mover.gate.clear()
    await place(node, Placing(pins=("n2",)))
    await until(lambda: bool(mover.transfers()))
    await mover.cancel(SHA)
    await until(lambda: not mover.transfers())
    await place(node, Placing(pins=("n2", "n3")))  # a new request
    await wait_for_replicas(node, "n1", "n2", "n3")
    assert len(mover.orders) == 2


async def test_unrecorded_replica_is_recorded(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    """This state results from a crash between storing and recording a replica."""
    upload = await nodes["n2"].store.begin(size=None)
    async with upload:
        await upload.write(CONTENT)
        await upload.commit()
    await place(node, Placing(replicas=1))  # any change wakes the loop
    await wait_for_replicas(node, "n1", "n2")
    assert not nodes["n2"].mover.orders


async def test_drop_is_refused_when_no_other_replica_is_reachable(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    await place(node, Placing(pins=("*",)))
    await wait_for_replicas(node, "n1", "n2", "n3")
    await place(node, Placing())
    await drop_when_unused(nodes["n2"])
    assert not await nodes["n2"].store.is_intact(SHA)
    nodes["n3"].mover.unreachable = {"n1"}
    with pytest.raises(BlixardError, match="reachable nodes that share a replica: none") as refusal:
        await drop_when_unused(nodes["n3"])
    assert refusal.value.code is Code.FAILED_PRECONDITION
    assert await nodes["n3"].store.is_intact(SHA)
    await wait_for_replicas(node, "n1", "n3")


async def test_replica_in_use_cannot_be_dropped(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    async with nodes["n2"].replicas.hold(SHA) as path:
        assert path.read_bytes() == CONTENT
        with pytest.raises(BlixardError, match="is in use on n2"):
            await nodes["n2"].replicas.drop(SHA)
    await drop_when_unused(nodes["n2"])
    assert replica_nodes(node) == ("n1",)


async def test_old_versions_are_evicted_by_the_image_rules(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    await nodes["n2"].replicas.fetch_and_record(SHA, Priority.PREFETCH)
    await node.upload(CONTENT + b"2", version="2")
    await node.propose(c.SetImageRules(rules=ImageRules(versions=1, predict=False)))
    await until(lambda: len(replica_nodes(node)) == 1)


async def drop_when_unused(node: ImageNode) -> None:
    """Drop the replica, with retries: a new replica stays in use briefly after it is recorded."""
    async with asyncio.timeout(30):
        while True:
            try:
                return await node.replicas.drop(SHA)
            except BlixardError as error:
                if "is in use" not in error.message:
                    raise
            await asyncio.sleep(0.01)


async def test_replica_that_was_just_dropped_is_not_fetched_again(
    node: InProcessNode, nodes: dict[str, ImageNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The record of a replica is removed before its file, so a file listing can be stale."""
    n2 = nodes["n2"]
    await n2.replicas.fetch_and_record(SHA, Priority.REPLICA)
    before, passes = await n2.store.list(), asyncio.Semaphore(0)
    await n2.replicas.drop(SHA)
    n2.mover.orders.clear()

    async def stale_list() -> tuple[StoredImage, ...]:
        passes.release()
        return before

    monkeypatch.setattr(n2.store, "list", stale_list)
    for days in (1, 2):  # the second pass starts after the first has ended
        await node.propose(c.SetImageRules(rules=ImageRules(unused_days=days)))
        async with asyncio.timeout(30):
            await passes.acquire()
    assert not n2.mover.orders
    assert replica_nodes(node) == ("n1",)
