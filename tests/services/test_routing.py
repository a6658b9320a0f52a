"""Which of two nodes carries a call out, whichever is asked, and what happens when one dies."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec.structs import replace as changed

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.platform import PlatformWish
from blixard.model.vm import Autostart, DesiredState, NicSpec, Power, VmSpec, WaitCondition
from blixard.schema.methods import Effect
from blixard.services.base.call import Call
from blixard.services.routing import Router
from tests.services.two_nodes import Pair, pair
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.tasks import start_task
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher

PATIENCE = 60.0


@pytest.fixture
async def both(node: InProcessNode, tmp_path: Path) -> AsyncIterator[Pair]:
    async with pair(node, tmp_path / "n2") as made:
        yield made


def create(both: Pair, name: str = "web", **more: object) -> Call:
    spec = VmSpec(name=name, image="tiny:1")
    request = r.CreateVmRequest(spec=spec, power=Power.STOPPED)
    return both.first._call("VmService/CreateVm", request, **more)


class Dying(ScriptedDispatcher):
    """Carries a call out, and dies before it answers."""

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


async def test_the_leader_decides_for_whoever_is_asked(both: Pair) -> None:
    reply = await both.routers[2].unary(create(both))
    assert isinstance(reply, r.VmReply)
    assert reply.vm is not None
    assert reply.vm.node == "n1", "n2 has no copy of the image"
    image = both.first.state.images["tiny:1"]
    await both.propose("n2", c.PutImage(image=changed(image, holders=("n2",))))
    for asked in (1, 2):  # n2 is the emptier one, and then as full as n1
        reply = await both.routers[asked].unary(create(both, f"web{asked}"))
        assert isinstance(reply, r.VmReply)
        assert reply.vm is not None
        assert reply.vm.node == "n2", "each has the image now"


@pytest.mark.parametrize(
    ("key", "request_", "field"),
    [
        ("VmService/MigrateVm", r.MigrateVmRequest(vm_name="web"), ""),
        (
            "VmService/UpdateVm",
            r.UpdateVmRequest(spec=VmSpec(name="web"), platform=PlatformWish.CURRENT),
            "platform",
        ),
        (
            "VmService/CreateVm",
            r.CreateVmRequest(spec=VmSpec(name="a", image="b", autostart=Autostart.NEVER)),
            "spec.autostart",
        ),
        (
            "VmService/CreateVm",
            r.CreateVmRequest(
                spec=VmSpec(name="a", image="b", nics=(NicSpec("nat", address="192.168.147.9"),))
            ),
            "spec.nics[0].address",
        ),
    ],
)
async def test_a_leader_of_an_older_version_is_not_asked_what_it_does_not_know(
    both: Pair, key: str, request_: Value, field: str
) -> None:
    """It would answer that there is no such method, or leave the field out without a word."""
    both.nodes[1].wire.serve(older := ScriptedDispatcher())
    machine = both.first.pipeline._node_ctx.state_machine
    machine.state = changed(machine.state, level=8)
    with pytest.raises(BlixardError, match="install this version on each of them") as caught:
        await both.routers[2].unary(both.first._call(key, request_))
    assert (caught.value.field, older.calls) == (field, [])


async def test_a_volume_is_on_the_node_that_was_asked(both: Pair) -> None:
    for asked in (1, 2):
        request = r.CreateVolumeRequest(name=f"data{asked}", size_mib=1)
        call = both.first._call("VolumeService/CreateVolume", request)
        reply = await both.routers[asked].unary(call)
        assert isinstance(reply, r.VolumeReply)
        assert reply.volume is not None
        assert reply.volume.node == f"n{asked}"


async def test_a_call_waits_for_a_leader(both: Pair) -> None:
    both.elect(0)
    task = start_task(both.routers[2].unary(create(both)))
    await asyncio.sleep(0.05)
    assert not task.done()
    both.elect(1)
    async with asyncio.timeout(PATIENCE):
        await task
    assert both.first.state.vm("web") is not None


async def test_a_leader_that_dies_after_the_deed_does_it_once(both: Pair) -> None:
    leader = Dying(both.routers[1])
    both.nodes[1].wire.serve(leader)
    async with asyncio.timeout(PATIENCE):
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
    assert leader.calls[0].request_id, "n2 drew it, so that the repeat is the same request"


async def test_what_no_request_id_guards_is_not_tried_at_the_next_leader(both: Pair) -> None:
    leader = Dying(both.routers[1])
    both.nodes[1].wire.serve(leader)
    call = create(both)
    call = changed(call, method=replace(call.method, effect=Effect.LOCAL))
    async with asyncio.timeout(PATIENCE):
        task = start_task(both.routers[2].unary(call))
        await leader.done.wait()
        both.elect(2)
        await both.nodes[1].wire.close(0.0)
        with pytest.raises(BlixardError) as caught:
            await task
    assert caught.value.code is Code.UNAVAILABLE
    assert len(leader.calls) == 1


async def test_a_call_is_never_sent_on(both: Pair) -> None:
    both.seats[1].elect(2)  # while n2 takes n1 for the leader
    call = create(both)
    deadline = asyncio.get_running_loop().time() + 1.0
    with pytest.raises(BlixardError) as caught:
        await both.routers[2].unary(changed(call, deadline=deadline))
    # The first where n1 had just said that it does not lead, the second where it was being asked.
    assert caught.value.code in {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED}
    assert both.first.state.vm("web") is None
    both.seats[1].elect(1)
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


async def test_what_acts_on_a_guest_is_sent_once(both: Pair) -> None:
    await both.first.apply("web", image="tiny:1", state=DesiredState.STARTED)
    await both.first.wait("web", WaitCondition.RUNNING)
    there, started = ScriptedDispatcher(), asyncio.Event()

    async def stuck(call: Call) -> AsyncIterator[Value]:
        started.set()
        await asyncio.Event().wait()
        yield r.ExecInVmReply()

    call = both.first._call("VmService/ExecInVm", r.ExecInVmRequest(name="web", command=("true",)))
    there.on_stream(call.method, stuck)
    both.nodes[1].wire.serve(there)
    async with asyncio.timeout(PATIENCE):
        task = start_task(anext(both.routers[2].stream(call)))
        await started.wait()
        await both.nodes[1].wire.close(0.0)
        with pytest.raises(BlixardError) as caught:
            await task
    assert caught.value.code is Code.UNAVAILABLE
    assert len(there.calls) == 1
    assert (there.calls[0].entry_node, there.calls[0].principal) == ("n2", call.principal)


async def test_who_may_not_is_refused_where_they_ask(both: Pair) -> None:
    there = ScriptedDispatcher()
    both.nodes[1].wire.serve(there)
    with pytest.raises(BlixardError, match="lacks the permission") as caught:
        await both.routers[2].unary(create(both, role=Role.VIEWER))
    assert caught.value.code is Code.PERMISSION_DENIED
    assert there.calls == []


async def test_an_image_is_read_where_it_is(both: Pair) -> None:
    call = both.first._call(
        "VmImageService/ExportVmImage", r.ExportVmImageRequest(name="tiny", version="1")
    )
    parts = [item async for item in both.routers[2].stream(call)]
    here = [item async for item in both.routers[1].stream(call)]
    assert parts == here != []
