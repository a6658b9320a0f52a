"""A change of a VM is pending until its node has applied it, and a failure reaches the caller."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.pool import PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.live_changes import ReportLiveChange
from blixard.model.schedule import BackupScheduleSpec
from blixard.model.security_group import SecurityGroupSpec
from blixard.model.vm import DesiredState, DiskSpec, Isolation, NicSpec, VmState
from blixard.model.vm import WaitCondition as W
from blixard.model.vm_fields import FIELDS
from blixard.services.views import pending_changes
from blixard.state.pools.disks import access_blocker
from tests.support.clusters.in_process_node import InProcessNode

NAT, DATA = NicSpec(network="nat"), DiskSpec(volume="data", size_mib=1)
VALUES: dict[str, Any] = {
    "vcpus": 2,
    "memory_mib": 128,
    "disk_mib": 16,
    "nics": (NAT, NicSpec(network="lan")),
    "user_data": "#cloud-config\n{}\n",
    "disks": (DATA, DiskSpec(volume="log", size_mib=1)),
    "cdrom": "tiny:1",
    "drivers": "tiny:1",
    "disk_limit_mib_per_second": 10,
    "disk_limit_iops": 100,
    "network_limit_mbit_per_second": 10,
    "cpu_weight": 200,
    "cpu_limit": 0.5,
    "isolation": Isolation.NONE,
    "allow_host_loopback": True,
}


@pytest.fixture(autouse=True)
async def _running_vm(node: InProcessNode) -> None:
    await node.apply(
        image="tiny", disk_mib=8, nics=(NAT,), disks=(DATA,), state=DesiredState.STARTED
    )
    await node.wait("web1", W.RUNNING, W.APPLIED)


def worker_lock(node: InProcessNode) -> asyncio.Lock:
    return node.runtime.node_ctx.guest_ports().vm_locks.lock(node.vm("web1").uuid)


def states(node: InProcessNode) -> list[str]:
    return [change.state for change in pending_changes.all_changes(node.vm("web1"), node.state)]


def fail(
    node: InProcessNode, *calls: str, code: Code = Code.FAILED_PRECONDITION, **more: Any
) -> None:
    node.fail = lambda call, _: (
        BlixardError(code, "host says no", **more) if call in calls else None
    )


async def assert_fails(node: InProcessNode, condition: W = W.UPDATED) -> None:
    with pytest.raises(BlixardError, match="host says no") as caught:
        await node.wait("web1", condition)
    assert caught.value.reason == Reason.CHANGE_FAILED


async def assert_unmet(node: InProcessNode, condition: W, text: str) -> None:
    request = r.WaitVmRequest(name="web1", conditions=(condition,), timeout_seconds=0.01)
    with pytest.raises(BlixardError, match=text) as caught:
        await node.call("VmService/WaitVm", request)
    assert caught.value.code is Code.DEADLINE_EXCEEDED


@pytest.mark.parametrize("field", ["disk_mib", *(f.name for f in FIELDS if f.redefines)])
async def test_a_request_fails_until_the_cause_is_removed(node: InProcessNode, field: str) -> None:
    change = {field: VALUES[field], "update_mask": (field,)}
    fail(node, "update", "grow_disk")
    for _ in range(2):
        assert (await node.apply(**change)).changed
        await assert_fails(node)
    assert not (await node.apply(state=DesiredState.STARTED)).changed
    fail(node)
    assert (await node.apply(**change)).changed
    await node.wait("web1", W.UPDATED, W.RUNNING)
    assert not node.vm("web1").live_change and not node.vm("web1").report.message
    assert not (await node.apply(**change)).changed


async def test_a_failure_outlasts_a_restart_of_the_daemon(node: InProcessNode) -> None:
    fail(node, "update")
    await node.apply(disk_limit_iops=100)
    await assert_fails(node)
    await node.stop()
    await node.start()
    await assert_fails(node)


async def test_filters_that_do_not_load_fail_the_change(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse() -> int:
        raise BlixardError(Code.FAILED_PRECONDITION, "host says no")

    request = r.SetSecurityGroupRequest(spec=SecurityGroupSpec(name="web"))
    await node.call("SecurityGroupService/SetSecurityGroup", request)
    monkeypatch.setattr(node.backend.security_groups, "sync", refuse)
    await node.apply(security_groups=("web",))
    await assert_fails(node)


async def test_a_label_needs_no_report_and_a_stale_report_is_refused(node: InProcessNode) -> None:
    async with worker_lock(node):
        await node.apply(labels={"a": "b"})
        assert states(node) == []
        await node.apply(disk_limit_iops=100)
        stale = ReportLiveChange(node.vm("web1").uuid, node.vm("web1").revision)
        await node.apply(disk_mib=16)
        assert (await node.propose(stale)).code is Code.CONFLICT
        await assert_unmet(node, W.UPDATED, "disk_limit_iops, disk_mib is being applied")
    await node.wait("web1", W.APPLIED)


async def test_a_transient_error_is_no_failure(node: InProcessNode) -> None:
    fail(node, "update", code=Code.UNAVAILABLE)
    await node.apply(disk_limit_iops=100)
    await node.wait_called("update", 2)
    await assert_unmet(node, W.UPDATED, "host says no")
    fail(node)
    await node.wait("web1", W.UPDATED)


async def test_a_device_that_the_guest_holds_is_pending(node: InProcessNode) -> None:
    fail(node, "update", code=Code.UNAVAILABLE, reason=Reason.DEVICE_NOT_RELEASED)
    await node.apply(disks=(), update_mask=("disks",))
    await node.wait("web1", W.UPDATED)
    assert states(node) == ["waiting"]
    await node.apply(state=DesiredState.STOPPED)
    await node.wait("web1", W.APPLIED)
    assert not node.vm("web1").detaching


async def test_a_restart_can_be_waited_for(node: InProcessNode) -> None:
    await node.apply(vcpus=2)
    await node.wait("web1", W.UPDATED)
    await assert_unmet(node, W.APPLIED, "next start")
    await node.apply(state=DesiredState.RESTARTED)
    await node.wait("web1", W.APPLIED, W.RUNNING)
    assert node.vm("web1").report.vcpus == 2


async def test_an_unreachable_node_can_be_waited_for(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("views.pending_changes", "vm.wait"):
        monkeypatch.setattr(
            f"blixard.services.{module}.unreachable_reason", lambda *_: "no contact"
        )
    async with worker_lock(node):
        await node.apply(disk_mib=16)
        await node.wait("web1", W.UPDATED)
        await assert_unmet(node, W.APPLIED, "pending on node n1: no contact")
    await node.wait("web1", W.APPLIED)


@pytest.mark.parametrize("fails", [False, True])
async def test_moves_can_be_waited_for(
    node: InProcessNode,
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
    fails: bool,
) -> None:
    async def full_pool(move: Any, progress: object) -> bool:
        if move.may_start:
            raise BlixardError(Code.RESOURCE_EXHAUSTED, "host says no")
        return False

    if fails:
        monkeypatch.setattr(node.backend, "move_disk", full_pool)
    spec = PoolSpec(name="fast", path=str(tmp_path_factory.mktemp("pool")), plain_directory=True)
    await node.call("PoolService/SetPool", r.SetPoolRequest(spec=spec))
    await node.until(lambda: not access_blocker(node.state, ["fast"], "n1"))
    async with worker_lock(node):
        await node.apply(pool="fast")
        await node.call("VolumeService/ApplyVolume", r.ApplyVolumeRequest(name="data", pool="fast"))
        await node.wait("web1", W.UPDATED)
        assert states(node) == ["moving", "moving"]
    request = r.GetVolumeRequest(name="data", wait_seconds=60, wait_for_move=True)
    volume = (await node.call("VolumeService/GetVolume", request)).volume
    await (assert_fails(node, W.DISKS_MOVED) if fails else node.wait("web1", W.DISKS_MOVED))
    assert bool(volume.move_error) is fails
    assert volume.current_pool == node.vm("web1").location.pool == ("" if fails else "fast")


async def test_the_old_address_does_not_end_a_wait_for_the_address(node: InProcessNode) -> None:
    (old,) = node.vm("web1").report.addresses
    new = old.rpartition(".")[0] + (".11" if old.endswith(".10") else ".10")
    async with worker_lock(node):
        await node.apply(nics=(replace(NAT, address=new),))
        await node.propose(ReportLiveChange(node.vm("web1").uuid, node.vm("web1").revision))
        await assert_unmet(node, W.ADDRESS, "address")
        await assert_unmet(node, W.APPLIED, f"has not leased {new}")
    await node.wait("web1", W.ADDRESS)
    assert node.vm("web1").report.addresses == (new,)


async def test_resuming_a_guest_that_its_host_paused_warns(node: InProcessNode) -> None:
    async with worker_lock(node):
        vm = node.vm("web1")
        paused = replace(vm.report, state=VmState.PAUSED, message="the image is not arriving")
        await node.propose(c.ReportVm(uuid=vm.uuid, report=paused))
        (warning,) = (await node.apply(state=DesiredState.STARTED)).warnings
    assert "pauses again" in warning and "not arriving" in warning


async def test_a_rename_is_refused_until_the_schedules_keep_the_vm(node: InProcessNode) -> None:
    named = BackupScheduleSpec(name="named", vms=("web1",), every_seconds=600, paused=True)
    for spec in (named, replace(named, name="all", vms=(), all_vms=True)):
        await node.call(
            "BackupScheduleService/SetBackupSchedule", r.SetBackupScheduleRequest(spec=spec)
        )
    rename = r.RenameVmRequest(name="web1", new_name="web2")
    with pytest.raises(BlixardError, match=r"backup schedule named .* first add web2"):
        await node.call("VmService/RenameVm", rename)
    both = r.SetBackupScheduleRequest(spec=replace(named, vms=("web1", "web2")))
    await node.call("BackupScheduleService/SetBackupSchedule", both)
    assert not (await node.call("VmService/RenameVm", rename)).warnings
