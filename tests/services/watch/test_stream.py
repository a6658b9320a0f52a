"""Watch on a running node: listings, changes, resumption, tenants and policies."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AsyncExitStack, aclosing
from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import WatchKind
from blixard.model.vm import DesiredState, DiskSpec, VmState, WaitCondition
from blixard.services.watch import feed, snapshot, tracker
from blixard.state import history
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.watch import KEYS, Mirror
from tests.system.permissions.test_actions import set_policy

Watch = Callable[..., AsyncGenerator[r.WatchReply, None]]
ACME: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}


@pytest.fixture
async def watch(node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Watch]:
    """Opens streams, which are closed at the end of the test."""
    monkeypatch.setattr(feed, "UPDATE_INTERVAL_SECONDS", 0.01)
    monkeypatch.setattr(feed, "IDLE_SECONDS", 0.05)
    async with AsyncExitStack() as stack:

        def open_stream(*kinds: WatchKind, cursor: str = "", **caller: Any) -> Any:
            request = r.WatchRequest(kinds=kinds, cursor=cursor)
            stream: Any = node.stream("WatchService/Watch", request, **caller)
            stack.push_async_callback(stream.aclose)
            return stream

        yield open_stream


async def settle(node: InProcessNode) -> None:
    await node.until(
        lambda: (
            all(vm.settled and not vm.deleting for vm in node.state.vms.values())
            and all(vm.report.state is not VmState.CREATING for vm in node.state.vms.values())
            and all(volume.settled for volume in node.state.volumes.values())
        )
    )


async def assert_matches_lists(
    node: InProcessNode, mirror: Mirror, stream: AsyncIterator[Any], **caller: Any
) -> None:
    """Check the mirror against the list methods, at a log index at which both were read."""
    while True:
        await settle(node)
        index = node.node.consensus.applied_index
        nodes = await node.call("NodeService/ListNodes", r.ListNodesRequest(), **caller)
        images = await node.call("VmImageService/ListVmImages", r.ListVmImagesRequest(), **caller)
        volumes = await node.call("VolumeService/ListVolumes", r.ListVolumesRequest(), **caller)
        vms = (await node.call("VmService/ListVms", r.ListVmsRequest(), **caller)).vms
        while (last := (await mirror.read(stream))[-1]).index < index:
            continue
        if last.index == index == node.node.consensus.applied_index:
            break
    for kind, reply in (("nodes", nodes), ("images", images), ("volumes", volumes)):
        assert mirror.rows[kind] == {KEYS[kind](row): row for row in getattr(reply, kind)}
    assert last.vm_count == len(vms)
    assert {
        uuid: (vm.name, vm.tenant, vm.state, vm.message, vm.labels, vm.addresses, vm.revision)
        for uuid, vm in mirror.rows["vms"].items()
    } == {
        vm.uuid: (
            *(vm.spec.name, vm.tenant, vm.status.state, vm.status.message),
            *(vm.spec.labels, vm.status.addresses, vm.revision),
        )
        for vm in vms
    }


async def changes(node: InProcessNode) -> AsyncIterator[None]:
    """Change each kind of resource, with a pause after each step."""
    await node.upload(b"shared" * 200, name="common", tenant="shared")
    await node.apply("web", image="tiny", state=DesiredState.STARTED)
    yield
    disks = (DiskSpec(volume="data", size_mib=1),)
    await node.apply("shop", image="common", disks=disks, tenant="acme")
    yield
    await node.upload(b"shared" * 200, name="alias", tenant="shared")
    await node.apply("shop", new_name="store", labels={"tier": "web"})
    yield
    await node.apply("web", new_tenant="acme")
    yield
    await node.apply("store", new_tenant="other")
    yield
    await node.call("NodeService/CordonNode", r.CordonNodeRequest(name="n1"))
    await node.apply("store", state=DesiredState.ABSENT)
    yield
    await node.call("VolumeService/DeleteVolume", r.DeleteVolumeRequest(name="data"))
    await node.call("VmImageService/DeleteVmImage", r.DeleteVmImageRequest("alias", "1"))
    yield


@pytest.mark.parametrize("caller", [{}, ACME], ids=["admin", "tenant"])
async def test_rows_equal_the_lists_in_an_open_and_in_a_resumed_stream(
    node: InProcessNode, watch: Watch, caller: dict[str, Any]
) -> None:
    stream, live, resumed = watch(**caller), Mirror(), Mirror()
    assert (await live.read(stream))[0].reset
    await resumed.read(watch(**caller))
    async for _ in changes(node):
        await assert_matches_lists(node, live, stream, **caller)
        async with aclosing(watch(cursor=resumed.cursor, **caller)) as again:
            assert not any(reply.reset for reply in await resumed.read(again))
            await assert_matches_lists(node, resumed, again, **caller)


async def test_a_tenant_learns_nothing_about_the_vms_of_others(
    node: InProcessNode, watch: Watch
) -> None:
    await node.apply("secret", image="tiny")
    uuid, stream, mirror = node.vm("secret").uuid, watch(**ACME), Mirror()
    replies = await mirror.read(stream)
    await node.apply("secret", state=DesiredState.ABSENT)
    await settle(node)
    replies += await mirror.read(watch(cursor=mirror.cursor, **ACME))
    index = replies[-1].index
    while (reply := await anext(stream)).index < index:
        replies.append(reply)
    assert not {"secret", uuid, "tiny"} & set(str([*replies, reply]).replace("'", " ").split())


async def test_listing_is_sent_in_batches_with_the_vms_by_name(
    node: InProcessNode, watch: Watch, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshot, "BATCH_ROWS", 2)
    monkeypatch.setattr(tracker, "BATCH_ROWS", 2)
    for name in "dbeca":
        await node.apply(name, image="tiny")
    await settle(node)
    for _ in ("while the rows are built", "from existing rows"):
        first, *middle, last = replies = await Mirror().read(watch())
        assert (first.reset, first.vm_count, first.nodes[0].vms) == (True, 5, 5)
        assert [vm.name for reply in replies for vm in reply.vms] == list("abcde")
        assert max(len(reply.vms) for reply in replies) == 2
        assert not any(reply.reset for reply in (*middle, last))
        assert [bool(reply.cursor) for reply in replies] == [False] * (len(replies) - 1) + [True]


async def test_large_rows_end_a_batch_early(
    node: InProcessNode, watch: Watch, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshot, "BATCH_BYTES", 300)
    for name in "abc":
        await node.apply(name, image="tiny")
    await settle(node)
    assert [len(reply.vms) for reply in await Mirror().read(watch(WatchKind.VMS))] == [1, 1, 1]


async def test_a_new_stream_is_synced_only_with_all_acknowledged_changes(
    node: InProcessNode, watch: Watch, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(feed, "UPDATE_INTERVAL_SECONDS", 0.3)
    await Mirror().read(watch())
    await node.apply("new", image="tiny")
    await (mirror := Mirror()).read(watch())
    assert "new" in mirror.vms


async def test_a_written_vm_is_sent_again_and_a_heartbeat_is_empty(
    node: InProcessNode, watch: Watch
) -> None:
    await node.apply("web", image="tiny", state=DesiredState.STARTED)
    await node.apply("other", image="tiny")
    await node.wait("web", WaitCondition.RUNNING)
    stream, mirror = watch(), Mirror()
    await assert_matches_lists(node, mirror, stream)
    await node.call("VmService/PauseVm", r.PauseVmRequest(name="web"))
    replies = await mirror.read(stream, lambda: mirror.vms["web"].state is VmState.PAUSED)
    assert {vm.name for reply in replies for vm in reply.vms} == {"web"}
    last = replies[-1]
    while (reply := await anext(stream)).index > last.index:
        last = reply
    assert (reply.synced, reply.cursor, reply.vms, reply.nodes) == (True, last.cursor, (), ())


async def test_a_reader_that_fell_behind_gets_only_the_net_change(
    node: InProcessNode, watch: Watch
) -> None:
    await node.apply("kept", image="tiny")
    slow, fast, behind, current = watch(), watch(), Mirror(), Mirror()
    await behind.read(slow)
    for number in range(5):
        await node.apply("kept", description=f"version {number}")
        await assert_matches_lists(node, current, fast)
    await set_policy(node, 'forbid (principal, action == Action::"vm.exec", resource);')
    await assert_matches_lists(node, current, fast)
    (reply,) = await behind.read(slow)
    assert [vm.description for vm in reply.vms] == ["version 4"]
    assert reply.changed == ("policies",)


async def test_streams_share_their_rows_and_the_last_stream_stops_the_feed(watch: Watch) -> None:
    def feeds() -> int:
        return sum(task.get_name() == "watch feed" for task in asyncio.all_tasks())

    streams, mirrors = (watch(), watch(role=Role.VIEWER)), (Mirror(), Mirror())
    for stream, mirror in zip(streams, mirrors, strict=True):
        await mirror.read(stream)
    assert mirrors[0].rows["images"]["tiny:1"] is mirrors[1].rows["images"]["tiny:1"]
    for stream in streams:
        assert feeds() == 1
        await stream.aclose()
    assert feeds() == 0


async def test_an_unusable_cursor_causes_a_reset(
    node: InProcessNode, watch: Watch, monkeypatch: pytest.MonkeyPatch
) -> None:
    await (mirror := Mirror()).read(watch())
    index, digest = mirror.cursor.split(".")
    assert not (await anext(watch(cursor=mirror.cursor))).reset
    for stream in (
        watch(cursor=mirror.cursor, **ACME),
        watch(WatchKind.VMS, cursor=mirror.cursor),
        watch(cursor=f"{int(index) + 1000}.{'0' * 16}"),
        watch(cursor=f"\N{SUPERSCRIPT TWO}.{digest}"),
    ):
        assert (await anext(stream)).reset
    monkeypatch.setattr(history, "VERSIONS_KEPT", 1)
    node.node.machine.history = history.StateHistory()
    await node.apply("web", image="tiny")
    assert (await anext(watch(cursor=mirror.cursor))).reset


async def test_a_policy_on_a_list_method_applies_to_its_kind(
    node: InProcessNode, watch: Watch
) -> None:
    opened_before = watch()
    await Mirror().read(opened_before)
    await set_policy(node, 'forbid (principal, action == Action::"VmService/ListVms", resource);')
    await node.apply("web", image="tiny")
    for stream in (opened_before, watch(WatchKind.VMS)):
        with pytest.raises(BlixardError, match=r"\(ListVms\) on vm by policy night") as caught:
            await anext(stream)
        assert caught.value.code is Code.PERMISSION_DENIED
    replies = await (mirror := Mirror()).read(watch())
    assert set(replies[0].kinds) == set(WatchKind) - {WatchKind.VMS}
    assert (mirror.vms, list(mirror.rows["images"])) == ({}, ["tiny:1"])


async def test_a_stream_ends_when_the_node_stops(node: InProcessNode, watch: Watch) -> None:
    stream = watch()
    await Mirror().read(stream)
    node.pipeline.shutdown.stop()
    with pytest.raises(BlixardError) as caught:
        await Mirror().read(stream, until=lambda: False)
    assert caught.value.code is Code.UNAVAILABLE
