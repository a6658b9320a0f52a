"""The methods for image replicas, on a node with two peers."""

from __future__ import annotations

import asyncio
import hashlib
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image, ImageRules, Placing
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord
from blixard.model.transfer import Priority, TransferPhase
from blixard.services.images import transfers as image_transfers
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.images.image_nodes import ImageNode, image_nodes

SHA = hashlib.sha256(CONTENT).hexdigest()


@pytest.fixture
async def nodes(node: InProcessNode) -> AsyncIterator[dict[str, ImageNode]]:
    async with image_nodes(node, "n2", "n3") as peers:
        yield peers


async def call_image(node: InProcessNode, method: str, /, **fields: Any) -> Any:
    """Call a method for tiny:1."""
    service = "ClusterService" if "Rules" in method else "VmImageService"
    cls: type[Value] = getattr(r, f"{method}Request")
    known = {"name": "tiny", "version": "1"} if "name" in cls.__struct_fields__ else {}
    return await node.call(f"{service}/{method}", cls(**known | fields))


async def placed(node: InProcessNode, method: str, /, **fields: Any) -> Placing:
    reply = await call_image(node, method, **fields)
    assert isinstance(reply.image, Image)
    return reply.image.placing


async def refused(node: InProcessNode, method: str, /, **fields: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call_image(node, method, **fields)
    return caught.value


async def test_pins_and_prefetches_are_added_and_removed(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    for item in nodes.values():
        item.mover.unreachable = {"n1"}
    both = {"on": ("n3", "n2")}
    assert await placed(node, "PinVmImage", **both) == Placing(pins=("n2", "n3"))
    assert not (await call_image(node, "PinVmImage", on=("n2",))).changed
    await placed(node, "PrefetchVmImage", on=("zone=a", "n1", "n2"))
    expected = Placing(pins=("n3",), prefetch=("n2", "zone=a"))
    assert await placed(node, "PinVmImage", on=("n2",), unpin=True) == expected, "n1 has it"
    assert await placed(node, "PinVmImage", unpin=True) == Placing(prefetch=("n2", "zone=a"))
    assert await placed(node, "PrefetchVmImage", on=("n2",), cancel=True) == Placing(
        prefetch=("zone=a",)
    )
    assert await placed(node, "PrefetchVmImage", cancel=True) == Placing()


async def test_replica_count_is_reached_and_invalid_placements_are_refused(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    assert await placed(node, "ReplicateVmImage", replicas=2) == Placing(replicas=2)
    await node.until(lambda: len(node.state.images["tiny:1"].holders) == 2)
    error = await refused(node, "ReplicateVmImage", replicas=4)
    assert error.message == "4 replicas require 4 nodes, but the cluster has 3"
    assert (await refused(node, "ReplicateVmImage", name="none")).code is Code.NOT_FOUND
    error = await refused(node, "PinVmImage", on=("n9",))
    assert "there is no node n9 (nodes: n1, n2, n3); to select by label, use KEY=VALUE" in str(
        error
    )


async def test_only_the_image_rules_in_the_mask_change(node: InProcessNode) -> None:
    rules = ImageRules(versions=3, predict=False)
    reply = await call_image(node, "SetImageRules", rules=rules, update_mask=("versions",))
    assert (reply.rules, reply.changed) == (ImageRules(versions=3), True)
    again = await call_image(node, "SetImageRules", rules=rules, update_mask=("versions",))
    assert not again.changed
    assert (await call_image(node, "GetImageRules")).rules == ImageRules(versions=3)
    many = ImageRules(replicas=2)
    error = await refused(node, "SetImageRules", rules=many, update_mask=("replicas",))
    assert error.field == "rules.replicas"


async def test_replicas_of_a_node_are_listed_with_their_reason(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    await node.upload(CONTENT, version="again")
    await node.upload(b"spare" * 100, name="spare")
    await node.apply("web1", image="tiny", memory_mib=64)
    reply = await call_image(node, "ListVmImageCopies")
    assert (reply.node, reply.used_bytes > 0, reply.free_bytes > 0) == ("n1", True, True)
    reasons = {copy.images: copy.reason for copy in reply.copies}
    assert reasons == {
        ("tiny:1", "tiny:again"): "VM web1 needs the image",
        ("spare:1",): "the only replica",
    }
    (replica,) = (await call_image(node, "ListVmImageCopies", sha256=SHA)).copies
    assert (replica.sha256, replica.damaged) == (SHA, False)
    assert (await refused(node, "ListVmImageCopies", node="n9")).code is Code.NOT_FOUND
    assert (await refused(node, "ListVmImageCopies", node="n2")).code is Code.UNAVAILABLE


async def test_replica_is_listed_as_evictable_only_if_it_can_be_dropped(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    async def reason() -> str:
        (replica,) = (await call_image(node, "ListVmImageCopies", sha256=SHA)).copies
        return replica.reason

    assert await reason() == "the only replica"
    await nodes["n2"].replicas.fetch_and_record(SHA, Priority.REPLICA)
    assert await reason() == ""
    await call_image(node, "SetImageRules", rules=ImageRules(replicas=2), update_mask=("replicas",))
    assert await reason() == "too few other replicas"


async def test_replica_can_be_dropped_only_if_another_exists(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    error = await refused(node, "DropVmImageCopy")
    assert "needs 1 complete replicas besides the one on n1" in error.message
    await nodes["n2"].replicas.fetch_and_record(SHA, Priority.REPLICA)
    reply = await call_image(node, "DropVmImageCopy")
    assert (reply.changed, reply.image.holders) == (True, ("n2",))
    assert not await node.images.is_intact(SHA)
    assert not (await call_image(node, "DropVmImageCopy", node="n1")).changed


async def start_gated_transfer(node: InProcessNode, nodes: dict[str, ImageNode]) -> Any:
    """Start a transfer from n2 that waits for the mover's gate, and return the mover."""
    await nodes["n2"].replicas.fetch_and_record(SHA, Priority.REPLICA)
    await call_image(node, "DropVmImageCopy")
    mover: Any = node.peers.mover
    mover.gate.clear()
    await call_image(node, "PinVmImage", on=("n1",))
    return mover


async def test_transfers_are_listed_watched_and_cancelled(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    await start_gated_transfer(node, nodes)
    watched = node.stream(
        "VmImageService/WatchImageTransfers", r.WatchImageTransfersRequest(name="tiny")
    )
    async with aclosing(watched) as items:  # type: ignore[type-var]
        async for item in items:
            assert item.silent == ("n2", "n3"), "they have no listeners"
            (transfer,) = item.transfers
            assert (transfer.image, transfer.node) == ("tiny:1", "n1")
            assert (transfer.reason, transfer.priority) == ("pinned on n1", Priority.REPLICA)
            if transfer.phase is TransferPhase.FETCHING:
                break
    assert [(source.node, source.bytes) for source in transfer.sources] == [("n2", len(CONTENT))]
    assert (await refused(node, "ListImageTransfers", name="other")).code is Code.NOT_FOUND
    assert (await call_image(node, "CancelImageTransfer")).changed
    await node.until(lambda: True)
    (due,) = (await call_image(node, "ListImageTransfers", node="n1")).transfers
    assert due.phase in {TransferPhase.WAITING, TransferPhase.FETCHING}


async def test_watch_polls_idle_nodes_less_often(
    node: InProcessNode, nodes: dict[str, ImageNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cluster may have a thousand idle nodes."""
    monkeypatch.setattr(image_transfers, "POLL_SECONDS", 0.001)
    monkeypatch.setattr(image_transfers, "KEEPALIVE_SECONDS", 0.0)
    requests, answer = Counter[str](), node.peers.answer

    async def counted(name: str, request: Value) -> Value:
        requests[name] += 1
        return await answer(name, request)

    node.peers.answer = counted
    nodes["n2"].mover.unreachable = {"n1"}
    await call_image(node, "PinVmImage", on=("n2",))
    watched = node.stream("VmImageService/WatchImageTransfers", r.WatchImageTransfersRequest())
    async with aclosing(watched) as items:  # type: ignore[type-var]
        async for _ in items:
            if requests["n2"] == 30:
                break
    assert requests["n3"] == 3


async def test_apply_sets_the_placement_of_an_image(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    wanted = {
        "sha256": SHA,
        "placing": Placing(replicas=3, pins=("n2",), prefetch=("n1",)),
        "placing_mask": ("replicas", "pins"),
    }
    dry = await call_image(node, "ApplyVmImage", **wanted, dry_run=True)
    assert dry.changed
    assert dry.after == dry.before + "replicas: 3\npins:\n- n2\n"
    done = await call_image(node, "ApplyVmImage", **wanted, metadata={"os": "none"})
    assert done.image.placing == Placing(replicas=3, pins=("n2",))
    assert done.image.metadata == {"os": "none"}
    again = await call_image(node, "ApplyVmImage", **wanted)
    assert (again.changed, again.before) == (False, again.after)
    assert not (await call_image(node, "ApplyVmImage", sha256=SHA)).changed, (
        "omitted fields are kept"
    )
    new = await call_image(node, "ApplyVmImage", **wanted, version="2")
    assert new.image.placing == done.image.placing


async def test_name_and_hash_that_disagree_are_refused(node: InProcessNode) -> None:
    error = await refused(node, "GetVmImage", sha256="ab" * 32)
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "sha256")
    assert error.message == f"image tiny:1 has sha256 {SHA}, not {'ab' * 32}"


async def test_node_with_image_sharing_disabled_cannot_fetch_images(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    """n1 has the image but too little memory; n2 and n3 have memory but cannot fetch it."""
    for name in nodes:
        record = NodeRecord(name=name, memory_mib=1 << 20, image_sharing=False)
        await node.propose(c.PutNode(node=record), name)
    too_much = node.state.nodes["n1"].memory_mib + 1
    with pytest.raises(BlixardError) as caught:
        await node.apply("web1", image="tiny", memory_mib=too_much)
    assert f"n1: spec.memory_mib: {too_much} MiB of memory do not fit" in caught.value.message
    reason = (
        "cannot be fetched, because p2p.enable_image_sharing is false on that node: import the "
        "image on that node too"
    )
    assert f"n2: spec.image: image tiny:1 is not on node n2 and {reason}" in caught.value.message
    error = await refused(node, "PinVmImage", on=("n2",))
    assert (
        error.message
        == "node n2 cannot fetch images: p2p.enable_image_sharing is false on that node"
    )
    assert await placed(node, "PinVmImage", on=("*",)) == Placing(pins=("*",))


async def test_deleting_an_image_ends_its_transfer(
    node: InProcessNode, nodes: dict[str, ImageNode]
) -> None:
    mover = await start_gated_transfer(node, nodes)
    while not mover.transfers():
        await asyncio.sleep(0.01)
    await call_image(node, "DeleteVmImage")
    async with asyncio.timeout(30):
        while mover.transfers():
            await asyncio.sleep(0.01)
    assert not await node.images.is_intact(SHA)


async def test_stored_content_without_a_record_is_removed(node: InProcessNode) -> None:
    async with await node.images.begin(size=3) as upload:
        await upload.write(b"new")
        late = await upload.commit()
    await call_image(node, "SetImageRules", rules=ImageRules(versions=3), update_mask=("versions",))
    async with asyncio.timeout(30):
        while await node.images.is_intact(late.sha256):
            await asyncio.sleep(0.01)
    assert await node.images.is_intact(SHA)
