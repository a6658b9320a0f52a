"""A VM's I/O limits on an in-process node: changes, refusals, and operations that keep them."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.model import io_limits
from blixard.model import requests as r
from blixard.model.disk_limits import DiskBudget
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, Power, VmSpec, VmState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import back_up, expect_error, init, restore

NAT = (NicSpec(network="nat"),)
SETTINGS: dict[str, Any] = dict(zip(io_limits.FIELDS, (100, 500, 50), strict=True))
LIMITS = IoLimits(disk_mib_per_second=100, disk_iops=500, network_mbit_per_second=50)


async def start(node: InProcessNode, **fields: Any) -> None:
    await node.apply(image="tiny", nics=NAT, state=DesiredState.STARTED, **fields)
    await node.wait("web1", WaitCondition.RUNNING)


async def enforced(node: InProcessNode, name: str = "web1") -> IoLimits:
    """Wait until the guest runs with the VM's current revision, and return the guest's limits."""

    def booted() -> Any:
        record = node.backend._records.get(node.vm(name).uuid)
        return record and record.booted

    def is_current() -> bool:
        return bool(booted()) and booted().revision == node.vm(name).config_revision

    await node.until_backend(is_current)
    limits: IoLimits = booted().io_limits
    return limits


@pytest.mark.parametrize("state", [DesiredState.STARTED, DesiredState.PAUSED])
async def test_limits_are_set_and_removed_without_a_reboot(
    node: InProcessNode, state: DesiredState
) -> None:
    await start(node)
    await node.apply(state=state)
    await node.until(lambda: node.vm("web1").settled)
    reply = await node.apply(**SETTINGS)
    assert reply.actions == tuple(f"update {name}" for name in io_limits.FIELDS)
    assert "disk_limit_iops" not in reply.before and "disk_limit_iops: 500" in reply.after
    assert await enforced(node) == LIMITS
    assert not (await node.apply(**SETTINGS)).changed
    removal = await node.apply(update_mask=("disk_limit_iops",))
    assert await enforced(node) == replace(LIMITS, disk_iops=0)
    assert not (reply.reboot_required or removal.reboot_required or node.vm("web1").reboot_required)
    assert node.calls["start"] == 1


async def test_limit_of_a_volume_is_a_part_of_the_limit_of_its_vm(node: InProcessNode) -> None:
    log = DiskSpec(volume="log", size_mib=1)
    await start(node, disks=(log,), disk_limit_iops=500)
    reply = await node.apply(disks=(replace(log, limit_iops=200),))
    assert await enforced(node) == IoLimits(disk_iops=300, volumes=(("log", DiskBudget(0, 200)),))
    assert (reply.reboot_required, node.calls["start"]) == (False, 1)
    for change in ({"disks": (replace(log, limit_iops=500),)}, {"disk_limit_iops": 200}):
        with pytest.raises(BlixardError, match="leaves nothing for its other disks"):
            await node.apply(**change)
    await node.apply(disks=(log,))
    assert await enforced(node) == IoLimits(disk_iops=500)


@pytest.mark.parametrize("has_memory", [True, False])
async def test_revert_keeps_the_current_limits(node: InProcessNode, has_memory: bool) -> None:
    await start(node)
    if not has_memory:
        await node.apply(state=DesiredState.STOPPED)
        await node.wait("web1", WaitCondition.STOPPED)
    await node.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("web1", "unlimited"))
    wait = r.WaitVmSnapshotRequest(name="web1", snapshot="unlimited", timeout_seconds=60)
    await node.call("VmService/WaitVmSnapshot", wait)
    await node.apply(**SETTINGS)
    revert = r.RevertVmSnapshotRequest(name="web1", snapshot="unlimited", power=Power.RUNNING)
    await node.call("VmService/RevertVmSnapshot", revert)
    await node.until(lambda: node.vm("web1").settled)
    assert node.calls["snapshot_revert"] == 1
    assert await enforced(node) == LIMITS


async def test_clone_and_restored_copy_start_with_the_limits(node: InProcessNode) -> None:
    await start(node, **SETTINGS)
    clone = r.CloneVmRequest(name="web1", spec=VmSpec(name="clone"), power=Power.RUNNING)
    await node.call("VmService/CloneVm", clone)
    assert await enforced(node, "clone") == LIMITS
    await init(node)
    await back_up(node)
    await restore(node, new_name="copy", power=Power.RUNNING)
    assert await enforced(node, "copy") == LIMITS


async def test_network_limit_and_the_user_network_exclude_each_other(node: InProcessNode) -> None:
    await start(node, **SETTINGS)
    await node.apply("plain", image="tiny", disk_limit_iops=5)
    for request in (
        {"name": "new", "image": "tiny", "network_limit_mbit_per_second": 1},
        {"name": "plain", "network_limit_mbit_per_second": 1},
        {"name": "web1", "nics": (*NAT, NicSpec(network="user"))},
    ):
        error = await expect_error(node.apply(**request))
        assert error.code is Code.FAILED_PRECONDITION
        assert error.field == "spec.network_limit_mbit_per_second"
        assert "cannot be enforced on network 'user'" in error.message


async def test_host_without_traffic_control_reports_it_until_the_limit_is_removed(
    node: InProcessNode,
) -> None:
    node.backend.faults.lacks_traffic_control = lambda uuid: True
    await start(node)
    await node.apply(network_limit_mbit_per_second=10)
    await node.until(lambda: "cannot enforce the network" in node.vm("web1").report.message)
    assert node.vm("web1").state is VmState.RUNNING
    await node.apply(update_mask=("network_limit_mbit_per_second",))
    await node.until(lambda: not node.vm("web1").report.message)


@pytest.mark.parametrize("name", io_limits.FIELDS)
async def test_limit_needs_a_value_in_range(node: InProcessNode, name: str) -> None:
    too_large = await expect_error(node.apply(image="tiny", nics=NAT, **{name: 2**31}))
    assert too_large.code is Code.INVALID_ARGUMENT
    assert too_large.field == f"spec.{name}"
