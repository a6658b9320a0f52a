"""The volume loop: retries, restarts and idle behaviour."""

from __future__ import annotations

import asyncio

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord
from blixard.model.volume import VolumeRecord, VolumeState
from tests.support.clusters.in_process_node import InProcessNode

FILE_CALLS = ("create_volume", "volume_bytes", "grow_volume", "remove_volume")


async def create(node: InProcessNode, name: str = "data") -> None:
    request = r.CreateVolumeRequest(name=name, size_mib=8)
    await node.call("VolumeService/CreateVolume", request)


async def wait_ready(node: InProcessNode, name: str = "data") -> VolumeRecord:
    await node.until(lambda: node.state.volumes[name].state is VolumeState.READY)
    return node.state.volumes[name]


def calls(node: InProcessNode) -> int:
    return sum(node.calls[name] for name in FILE_CALLS)


async def test_idle_loop_makes_no_backend_calls(node: InProcessNode) -> None:
    for name in ("a", "b"):
        await create(node, name)
        await wait_ready(node, name)
    before, applied = calls(node), node.node.consensus.applied_index
    await asyncio.sleep(0.2)  # longer than the retry interval
    assert (calls(node), node.node.consensus.applied_index) == (before, applied)
    await create(node, "c")
    await wait_ready(node, "c")
    assert calls(node) == before + 2, "other volumes are not checked"


async def test_volumes_of_other_nodes_are_ignored(node: InProcessNode) -> None:
    other = VolumeRecord(name="far", uuid="v-far", node="n2", size_mib=8)
    await node.node.consensus.propose(
        c.encode(
            c.Command(level=2, at_ms=1, proposer="n2", body=c.PutNode(node=NodeRecord(name="n2")))
        )
    )
    await node.node.propose(c.CreateVolume(volume=other))
    await create(node)
    await wait_ready(node)
    assert node.state.volumes["far"].state is VolumeState.CREATING
    assert len([*(node.root / "volumes").iterdir()]) == 1


async def test_transient_error_is_retried_without_failing_the_volume(node: InProcessNode) -> None:
    node.fail = lambda op, _: (
        BlixardError(Code.UNAVAILABLE, "away") if op == "create_volume" else None
    )
    await create(node)
    await node.until(lambda: "away" in node.state.volumes["data"].report.message)
    assert node.state.volumes["data"].state is VolumeState.CREATING
    node.fail = lambda op, _: None
    assert (await wait_ready(node)).report.message == ""


async def test_failed_report_is_retried(node: InProcessNode) -> None:
    consensus, refusals = node.node.consensus, 0
    propose = consensus.propose

    async def full(payload: bytes) -> object:
        nonlocal refusals
        if b"report_volume" in payload and refusals < 3:
            refusals += 1
            raise BlixardError(Code.UNAVAILABLE, "the log's disk is full")
        return await propose(payload)

    consensus.propose = full  # type: ignore[method-assign]
    await create(node)
    await wait_ready(node)
    assert refusals == 3
    assert node.calls["create_volume"] == 1, "the existing file is reused"


async def test_interrupted_deletion_is_completed(node: InProcessNode) -> None:
    await create(node)
    volume = await wait_ready(node)
    (file,) = (node.root / "volumes").iterdir()
    await node.stop()
    await node.start(serve=False)
    await node.node.propose(c.DeleteVolume(name="data", expect_revision=volume.revision))
    file.unlink()  # as if killed before the report
    await node.stop()
    await node.start()
    await node.until(lambda: "data" not in node.state.volumes)


async def test_recreated_volume_gets_a_new_file(node: InProcessNode) -> None:
    await create(node)
    first = await wait_ready(node)
    await node.call("VolumeService/DeleteVolume", r.DeleteVolumeRequest(name="data"))
    await node.until(lambda: "data" not in node.state.volumes)
    await create(node)
    second = await wait_ready(node)
    assert first.uuid != second.uuid
    assert [path.stem for path in (node.root / "volumes").iterdir()] == [second.uuid]
    stale = c.RemoveVolume(name="data", uuid=first.uuid)
    assert (await node.node.propose(stale)).code is Code.NOT_FOUND
    assert node.state.volumes["data"] == second
