"""The CPU baseline (platform): set by the first VM, raised by an admin, adopted on request."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.platform import PlatformWish
from blixard.model.replicated import commands as c
from blixard.model.vm import DesiredState, Vm, VmSpec, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode


async def get_platform(node: InProcessNode) -> r.PlatformReply:
    reply: r.PlatformReply = await node.call("ClusterService/GetPlatform", r.GetPlatformRequest())
    return reply


async def raise_platform(node: InProcessNode, *, dry_run: bool = False) -> r.PlatformReply:
    request = r.RaisePlatformRequest(dry_run=dry_run)
    reply: r.PlatformReply = await node.call("ClusterService/RaisePlatform", request)
    return reply


async def set_vm_platform(node: InProcessNode, name: str, platform: PlatformWish) -> Vm:
    request = r.UpdateVmRequest(spec=VmSpec(name=name), platform=platform)
    return (await node.call("VmService/UpdateVm", request)).vm


async def test_first_vm_sets_the_platform_and_only_an_explicit_call_raises_it(
    node: InProcessNode,
) -> None:
    before = await get_platform(node)
    assert (before.current, before.used) == (None, ())
    assert before.newest is not None
    for name in ("a", "b"):
        await node.apply(name, image="tiny")
    now = await get_platform(node)
    assert now.current is not None
    assert now.current.machine == before.newest.machine == "pc-q35-7.2"
    assert (now.newest, now.used) == (None, (r.PlatformUse(number=1, machine="pc-q35-7.2", vms=2),))
    assert not (await raise_platform(node)).changed

    await node.upgrade_hypervisor()
    await node.apply("c", image="tiny")
    assert node.vm("c").platform == 1, "a hypervisor upgrade does not raise it"
    dry = await raise_platform(node, dry_run=True)
    assert (dry.changed, dry.newest and dry.newest.machine) == (True, "pc-q35-8.0")
    assert len(node.state.platforms) == 1
    applied = await raise_platform(node)
    assert (applied.changed, applied.current and applied.current.machine) == (True, "pc-q35-8.0")
    await node.apply("d", image="tiny")
    assert [node.vm(name).platform for name in "abcd"] == [1, 1, 1, 2]
    (member,) = applied.members
    assert (member.node, member.machine, member.lacks) == ("n1", "pc-q35-8.0", "")


async def test_running_guest_adopts_a_new_platform_at_its_next_start(node: InProcessNode) -> None:
    await node.apply("a", image="tiny", state=DesiredState.STARTED)
    await node.wait("a", WaitCondition.RUNNING)
    await node.upgrade_hypervisor()
    await raise_platform(node)
    vm = await set_vm_platform(node, "a", PlatformWish.CURRENT)
    assert (vm.platform, vm.status.reboot_required) == (2, True)
    await node.until(lambda: node.vm("a").report.machine == "pc-q35-7.2")
    assert node.vm("a").report.platform == 1
    again = await set_vm_platform(node, "a", PlatformWish.CURRENT)
    assert again.revision == vm.revision
    await node.apply("a", state=DesiredState.RESTARTED)
    await node.until(lambda: node.vm("a").report.platform == 2)
    assert node.vm("a").report.machine == "pc-q35-8.0"
    assert not node.vm("a").reboot_required
    assert (await set_vm_platform(node, "a", PlatformWish.HOST)).platform == 0


async def test_clone_has_the_platform_of_its_source(node: InProcessNode) -> None:
    await node.apply("a", image="tiny")
    await node.wait("a", WaitCondition.DEFINED)
    await node.upgrade_hypervisor()
    await raise_platform(node)
    await node.apply("b", clone_of="a")
    assert node.vm("b").platform == 1


async def test_concurrent_first_vms_cannot_both_set_the_platform(node: InProcessNode) -> None:
    """Both commands were prepared before the cluster had a platform."""
    await node.apply("a", image="tiny")
    vm, platform = node.vm("a"), node.state.platform
    assert platform is not None
    late = c.CreateVm(vm=replace(vm, name="b", uuid="b"), platform=platform)
    assert (await node.propose(late)).code is Code.CONFLICT


async def test_operator_cannot_raise_the_platform(node: InProcessNode) -> None:
    with pytest.raises(BlixardError) as caught:
        await node.call(
            "ClusterService/RaisePlatform", r.RaisePlatformRequest(), role=Role.OPERATOR
        )
    assert caught.value.code is Code.PERMISSION_DENIED
