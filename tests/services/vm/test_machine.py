"""CPUs, memory, firmware and screen through the pipeline of a real node."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable
from typing import Any

import msgspec
import pytest
import yaml

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, Firmware, Graphics, Power, Vm, VmSpec, WaitCondition
from blixard.model.vm_fields import BY_NAME, Change, change_of
from blixard.state import codec
from tests.support.clusters.in_process_node import InProcessNode

SECONDS = 60
STARTED, STOPPED = DesiredState.STARTED, DesiredState.STOPPED


async def on(node: InProcessNode, **spec: Any) -> None:
    """web1 runs."""
    await node.apply("web1", image="tiny", state=STARTED, **spec)
    await node.wait("web1", WaitCondition.RUNNING)


async def shown(node: InProcessNode) -> Vm:
    reply = await node.call("VmService/GetVmStatus", r.GetVmStatusRequest(name="web1"))
    vm: Vm = reply.vm
    return vm


async def guest_has(node: InProcessNode, vcpus: int, memory_mib: int) -> Vm:
    """Wait until that is reported of web1."""
    return await until(
        node, lambda vm: (vm.status.vcpus, vm.status.memory_mib) == (vcpus, memory_mib)
    )


async def until(node: InProcessNode, holds: Callable[[Vm], bool]) -> Vm:
    """Look at web1 after each change of the state."""
    async with asyncio.timeout(SECONDS):
        async for _ in node.node.consensus.watch():
            if holds(vm := await shown(node)):
                return vm
    raise AssertionError("the node stopped")


async def refusal(node: InProcessNode, **spec: Any) -> BlixardError:
    before = node.digest()
    refusals = []
    for dry_run in (True, False):
        with pytest.raises(BlixardError) as caught:
            await node.apply("web1", image="tiny", dry_run=dry_run, **spec)
        refusals.append(caught.value)
    assert refusals[0].message == refusals[1].message
    assert node.digest() == before
    return refusals[1]


async def test_within_its_limits_a_running_guest_follows(node: InProcessNode) -> None:
    await on(node, vcpus=1, max_vcpus=4, memory_mib=256, max_memory_mib=1024)
    await guest_has(node, 1, 256)
    dry = await node.apply("web1", vcpus=3, memory_mib=512, dry_run=True)
    wet = await node.apply("web1", vcpus=3, memory_mib=512)
    assert (dry.before, dry.after, dry.actions) == (wet.before, wet.after, wet.actions)
    assert wet.actions == ("update vcpus", "update memory_mib")
    assert not dry.reboot_required
    assert not wet.reboot_required
    vm = await guest_has(node, 3, 512)
    assert (vm.status.message, vm.status.reboot_required) == ("", False)
    await node.apply("web1", memory_mib=128)
    vm = await guest_has(node, 3, 128)
    assert not vm.status.reboot_required
    assert node.calls["start"] == 1
    assert not (await node.apply("web1", memory_mib=128)).changed


@pytest.mark.parametrize(
    ("limits", "change"),
    [
        ({}, {"vcpus": 3}),
        ({}, {"memory_mib": 128}),
        ({"max_vcpus": 4}, {"vcpus": 1}),
        ({"max_vcpus": 2}, {"vcpus": 3, "max_vcpus": 4}),
        ({"max_memory_mib": 256}, {"memory_mib": 512, "max_memory_mib": 1024}),
        ({"max_memory_mib": 1024}, {"max_memory_mib": 2048}),
        ({}, {"firmware": Firmware.UEFI}),
        ({}, {"graphics": Graphics.VNC}),
    ],
)
async def test_everything_else_waits_for_a_start(
    node: InProcessNode, limits: dict[str, Any], change: dict[str, Any]
) -> None:
    await on(node, vcpus=2, memory_mib=256, **limits)
    before = await guest_has(node, 2, 256)
    assert (await node.apply("web1", **change)).reboot_required
    await node.wait_called("update")
    vm = await shown(node)
    assert vm.status.reboot_required
    assert (vm.status.vcpus, vm.status.memory_mib) == (
        before.status.vcpus,
        before.status.memory_mib,
    )
    await node.apply("web1", state=DesiredState.RESTARTED, force=True)
    await node.wait("web1", WaitCondition.RUNNING)
    vm = await guest_has(node, change.get("vcpus", 2), change.get("memory_mib", 256))
    assert not vm.status.reboot_required


async def test_a_guest_that_has_not_followed_is_told_of(node: InProcessNode) -> None:
    node.backend.faults.ignores_balloon = lambda uuid: True
    await on(node, memory_mib=256, max_memory_mib=512)
    vm = await guest_has(node, 1, 512)
    assert vm.status.message.startswith("the guest has 512 MiB, not 256 MiB: its balloon driver")
    node.backend.faults.ignores_balloon = lambda uuid: False
    await node.apply("web1", memory_mib=128)
    vm = await guest_has(node, 1, 128)
    assert vm.status.message == ""
    await node.apply("web1", state=STOPPED, force=True)
    await node.wait("web1", WaitCondition.STOPPED)
    vm = await guest_has(node, 0, 0)


async def test_of_a_guest_that_must_be_restarted_no_more_is_expected(node: InProcessNode) -> None:
    await on(node, memory_mib=256, max_memory_mib=512)
    reply = await node.apply("web1", memory_mib=1024, max_memory_mib=1024)
    assert reply.reboot_required
    vm = await guest_has(node, 1, 512)
    assert (vm.status.message, vm.status.reboot_required) == ("", True)


async def test_what_the_guest_refuses_is_said_and_tried_again_later(node: InProcessNode) -> None:
    await on(node, max_vcpus=2)
    no = BlixardError(Code.FAILED_PRECONDITION, "the guest takes no CPU")
    node.fail = lambda operation, uuid: no if operation == "update" else None
    await node.apply("web1", vcpus=2)
    await node.wait_called("update")
    await until(node, lambda vm: "takes no CPU" in vm.status.message)
    node.fail = lambda operation, uuid: None
    await node.apply("web1", description="try again")
    vm = await guest_has(node, 2, 1024)
    assert vm.status.message == ""


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({"vcpus": 3, "max_vcpus": 2}, "spec.max_vcpus"),
        ({"memory_mib": 512, "max_memory_mib": 511}, "spec.max_memory_mib"),
        ({"max_memory_mib": 1023}, "spec.max_memory_mib"),
    ],
)
async def test_a_new_vm_has_no_more_than_its_limits(
    node: InProcessNode, spec: dict[str, Any], field: str
) -> None:
    error = await refusal(node, **spec)
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, field)


async def test_neither_has_one_that_changes(node: InProcessNode) -> None:
    await node.apply("web1", image="tiny", max_vcpus=2, memory_mib=256, max_memory_mib=512)
    for spec, field in (
        ({"vcpus": 3}, "spec.vcpus"),
        ({"memory_mib": 513}, "spec.memory_mib"),
        ({"max_memory_mib": 255}, "spec.max_memory_mib"),
    ):
        error = await refusal(node, **spec)
        assert (error.code, error.field) == (Code.INVALID_ARGUMENT, field)
    mask = ("max_vcpus", "max_memory_mib")
    reply = await node.apply("web1", update_mask=mask)
    assert yaml.safe_load(reply.after)["max_vcpus"] == 0, "without limits again"


async def test_the_node_must_hold_the_most_that_a_guest_can_have(node: InProcessNode) -> None:
    error = await refusal(node, memory_mib=64, max_memory_mib=1 << 24)
    assert (error.code, error.field) == (Code.RESOURCE_EXHAUSTED, "spec.max_memory_mib")
    await node.apply("web1", image="tiny", memory_mib=64)
    error = await refusal(node, max_memory_mib=1 << 24)
    assert (error.code, error.field) == (Code.RESOURCE_EXHAUSTED, "spec.max_memory_mib")


async def test_firmware_and_screen_are_in_the_texts_and_come_back(node: InProcessNode) -> None:
    reply = await node.apply("web1", image="tiny", firmware=Firmware.UEFI)
    assert yaml.safe_load(reply.after)["firmware"] == "uefi"
    assert yaml.safe_load(reply.after)["graphics"] == "none"
    reply = await node.apply("web1", update_mask=("firmware",))
    assert reply.actions == ("update firmware",)
    assert (await shown(node)).spec.firmware is Firmware.BIOS
    assert node.vm("web1").power is Power.STOPPED


def test_a_change_is_live_only_where_the_running_guest_has_room() -> None:
    """Whatever the limits: live needs the old one, and says nothing of a limit that is gone."""
    numbers = (0, 1, 2, 3)
    for old_limit, new_limit in itertools.product(numbers, numbers):
        for old_value, new_value in itertools.product((1, 2, 3), (1, 2, 3)):
            old = VmSpec(
                vcpus=old_value,
                memory_mib=old_value,
                max_vcpus=old_limit,
                max_memory_mib=old_limit,
            )
            new = VmSpec(
                vcpus=new_value,
                memory_mib=new_value,
                max_vcpus=new_limit,
                max_memory_mib=new_limit,
            )
            fits = bool(old_limit and new_limit and new_value <= old_limit)
            memory = change_of(BY_NAME["memory_mib"], old, new)
            assert (memory is Change.LIVE) == fits
            vcpus = change_of(BY_NAME["vcpus"], old, new)
            assert (vcpus is Change.LIVE) == (fits and new_value > old_value)


async def test_a_snapshot_keeps_what_is_said_and_leaves_out_what_is_not(
    node: InProcessNode,
) -> None:
    await node.apply("web1", image="tiny", firmware=Firmware.UEFI, max_vcpus=4)
    await node.apply("web2", image="tiny")
    data = codec.encode(node.state)
    assert codec.encode(codec.decode(data)) == data
    for name in ("web1", "web2"):
        kept = codec.decode(data).vm(name)
        assert kept is not None
        assert kept.spec == node.vm(name).spec
    stored = {vm["name"]: vm["spec"].keys() for vm in msgspec.msgpack.decode(data)["vms"]}
    assert stored["web1"] - stored["web2"] == {"firmware", "max_vcpus"}
    assert not {"graphics", "max_memory_mib"} & stored["web1"]
