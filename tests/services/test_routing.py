"""Routing of calls between two nodes, including the failure of the node that handles a call."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec.structs import replace as changed

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.vm import DesiredState, Power, VmSpec, WaitCondition
from blixard.schema.methods import Effect
from blixard.services.base.call import Call
from blixard.services.routing import Router
from tests.services.two_nodes import Pair, pair
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.tasks import start_task
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher

TIMEOUT_SECONDS = 60.0


@pytest.fixture
async def both(node: InProcessNode, tmp_path: Path) -> AsyncIterator[Pair]:
    async with pair(node, tmp_path / "n2") as nodes:
        yield nodes


def create(both: Pair, name: str = "web", **overrides: object) -> Call:
    spec = VmSpec(name=name, image="tiny:1")
    request = r.CreateVmRequest(spec=spec, power=Power.STOPPED)
    return both.first._call("VmService/CreateVm", request, **overrides)


class DyingDispatcher(ScriptedDispatcher):
    """Handles a call, but never replies."""

    def __init__(self, router: Router) -> None:
        super().__init__()
        self._router = router
        self.done = asyncio.Event()

    async def unary(self, call: Call) -> Value:
        self.calls.append(call)
        await self._router.unary(call)
        self.done.set()
        await asyncio.Event().wait()
        raise AssertionError("the event was never set")


async def test_leader_places_a_vm_whichever_node_receives_the_call(both: Pair) -> None:
    reply = await both.routers[2].unary(create(both))
    assert isinstance(reply, r.VmReply)
    assert reply.vm is not None
    assert reply.vm.node == "n1", "n2 has no replica of the image"
    image = both.first.state.images["tiny:1"]
    await both.propose("n2", c.PutImage(image=changed(image, holders=("n2",))))
    for number, node in ((1, "n2"), (2, "n1")):  # n2 is emptier at first, and then as full as n1
        reply = await both.routers[number].unary(create(both, f"web{number}"))
        assert isinstance(reply, r.VmReply)
        assert reply.vm is not None
        assert reply.vm.node == node, "each has the image now, and the called node wins no tie"


async def test_node_of_a_new_volume_does_not_depend_on_the_called_node(both: Pair) -> None:
    for number in (1, 2):
        request = r.CreateVolumeRequest(name=f"data{number}", size_mib=1)
        call = both.first._call("VolumeService/CreateVolume", request)
        reply = await both.routers[number].unary(call)
        assert isinstance(reply, r.VolumeReply)
        assert reply.volume is not None
        assert reply.volume.node == "n1"


async def test_call_waits_for_a_leader(both: Pair) -> None:
    both.elect(0)
    task = start_task(both.routers[2].unary(create(both)))
    await asyncio.sleep(0.05)
    assert not task.done()
    both.elect(1)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        await task
    assert both.first.state.vm("web") is not None


async def test_call_is_applied_once_if_the_leader_dies_before_replying(both: Pair) -> None:
    leader = DyingDispatcher(both.routers[1])
    both.nodes[1].wire.serve(leader)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        task = start_task(both.routers[2].unary(create(both)))
        await leader.done.wait()
        created = both.first.vm("web")
        await both.nodes[1].wire.close(0.0)
        both.elect(2)
        reply = await task
    assert isinstance(reply, r.VmReply)
    assert reply.vm is not None
    assert reply.vm.uuid == created.uuid
    assert len(leader.calls) == 1
    assert leader.calls[0].request_id, "n2 generated an ID, so that the retry is the same request"


async def test_call_without_a_request_id_is_not_retried_at_the_next_leader(both: Pair) -> None:
    leader = DyingDispatcher(both.routers[1])
    both.nodes[1].wire.serve(leader)
    call = create(both)
    call = changed(call, method=replace(call.method, effect=Effect.LOCAL))
    async with asyncio.timeout(TIMEOUT_SECONDS):
        task = start_task(both.routers[2].unary(call))
        await leader.done.wait()
        both.elect(2)
        await both.nodes[1].wire.close(0.0)
        with pytest.raises(BlixardError) as caught:
            await task
    assert caught.value.code is Code.UNAVAILABLE
    assert len(leader.calls) == 1


async def test_forwarded_call_is_not_forwarded_again(both: Pair) -> None:
    both.memberships[1].elect(2)  # n2 still considers n1 the leader
    call = create(both)
    deadline = asyncio.get_running_loop().time() + 1.0
    with pytest.raises(BlixardError) as caught:
        await both.routers[2].unary(changed(call, deadline=deadline))
    # UNAVAILABLE if the deadline passes between two attempts, DEADLINE_EXCEEDED during one.
    assert caught.value.code in {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED}
    assert both.first.state.vm("web") is None
    both.memberships[1].elect(1)
    await both.routers[2].unary(call)


async def test_calls_about_a_guest_go_to_its_node(both: Pair) -> None:
    await both.first.apply("web", image="tiny:1", state=DesiredState.STARTED)
    await both.first.wait("web", WaitCondition.RUNNING)
    call = both.first._call("VmService/ExecInVm", r.ExecInVmRequest(name="web", command=("true",)))
    replies = [item async for item in both.routers[2].stream(call)]
    assert isinstance(replies[-1], r.ExecInVmReply)
    assert replies[-1].exited
    waiting = r.WaitVmRequest(name="web", conditions=(WaitCondition.RUNNING,), timeout_seconds=60)
    await both.nodes[1].wire.close(0.0)
    await both.routers[2].unary(both.first._call("VmService/WaitVm", waiting))
    with pytest.raises(BlixardError) as caught:
        await anext(both.routers[2].stream(call))
    assert caught.value.code is Code.UNAVAILABLE


async def test_guest_command_is_not_retried(both: Pair) -> None:
    await both.first.apply("web", image="tiny:1", state=DesiredState.STARTED)
    await both.first.wait("web", WaitCondition.RUNNING)
    remote, started = ScriptedDispatcher(), asyncio.Event()

    async def stuck(call: Call) -> AsyncIterator[Value]:
        started.set()
        await asyncio.Event().wait()
        yield r.ExecInVmReply()

    call = both.first._call("VmService/ExecInVm", r.ExecInVmRequest(name="web", command=("true",)))
    remote.on_stream(call.method, stuck)
    both.nodes[1].wire.serve(remote)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        task = start_task(anext(both.routers[2].stream(call)))
        await started.wait()
        await both.nodes[1].wire.close(0.0)
        with pytest.raises(BlixardError) as caught:
            await task
    assert caught.value.code is Code.UNAVAILABLE
    assert len(remote.calls) == 1
    assert (remote.calls[0].entry_node, remote.calls[0].principal) == ("n2", call.principal)


async def test_unauthorized_call_is_refused_before_it_is_forwarded(both: Pair) -> None:
    remote = ScriptedDispatcher()
    both.nodes[1].wire.serve(remote)
    with pytest.raises(BlixardError, match="lacks the permission") as caught:
        await both.routers[2].unary(create(both, role=Role.VIEWER))
    assert caught.value.code is Code.PERMISSION_DENIED
    assert remote.calls == []


async def test_image_export_is_forwarded_to_a_node_with_the_image(both: Pair) -> None:
    call = both.first._call(
        "VmImageService/ExportVmImage", r.ExportVmImageRequest(name="tiny", version="1")
    )
    parts = [item async for item in both.routers[2].stream(call)]
    here = [item async for item in both.routers[1].stream(call)]
    assert parts == here != []
