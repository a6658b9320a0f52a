"""A VM's CPUs, memory, firmware and display on an in-process node."""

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


async def start_vm(node: InProcessNode, **spec: Any) -> None:
    """Create web1, and wait until it runs."""
    await node.apply("web1", image="tiny", state=STARTED, **spec)
    await node.wait("web1", WaitCondition.RUNNING)


async def get_vm(node: InProcessNode) -> Vm:
    reply = await node.call("VmService/GetVmStatus", r.GetVmStatusRequest(name="web1"))
    vm: Vm = reply.vm
    return vm


async def wait_for_size(node: InProcessNode, vcpus: int, memory_mib: int) -> Vm:
    """Wait until web1 is reported with that size."""
    return await until(
        node, lambda vm: (vm.status.vcpus, vm.status.memory_mib) == (vcpus, memory_mib)
    )


async def until(node: InProcessNode, condition: Callable[[Vm], bool]) -> Vm:
    """Read web1 after each state change until the condition holds."""
    async with asyncio.timeout(SECONDS):
        async for _ in node.node.consensus.watch():
            if condition(vm := await get_vm(node)):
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


async def test_resize_within_the_limits_is_applied_live(node: InProcessNode) -> None:
    await start_vm(node, vcpus=1, max_vcpus=4, memory_mib=256, max_memory_mib=1024)
    await wait_for_size(node, 1, 256)
    dry = await node.apply("web1", vcpus=3, memory_mib=512, dry_run=True)
    applied = await node.apply("web1", vcpus=3, memory_mib=512)
    assert (dry.before, dry.after, dry.actions) == (applied.before, applied.after, applied.actions)
    assert applied.actions == ("update vcpus", "update memory_mib")
    assert not dry.reboot_required
    assert not applied.reboot_required
    vm = await wait_for_size(node, 3, 512)
    assert (vm.status.message, vm.status.reboot_required) == ("", False)
    await node.apply("web1", memory_mib=128)
    vm = await wait_for_size(node, 3, 128)
    assert not vm.status.reboot_required
    assert node.calls["start"] == 1
    assert not (await node.apply("web1", memory_mib=128)).changed


@pytest.mark.parametrize(
    ("limits", "change"),
    [
        ({}, {"vcpus": 3}),
        ({}, {"memory_mib": 512}),
        ({"max_vcpus": 4}, {"vcpus": 1}),
        ({"max_vcpus": 2}, {"vcpus": 3, "max_vcpus": 4}),
        ({"max_memory_mib": 256}, {"memory_mib": 512, "max_memory_mib": 1024}),
        ({"max_memory_mib": 1024}, {"max_memory_mib": 2048}),
        ({}, {"firmware": Firmware.UEFI}),
        ({}, {"graphics": Graphics.VNC}),
    ],
)
async def test_other_changes_require_a_restart(
    node: InProcessNode, limits: dict[str, Any], change: dict[str, Any]
) -> None:
    await start_vm(node, vcpus=2, memory_mib=256, **limits)
    before = await wait_for_size(node, 2, 256)
    assert (await node.apply("web1", **change)).reboot_required
    await node.wait_called("update")
    vm = await get_vm(node)
    assert vm.status.reboot_required
    assert (vm.status.vcpus, vm.status.memory_mib) == (
        before.status.vcpus,
        before.status.memory_mib,
    )
    await node.apply("web1", state=DesiredState.RESTARTED, force=True)
    await node.wait("web1", WaitCondition.RUNNING)
    vm = await wait_for_size(node, change.get("vcpus", 2), change.get("memory_mib", 256))
    assert not vm.status.reboot_required


async def test_status_reports_a_guest_that_ignores_the_balloon(node: InProcessNode) -> None:
    node.backend.faults.ignores_balloon = lambda uuid: True
    await start_vm(node, memory_mib=256, max_memory_mib=512)
    vm = await wait_for_size(node, 1, 512)
    assert vm.status.message.startswith(
        "the guest has 512 MiB of memory instead of 256 MiB: the balloon driver"
    )
    node.backend.faults.ignores_balloon = lambda uuid: False
    await node.apply("web1", memory_mib=128)
    vm = await wait_for_size(node, 1, 128)
    assert vm.status.message == ""
    await node.apply("web1", state=STOPPED, force=True)
    await node.wait("web1", WaitCondition.STOPPED)
    vm = await wait_for_size(node, 0, 0)


async def test_no_balloon_message_while_a_restart_is_required(node: InProcessNode) -> None:
    await start_vm(node, memory_mib=256, max_memory_mib=512)
    reply = await node.apply("web1", memory_mib=1024, max_memory_mib=1024)
    assert reply.reboot_required
    vm = await wait_for_size(node, 1, 512)
    assert (vm.status.message, vm.status.reboot_required) == ("", True)


async def test_change_refused_by_the_guest_is_reported_and_retried(node: InProcessNode) -> None:
    await start_vm(node, max_vcpus=2)
    failure = BlixardError(Code.FAILED_PRECONDITION, "the guest takes no CPU")
    node.fail = lambda operation, uuid: failure if operation == "update" else None
    await node.apply("web1", vcpus=2)
    await node.wait_called("update")
    await until(node, lambda vm: "takes no CPU" in vm.status.message)
    node.fail = lambda operation, uuid: None
    await node.apply("web1", description="try again")
    vm = await wait_for_size(node, 2, 1024)
    assert vm.status.message == ""


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({"vcpus": 3, "max_vcpus": 2}, "spec.max_vcpus"),
        ({"memory_mib": 512, "max_memory_mib": 511}, "spec.max_memory_mib"),
        ({"max_memory_mib": 1023}, "spec.max_memory_mib"),
    ],
)
async def test_new_vm_cannot_exceed_its_limits(
    node: InProcessNode, spec: dict[str, Any], field: str
) -> None:
    error = await refusal(node, **spec)
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, field)


async def test_changed_vm_cannot_exceed_its_limits(node: InProcessNode) -> None:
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


async def test_maximum_memory_must_fit_the_node(node: InProcessNode) -> None:
    error = await refusal(node, memory_mib=64, max_memory_mib=1 << 24)
    assert (error.code, error.field) == (Code.RESOURCE_EXHAUSTED, "spec.max_memory_mib")
    await node.apply("web1", image="tiny", memory_mib=64)
    error = await refusal(node, max_memory_mib=1 << 24)
    assert (error.code, error.field) == (Code.RESOURCE_EXHAUSTED, "spec.max_memory_mib")


async def test_firmware_and_graphics_appear_in_the_yaml_and_can_be_reset(
    node: InProcessNode,
) -> None:
    reply = await node.apply("web1", image="tiny", firmware=Firmware.UEFI)
    assert yaml.safe_load(reply.after)["firmware"] == "uefi"
    assert yaml.safe_load(reply.after)["graphics"] == "none"
    reply = await node.apply("web1", update_mask=("firmware",))
    assert reply.actions == ("update firmware",)
    assert (await get_vm(node)).spec.firmware is Firmware.BIOS
    assert node.vm("web1").power is Power.STOPPED


def test_change_is_live_only_within_the_limits_of_the_running_guest() -> None:
    """A live change needs a value within the old limit, and a limit that is still set."""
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


async def test_state_snapshot_omits_fields_with_default_values(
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
