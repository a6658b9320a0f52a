"""A pending restart is the difference between the stored settings and the running guest."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.pending_change import ChangeState
from blixard.model.platform import PlatformWish
from blixard.model.vm import DesiredState, NicSpec, VmSpec, WaitCondition
from blixard.model.vm_fields import FIELDS, Change
from tests.services.vm.test_machine import get_vm, start_vm, until, wait_for_size
from tests.support.clusters.in_process_node import InProcessNode

CHANGES: dict[str, Any] = {
    "vcpus": 2,
    "memory_mib": 256,
    "max_vcpus": 4,
    "max_memory_mib": 512,
    "smbios_uuid": "7f3b1c52-0a4e-4d1b-9c55-2f1e6b8a9d30",
    "smbios_serial": "SN 1",
    "boot_order": ("network",),
    "generation_id": True,
    "hyperv": True,
    **{
        field.name: next(each for each in type(field.default) if each != field.default)
        for field in FIELDS
        if field.change is Change.REBOOT and field.choices and field.name != "disk_bus"
    },
}
STATIC = (NicSpec("lan", static_addresses=("192.0.2.21/24",)),)


async def change(node: InProcessNode, **settings: Any) -> tuple[str, ...]:
    """Change web1, and return the fields that need a restart, on which all views must agree."""
    mask = tuple(settings)
    planned = await node.apply(update_mask=mask, dry_run=True, **settings)
    reply = await node.apply(update_mask=mask, **settings)
    await node.wait("web1", WaitCondition.UPDATED)
    status = (await get_vm(node)).status
    listed = [c.fields for c in status.pending_changes if c.state is ChangeState.RESTART_REQUIRED]
    assert planned.restart_fields == reply.restart_fields == next(iter(listed), ())
    assert reply.reboot_required == status.reboot_required == bool(reply.restart_fields)
    return reply.restart_fields


async def restart(node: InProcessNode) -> r.ApplyVmReply:
    reply = await node.apply(state=DesiredState.RESTARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    return reply


async def test_each_change_has_its_name_and_ends_when_taken_back(node: InProcessNode) -> None:
    await start_vm(node, memory_mib=128)
    started = node.vm("web1").spec
    for name, value in CHANGES.items():
        assert await change(node, **{name: value}) == (name,)
        assert await change(node, **{name: getattr(started, name)}) == ()
    assert len(node.vm("web1").former_settings or ()) == 1


async def test_changes_end_one_by_one_and_other_edits_add_nothing(node: InProcessNode) -> None:
    await start_vm(node, memory_mib=128)
    assert await change(node, vcpus=2, memory_mib=256) == ("memory_mib", "vcpus")
    assert await change(node, description="x", disk_limit_iops=9) == ("memory_mib", "vcpus")
    assert await change(node, memory_mib=128) == ("vcpus",)
    await restart(node)
    assert await change(node, vcpus=1) == ("vcpus",)
    assert await change(node, vcpus=2) == ()


async def test_a_default_equals_the_same_explicit_value(node: InProcessNode) -> None:
    await start_vm(node, memory_mib=128)
    explicit = {"max_vcpus": 1, "max_memory_mib": 128, "boot_order": ("disk", "cdrom")}
    assert await change(node, smbios_uuid=node.vm("web1").uuid, **explicit) == ()


async def test_the_platform_is_named_and_can_be_taken_back(node: InProcessNode) -> None:
    await start_vm(node)
    for wish, fields in (("host", ("platform",)), ("current", ())):
        request = r.UpdateVmRequest(spec=VmSpec(name="web1"), platform=PlatformWish(wish))
        await node.call("VmService/UpdateVm", request)
        vm = node.vm("web1")
        assert (vm.restart_fields, vm.reboot_required) == (fields, bool(fields))


async def test_a_hot_added_cpu_counts_as_the_guests(node: InProcessNode) -> None:
    await start_vm(node, memory_mib=128, vcpus=2, max_vcpus=4)
    assert await change(node, vcpus=1) == ("vcpus",)
    assert await change(node, vcpus=4) == ()
    await wait_for_size(node, 4, 128)
    assert await change(node, vcpus=3) == ("vcpus",)


async def test_memory_changes_live_up_to_the_size_at_the_start(node: InProcessNode) -> None:
    await start_vm(node, memory_mib=256)
    for size, fields, actual in ((192, (), 192), (224, (), 224), (512, ("memory_mib",), 256)):
        assert await change(node, memory_mib=size) == fields
        await wait_for_size(node, 1, actual)


async def test_lower_memory_stays_pending_without_a_balloon(node: InProcessNode) -> None:
    node.backend.faults.ignores_balloon = lambda uuid: True
    await start_vm(node, memory_mib=256)
    await change(node, memory_mib=192)
    (pending,) = (await get_vm(node)).status.pending_changes
    assert pending.fields == ("memory_mib",) and "restart the VM" in pending.message
    await restart(node)
    assert not (await wait_for_size(node, 1, 192)).status.pending_changes


async def test_a_revert_brings_back_the_settings_of_the_snapshot(node: InProcessNode) -> None:
    await start_vm(node, memory_mib=128)
    await node.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("web1", "before"))
    await until(node, lambda vm: vm.snapshots[0].state == "ready")
    await change(node, smbios_serial="SN 1")
    await restart(node)
    await change(node, vcpus=2)
    await node.call("VmService/RevertVmSnapshot", r.RevertVmSnapshotRequest("web1", "before"))
    await node.wait("web1", WaitCondition.RUNNING)
    assert await change(node, vcpus=1) == ("smbios_serial",)
    assert await change(node, smbios_serial="") == ()


@pytest.mark.parametrize(("has_booted", "restarts"), [(True, 2), (False, 1)])
async def test_a_first_static_address_is_pending_until_the_guest_has_it(
    node: InProcessNode, has_booted: bool, restarts: int
) -> None:
    state = DesiredState.STARTED if has_booted else DesiredState.STOPPED
    await node.apply(image="tiny", nics=(NicSpec("lan"),), state=state)
    await node.wait("web1", WaitCondition.RUNNING if has_booted else WaitCondition.STOPPED)
    assert await change(node, nics=STATIC) == (("nics",) if has_booted else ())
    for left in reversed(range(restarts)):
        assert (await restart(node)).reboot_required == bool(left)
        assert (await get_vm(node)).status.reboot_required == bool(left)


async def test_a_first_static_address_can_be_taken_back(node: InProcessNode) -> None:
    await start_vm(node, nics=(NicSpec("lan"),))
    await change(node, nics=STATIC)
    assert await change(node, nics=(NicSpec("lan"),)) == ()
