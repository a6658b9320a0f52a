"""GetUsage, ListUsage and the usage metrics, on a node whose peers are scripted."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.vm import DesiredState, NicSpec, VmSpec, WaitCondition
from blixard.usage.rates import newest_sample_ms
from tests.support.clusters.in_process_node import ROLES, InProcessNode
from tests.support.usage import manual_sampling, take_samples  # noqa: F401

ACME = ("acme",)


@pytest.fixture
async def busy(node: InProcessNode) -> InProcessNode:
    """A node that has sampled the VMs small and large, and the VM shop of the tenant acme."""
    await node.upload(b"shop" * 200, name="common", tenant="shared")
    for name, memory_mib, tenant in (("small", 64, ""), ("large", 1024, ""), ("shop", 256, "acme")):
        await node.apply(
            name, image="common", memory_mib=memory_mib, tenant=tenant, state=DesiredState.STARTED
        )
        await node.wait(name, WaitCondition.RUNNING)
    await node.apply("off", image="common", state=DesiredState.STOPPED)
    await take_samples(node.runtime.node_ctx.usage)
    return node


async def get(node: InProcessNode, tenants: tuple[str, ...] = (), /, **fields: Any) -> Any:
    request = r.GetUsageRequest(**fields)
    return await node.call("UsageService/GetUsage", request, role=Role.VIEWER, tenants=tenants)


async def listed(node: InProcessNode, tenants: tuple[str, ...] = (), /, **fields: Any) -> Any:
    request = r.ListUsageRequest(**fields)
    return await node.call("UsageService/ListUsage", request, role=Role.VIEWER, tenants=tenants)


def names(reply: r.ListUsageReply) -> list[str]:
    return [vm.name for vm in reply.vms]


async def add_nodes(node: InProcessNode, *numbers: int) -> None:
    for number in numbers:
        await node.join(number)
        record = replace(node.state.nodes["n1"], name=f"n{number}")
        await node.propose(c.PutNode(node=record), record.name)


async def test_filters_order_and_limit(busy: InProcessNode) -> None:
    everything = await listed(busy)
    assert names(everything) == ["large", "shop", "small"]
    assert [host.node for host in everything.hosts] == ["n1"]
    assert all(0 < vm.usage.cpu_percent <= 100 for vm in everything.vms)
    top = await listed(busy, order=r.UsageOrder.MEMORY, limit=2)
    assert (names(top), top.total_vms) == (["large", "shop"], 3)
    by_cpu = [vm.usage.cpu_percent for vm in (await listed(busy, order=r.UsageOrder.CPU)).vms]
    assert by_cpu == sorted(by_cpu, reverse=True)
    assert names(await listed(busy, vm_names=("small", "off", "absent", "small"))) == ["small"]
    assert names(await listed(busy, tenant="acme", node="n1")) == ["shop"]
    assert await listed(busy, hosts_only=True) == r.ListUsageReply(hosts=everything.hosts)


async def test_a_tenant_sees_only_the_space_of_its_own_disks(busy: InProcessNode) -> None:
    async def owners(tenants: tuple[str, ...], **fields: Any) -> list[str]:
        request = r.ListDiskSpaceRequest(**fields)
        key = "UsageService/ListDiskSpace"
        reply = await busy.call(key, request, role=Role.VIEWER, tenants=tenants)
        assert reply.total == len(reply.entries)
        return sorted(entry.vm or entry.name for entry in reply.entries)

    await busy.call("VolumeService/CreateVolume", r.CreateVolumeRequest(name="data", size_mib=1))
    assert await owners(()) == ["data", "large", "off", "shop", "small"]
    assert await owners(ACME) == await owners((), tenant="acme") == ["shop"]
    assert await owners(ACME, vm_names=("large",)) == await owners(ACME, volume="data") == []


async def test_a_tenant_sees_only_its_own_vms(busy: InProcessNode) -> None:
    own = await listed(busy, ACME, order=r.UsageOrder.MEMORY, limit=1)
    assert (names(own), own.total_vms, own.hosts) == (["shop"], 1, ())
    assert await listed(busy, ACME, vm_names=("large",)) == r.ListUsageReply()
    assert (await get(busy, ACME, vm_name="shop")).points
    for call, code in (
        (get(busy, ACME, vm_name="large"), Code.NOT_FOUND),
        (get(busy, ACME, node="n1"), Code.PERMISSION_DENIED),
        (listed(busy, ACME, tenant="default"), Code.PERMISSION_DENIED),
    ):
        with pytest.raises(BlixardError) as caught:
            await call
        assert caught.value.code is code


async def test_invalid_requests_name_the_field(node: InProcessNode) -> None:
    for call, field in (
        (get(node), "vm_name"),
        (get(node, vm_name="web", node="n1"), "node"),
        (get(node, vm_name="absent"), "vm_name"),
        (get(node, node="n9"), "node"),
        (listed(node, node="n9"), "node"),
        (listed(node, vm_names=("web", "../x")), "vm_names[1]"),
        (listed(node, vm_names=("web",) * 1001), "vm_names"),
    ):
        with pytest.raises(BlixardError) as caught:
            await call
        assert caught.value.field == field


async def test_the_history_follows_a_rename_and_a_restart_and_ends_with_the_vm(
    busy: InProcessNode,
) -> None:
    points, uuid = (await get(busy, vm_name="small")).points, busy.vm("small").uuid
    assert points and not (await get(busy, vm_name="off")).points
    await busy.apply("small", new_name="renamed")
    await busy.stop()
    await busy.start()
    assert (await get(busy, vm_name="renamed")).points == points
    await busy.apply("renamed", state=DesiredState.ABSENT, force=True)
    await busy.wait("renamed", WaitCondition.ABSENT)
    before = {path.stem for path in (busy.root / "usage").iterdir()}
    await busy.runtime.node_ctx.usage.remove_deleted_vms()
    assert before - {path.stem for path in (busy.root / "usage").iterdir()} == {uuid}


async def test_histories_are_joined_and_silent_or_failing_nodes_leave_gaps(
    busy: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.services.usage.gathering.PEER_TIMEOUT_SECONDS", 0.05)
    await add_nodes(busy, 2, 3, 4, 5)
    await busy.propose(c.NoteSilence(node="n5", silent=True))
    earlier = r.Usage(newest_sample_ms(busy.runtime.node_ctx.now_ms()) - 600_000, "n2", 50.0)

    async def answer(node: str, request: Value) -> Value:
        assert node != "n5", "a node that is known to be unreachable is not asked"
        if node == "n3":
            raise BlixardError(Code.UNAVAILABLE, "not ready")
        if node == "n4":
            await asyncio.Event().wait()
        assert request == r.GetLocalUsageRequest(vm_uuid=busy.vm("shop").uuid)
        return r.GetLocalUsageReply((earlier,), (1,))

    busy.peers.answer = answer
    reply = await get(busy, vm_name="shop")
    assert (reply.points[0], reply.points[-1].node) == (earlier, "n1")
    assert reply.missing_nodes == ("n3", "n4", "n5")
    assert (reply.end_ms - reply.start_ms, reply.step_seconds) == (3_590_000, 10)


async def test_callers_share_one_request_per_node_and_interval(
    busy: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await add_nodes(busy, 2)
    interval, requests = [1], []
    monkeypatch.setattr("blixard.services.usage.gathering.newest_sample_ms", lambda _: interval[0])
    # The answer also has a VM that is no longer on n2.
    moved = r.VmUsage("shop", busy.vm("shop").uuid, r.Usage(node="n2", memory_used_bytes=1 << 40))

    async def answer(node: str, request: Value) -> Value:
        if isinstance(request, r.ListLocalUsageRequest):
            requests.append(request)
        return r.ListLocalUsageReply(host=r.Usage(node=node), vms=(moved,), total_vms=1)

    busy.peers.answer = answer
    top = {"order": r.UsageOrder.MEMORY, "limit": 1}
    for reply in await asyncio.gather(*(listed(busy, **top) for _ in range(10))):
        assert (names(reply), reply.total_vms) == (["large"], 3)
        assert [host.node for host in reply.hosts] == ["n1", "n2"]
    assert requests == [r.ListLocalUsageRequest(**top)]
    await listed(busy, vm_names=("small",))
    await listed(busy, vm_names=("large",))
    assert requests[1:] == [r.ListLocalUsageRequest(hosts_only=True)]
    interval[0] = 2
    await listed(busy, **top)
    assert len(requests) == 3


async def test_metrics_have_load_series_only_for_running_vms(
    busy: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.pools.space_meter.WAIT_SECONDS", 60)

    async def scrape() -> str:
        return (await busy.pipeline.metrics_text(ROLES[Role.METRICS])).decode()

    text = await scrape()
    assert 'blixard_vm_memory_total_bytes{node="n1",tenant="acme",vm="shop"} 2.68435456e+08' in text
    assert 'blixard_host_cpu_seconds_total{node="n1"}' in text
    assert not re.search('blixard_vm_.*vm="off"', text)
    disk = 'blixard_disk_used_bytes{node="n1",pool="",tenant="acme",vm="shop",volume=""}'
    assert disk in text
    await busy.apply("shop", state=DesiredState.STOPPED, force=True)
    await busy.wait("shop", WaitCondition.STOPPED)
    text = await scrape()
    assert [line.split()[0] for line in text.splitlines() if 'vm="shop"' in line] == [disk]
    await take_samples(busy.runtime.node_ctx.usage)
    assert names(await listed(busy)) == ["large", "small"]


async def test_metrics_have_the_io_limits_that_are_set(busy: InProcessNode) -> None:
    async def limits() -> dict[str, float]:
        text = (await busy.pipeline.metrics_text(ROLES[Role.METRICS])).decode()
        series = re.findall(r"^blixard_vm_(\w+_limit_\w+)\{.*\} (.+)$", text, re.MULTILINE)
        return {name: float(value) for name, value in series}

    assert await limits() == {}
    await busy.apply(
        "small",
        nics=(NicSpec(network="nat"),),
        disk_limit_mib_per_second=2,
        disk_limit_iops=500,
        network_limit_mbit_per_second=8,
    )
    rates = {"disk_limit_bytes_per_second": 2_097_152, "network_limit_bytes_per_second": 1_000_000}
    assert await limits() == rates | {"disk_limit_operations_per_second": 500}
    remove = r.UpdateVmRequest(spec=VmSpec(name="small"), update_mask=("disk_limit_iops",))
    await busy.call("VmService/UpdateVm", remove)
    assert await limits() == rates


@pytest.mark.parametrize("restarts", [False, True])
async def test_unwritten_samples_reach_the_history(busy: InProcessNode, restarts: bool) -> None:
    async def count_samples() -> int:
        usage, uuids = busy.runtime.node_ctx.usage, list(busy.state.vms)
        histories = [await usage.read_history(uuid, r.UsageRange.HOUR) for uuid in uuids]
        return sum(sum(history.sample_counts) for history in histories)

    before = await count_samples()
    await busy.runtime.node_ctx.usage.sample()
    if restarts:
        await busy.stop()
        await busy.start()
    assert await count_samples() == before + 3
