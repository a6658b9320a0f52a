"""A guest's generation ID, SMBIOS identity and volume buses on an in-process node."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain
from blixard.model import requests as r
from blixard.model.hardware import DiskBus
from blixard.model.pool import DiskLocation
from blixard.model.standby import StandbyRecord
from blixard.model.vm import DesiredState, DiskSpec, Power, VmSpec, WaitCondition
from blixard.scheduler.vm import identity
from blixard.state.failover import transfer_to_replica
from blixard.state.tables import vms as vm_table
from tests.services.vm.test_hardware import refusal
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.identity import SMBIOS_UUID


async def running_guest(node: InProcessNode, name: str = "web1") -> Domain:
    await node.wait(name, WaitCondition.RUNNING)
    guest = node.backend._records[node.vm(name).uuid].booted
    assert guest is not None
    return guest


async def test_existing_vm_gets_a_generation_id_only_on_request(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=DesiredState.STARTED)
    assert not (await running_guest(node)).generation_uuid
    assert node.vm("web1").generation_uuid is UNSET
    assert (await node.apply(generation_id=True)).reboot_required
    await node.apply(state=DesiredState.RESTARTED)
    assert (await running_guest(node)).generation_uuid == node.vm("web1").generation_uuid


@pytest.mark.parametrize("state", [DesiredState.STARTED, DesiredState.STOPPED])
async def test_each_revert_changes_the_generation_id_once(
    node: InProcessNode, state: DesiredState
) -> None:
    await node.apply(image="tiny", generation_id=True, state=state)
    await node.wait("web1", WaitCondition.DEFINED)
    await node.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("web1", "one"))
    await node.until(lambda: node.vm("web1").kept_snapshots[0].state == "ready")
    seen = [node.vm("web1").generation_uuid]
    for _ in range(2):
        request = r.RevertVmSnapshotRequest("web1", "one", power=Power.RUNNING)
        await node.call("VmService/RevertVmSnapshot", request)
        seen.append((await running_guest(node)).generation_uuid)
    assert len(set(seen)) == 3
    assert not node.vm("web1").reboot_required
    await node.apply(state=DesiredState.RESTARTED, vcpus=2)
    assert (await running_guest(node)).generation_uuid == seen[-1]


@pytest.mark.parametrize("is_shared", [False, True])
async def test_failover_keeps_the_generation_id_only_on_a_shared_pool(
    node: InProcessNode, is_shared: bool
) -> None:
    await node.apply(image="tiny", generation_id=True)
    vm = replace(node.vm("web1"), root_location=DiskLocation(pool="nas", is_shared=is_shared))
    nodes = node.state.nodes.insert("other", replace(node.state.nodes[vm.node], name="other"))
    state = vm_table.put(replace(node.state, nodes=nodes), vm)
    after = transfer_to_replica(state, vm, StandbyRecord("other"), Power.RUNNING).vms[vm.uuid]
    assert after.generation_uuid
    assert (after.generation_uuid == vm.generation_uuid) is is_shared


async def test_copies_get_their_own_identifiers(node: InProcessNode) -> None:
    smbios: dict[str, Any] = {"smbios_uuid": SMBIOS_UUID.upper(), "smbios_serial": "SN-1"}
    await node.apply(image="tiny", generation_id=True, state=DesiredState.STARTED, **smbios)
    source = await running_guest(node)
    assert (source.smbios_uuid, source.smbios_serial) == (SMBIOS_UUID, "SN-1")
    assert not (await node.apply(**smbios)).changed
    request = r.CloneVmRequest(name="web1", spec=VmSpec(name="web2"), power=Power.RUNNING)
    await node.call("VmService/CloneVm", request)
    clone = await running_guest(node, "web2")
    assert clone.generation_uuid not in {"", source.generation_uuid}
    assert (clone.smbios_uuid, clone.smbios_serial) == ("", "")
    assert not identity.without_used_smbios(node.state, node.vm("web1").spec).smbios_uuid


async def test_invalid_smbios_values_are_refused(node: InProcessNode) -> None:
    error = await refusal(node.apply(image="tiny", smbios_uuid=f"{SMBIOS_UUID},serial=x"))
    assert error.field == "spec.smbios_uuid"
    error = await refusal(node.apply(image="tiny", smbios_serial="\uffff"))
    assert error.field == "spec.smbios_serial"


async def test_certificate_update_warns_about_bitlocker(node: InProcessNode) -> None:
    await node.apply(image="tiny", secure_boot=True)
    reply = await node.apply(secure_boot_2023=True, state=DesiredState.STARTED)
    assert "suspend BitLocker" in reply.warnings[0]
    assert not (await node.apply(vcpus=2, state=DesiredState.RESTARTED)).warnings
    assert (await running_guest(node)).secure_boot_2023


async def test_volume_has_its_own_bus(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=DesiredState.STARTED, disk_bus=DiskBus.SATA)
    await running_guest(node)
    disk = DiskSpec("data", 1, read_only=True, bus=DiskBus.VIRTIO)
    reply = await node.apply(disks=(disk,))
    assert "virtio" in reply.after and not reply.reboot_required
    assert (await node.apply(disks=(DiskSpec("data", bus=DiskBus.SATA),))).reboot_required
    await node.apply(state=DesiredState.RESTARTED, disk_bus=DiskBus.SCSI)
    assert (await running_guest(node)).disks[0].bus is DiskBus.SATA
    assert "stop web1 first" in (await refusal(node.apply(disks=(DiskSpec("log", 1),)))).message
