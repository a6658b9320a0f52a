"""A VM's machine layout is learned from its domain, and follows the VM into its copies."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Observation
from blixard.hypervisor.fake.domains import MACHINE
from blixard.model import requests as r
from blixard.model.errors import Code
from blixard.model.machine_layout import (
    MachineLayout,
    nic_key,
    root_ports,
    volume_key,
)
from blixard.model.platform import PlatformWish
from blixard.model.replicated.deleted_vms import SetVmRetention
from blixard.model.replicated.machine_layout import ReportLayout
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DesiredState, NicSpec, VmSpec, WaitCondition
from blixard.reconcile.vm.domain import guest_layout
from blixard.scheduler.vm.machine_layout import usable_layout
from tests.backups.test_drills import start_endless_drill
from tests.services.cluster.test_platform import raise_platform, set_vm_platform
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backup_operations import client_of
from tests.support.vm.backups import back_up, restore


def layout_for(vm: VmRecord) -> MachineLayout:
    (nic,), (disk,) = vm.spec.nics, vm.spec.disks
    addresses = {nic_key(nic.mac): "07:00.0", volume_key(disk.volume): "09:00.0"}
    return MachineLayout(root_ports(9), addresses, {disk.volume: "vdf"}, MACHINE, 1)


async def record_layout(node: InProcessNode) -> ReportLayout:
    vm = node.vm("web1")
    report = ReportLayout(vm.uuid, vm.config_revision, layout_for(vm))
    assert (await node.propose(report)).code is None
    return report


async def assert_defined_with_layout(node: InProcessNode, name: str) -> None:
    await node.wait(name, WaitCondition.DEFINED)
    vm = node.vm(name)
    assert node.backend._records[vm.uuid].domain.layout == layout_for(vm), name


async def test_an_existing_domain_is_learned_without_a_new_definition(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    before, observe = node.vm("web1"), node.backend.observe

    async def observe_with_layout(uuid: str) -> Observation | None:
        observed = await observe(uuid)
        return observed and replace(observed, layout=layout_for(before))

    monkeypatch.setattr(node.backend, "observe", observe_with_layout)
    await node.apply(description="wakes the worker")
    await node.until(lambda: node.vm("web1").layout == layout_for(before))
    assert node.vm("web1").config_revision == before.config_revision


async def test_copies_keep_the_layout_and_the_baseline(node: InProcessNode) -> None:
    older = await back_up(node)
    await record_layout(node)
    await node.upgrade_hypervisor()
    await raise_platform(node)
    await restore(node, new_name="from-older", backup=older.id)
    await back_up(node)
    await restore(node, new_name="restored")
    await node.call("VmService/CloneVm", r.CloneVmRequest(name="web1", spec=VmSpec(name="clone")))
    drill = await start_endless_drill(node, client_of(node))
    for name in ("from-older", "restored", "clone", drill.name):
        await assert_defined_with_layout(node, name)
        assert node.vm(name).platform == 1


async def test_an_undeleted_vm_keeps_the_address_of_an_interface_with_a_new_mac(
    node: InProcessNode,
) -> None:
    await record_layout(node)
    mac = node.vm("web1").spec.nics[0].mac
    await node.propose(SetVmRetention(seconds=3600))
    await node.apply(state=DesiredState.ABSENT)
    await node.wait("web1", WaitCondition.ABSENT)
    await node.apply("other", image="tiny", nics=(NicSpec(mac=mac),))
    await node.call("VmService/UndeleteVm", r.UndeleteVmRequest(name="web1", new_name="old"))
    assert node.vm("old").spec.nics[0].mac != mac
    await assert_defined_with_layout(node, "old")


async def test_another_cluster_keeps_the_machine_type_until_the_user_changes_it(
    node: InProcessNode, other: InProcessNode
) -> None:
    await record_layout(node)
    await back_up(node)
    await other.upgrade_hypervisor()
    await raise_platform(other)
    await restore(other, new_identity=True)
    vm = other.vm("web1")
    assert vm.layout == replace(layout_for(vm), platform=0)

    changed = await set_vm_platform(other, "web1", PlatformWish.CURRENT)
    late = await other.propose(ReportLayout(vm.uuid, vm.config_revision, layout_for(vm)))
    assert late.code is Code.CONFLICT
    assert other.vm("web1").layout == replace(layout_for(vm), machine="")
    assert (await set_vm_platform(other, "web1", PlatformWish.CURRENT)).revision == changed.revision


async def test_what_the_cluster_cannot_provide_is_dropped(node: InProcessNode) -> None:
    vm = node.vm("web1")
    layout = layout_for(vm)
    assert usable_layout(node.state, layout) == (layout, ())

    newer = replace(layout, machine="pc-q35-99.0")
    kept, (warning,) = usable_layout(node.state, newer)
    assert kept == replace(layout, machine="", platform=0) and "machine type" in warning
    assert not guest_layout(replace(vm, layout=newer), node.state, "n1").machine

    edited = replace(layout, addresses={**layout.addresses, "rng": "nowhere"})
    kept, (warning,) = usable_layout(node.state, edited)
    assert kept == layout and "invalid" in warning
