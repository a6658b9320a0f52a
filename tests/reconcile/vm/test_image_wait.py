"""A VM on a node that lacks its image starts after the image has been fetched."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Placing
from blixard.model.transfer import Priority
from blixard.model.vm import DesiredState, Power, VmSpec, VmState, WaitCondition
from blixard.reconcile.images.replicas import ImageReplicaPorts
from tests.reconcile.conftest import CONTENT
from tests.reconcile.images.test_loop import place
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.images.image_nodes import ImageNode, StoreMover, image_nodes

SHA = hashlib.sha256(CONTENT).hexdigest()


@pytest.fixture
async def image_source(node: InProcessNode) -> AsyncIterator[ImageNode]:
    """Return n2, the only node that has the image."""
    async with image_nodes(node, "n2") as created:
        await created["n2"].replicas.fetch_and_record(SHA, Priority.REPLICA)
        await node.runtime.node_ctx.image_ports.image_replicas.drop(SHA)
        assert node.state.images["tiny:1"].holders == ("n2",)
        yield created["n2"]


def mover(node: InProcessNode) -> StoreMover:
    found = node.peers.mover
    assert isinstance(found, StoreMover)
    return found


async def create(node: InProcessNode, on_node: str = "n1", **spec: object) -> r.VmReply:
    vm_spec = VmSpec(name="web1", image="tiny:1", memory_mib=64, **spec)  # type: ignore[arg-type]
    request = r.CreateVmRequest(spec=vm_spec, power=Power.RUNNING, on_node=on_node)
    reply: r.VmReply = await node.call("VmService/CreateVm", request)
    return reply


async def test_the_image_is_fetched_first(node: InProcessNode, image_source: ImageNode) -> None:
    mover(node).gate.clear()
    await create(node)
    progress = "from n2: 4.0 KiB of 4.0 KiB"
    await node.until(lambda: node.vm("web1").report.message.endswith(progress))
    assert "fetching image tiny:1" in node.vm("web1").report.message
    assert node.vm("web1").state is VmState.CREATING
    mover(node).gate.set()
    seen = await node.wait("web1", WaitCondition.RUNNING)
    assert seen.vm is not None
    assert seen.vm.status.message == ""
    assert [order.priority for order in mover(node).orders] == [Priority.BOOT]
    assert node.state.images["tiny:1"].holders == ("n1", "n2")


async def test_unavailable_image_is_reported_and_retried(
    node: InProcessNode, image_source: ImageNode
) -> None:
    mover(node).unreachable = {"n2"}
    await create(node)
    await node.until(lambda: "none of n2 answers" in node.vm("web1").report.message)
    mover(node).unreachable = set()
    await node.wait("web1", WaitCondition.RUNNING)


async def test_a_cancelled_transfer_fails_the_vm_until_it_is_started_again(
    node: InProcessNode, image_source: ImageNode
) -> None:
    mover(node).gate.clear()
    await create(node)
    await node.until(lambda: "fetching" in node.vm("web1").report.message)
    await mover(node).cancel(SHA)
    with pytest.raises(BlixardError, match="VM web1 failed: the transfer was cancelled"):
        await node.wait("web1", WaitCondition.RUNNING)
    await node.call("VmService/StartVm", r.StartVmRequest(name="web1"))
    await node.wait("web1", WaitCondition.RUNNING)


async def test_missing_image_file_is_fetched_again_at_start(
    node: InProcessNode, image_source: ImageNode
) -> None:
    await create(node)
    await node.wait("web1", WaitCondition.RUNNING)
    await node.apply("web1", state=DesiredState.STOPPED, force=True)
    await node.wait("web1", WaitCondition.STOPPED)
    path = node.images.path(SHA)
    path.unlink()
    await node.call("VmService/StartVm", r.StartVmRequest(name="web1"))
    await node.wait("web1", WaitCondition.RUNNING)
    assert path.read_bytes() == CONTENT


async def test_cdrom_image_is_fetched_too(node: InProcessNode, image_source: ImageNode) -> None:
    await node.upload(b"disk" * 512, name="root")
    on = DesiredState.STARTED
    await node.apply("web2", image="root", cdrom="tiny:1", memory_mib=64, state=on)
    await node.wait("web2", WaitCondition.RUNNING)
    assert [order.sha256 for order in mover(node).orders] == [SHA]


async def test_unknown_node_is_refused(node: InProcessNode, image_source: ImageNode) -> None:
    with pytest.raises(BlixardError, match=r"there is no node n9 \(nodes: n1, n2\)") as refusal:
        await create(node, "n9")
    assert (refusal.value.code, refusal.value.field) == (Code.NOT_FOUND, "on_node")


async def test_placement_prefers_the_node_that_has_the_image(
    node: InProcessNode, image_source: ImageNode
) -> None:
    reply = await create(node, "")
    assert reply.vm is not None
    assert reply.vm.node == "n2"


async def test_an_import_keeps_its_file_until_it_is_recorded(
    node: InProcessNode, image_source: ImageNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A concurrent drop is refused locally, without asking other nodes."""
    ports: ImageReplicaPorts = node.runtime.node_ctx.image_ports.image_replicas._ports
    refusals = []
    commit = node.node.consensus.propose

    async def racing(payload: bytes) -> object:
        if b"put_image" in payload:
            with pytest.raises(BlixardError) as refusal:
                await node.runtime.node_ctx.image_ports.image_replicas.drop(SHA)
            refusals.append(refusal.value.message)
        return await commit(payload)

    monkeypatch.setattr(node.node.consensus, "propose", racing)
    await node.upload(CONTENT, version="again")
    assert refusals
    assert "is in use on n1" in refusals[0]
    assert await ports.images.is_intact(SHA)
    await place(node, Placing(replicas=1))
