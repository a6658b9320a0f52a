"""Growing a root disk on an in-process node."""

from __future__ import annotations

import pytest
import yaml

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, VmSpec, VmState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
MIB = 2**20
STARTED, STOPPED = DesiredState.STARTED, DesiredState.STOPPED


async def disk_bytes(node: InProcessNode) -> int | None:
    observed = await node.backend.observe(node.vm("web1").uuid)
    assert observed is not None
    return observed.disk_bytes


async def wait_for_size(node: InProcessNode, size_mib: int) -> None:
    """Wait until the disk has that size. The worker observes the domain after each step."""
    while await disk_bytes(node) != size_mib * MIB:
        await node.wait_called("observe", node.calls["observe"] + 1)


async def create_vm(node: InProcessNode, state: DesiredState) -> None:
    """Create web1 with a disk of 4 MiB, and wait for the given state."""
    await node.apply(image="tiny", disk_mib=4, state=state)
    await node.wait("web1", W.RUNNING if state is STARTED else W.STOPPED)
    assert await disk_bytes(node) == 4 * MIB


@pytest.mark.parametrize("state", [STARTED, STOPPED])
async def test_disk_grows_at_once(node: InProcessNode, state: DesiredState) -> None:
    await create_vm(node, state)
    dry = await node.apply(disk_mib=64, dry_run=True)
    applied = await node.apply(disk_mib=64)
    assert (dry.before, dry.after, dry.actions) == (applied.before, applied.after, applied.actions)
    assert (applied.actions[0], applied.reboot_required) == ("update disk_mib", False)
    assert applied.actions[1].startswith("grow the root disk from ")
    assert yaml.safe_load(applied.after)["disk_mib"] == 64
    await wait_for_size(node, 64)
    await node.wait("web1", W.RUNNING if state is STARTED else W.STOPPED)
    assert not (await node.apply(disk_mib=64)).changed
    assert (node.calls["grow_disk"], node.calls["define"]) == (1, 1)
    assert not node.vm("web1").reboot_required


async def test_disk_never_shrinks(node: InProcessNode) -> None:
    await create_vm(node, STOPPED)
    before = node.digest()
    for dry_run in (True, False):
        with pytest.raises(BlixardError) as caught:
            await node.apply(disk_mib=3, dry_run=dry_run)
        assert (caught.value.code, caught.value.field) == (
            Code.FAILED_PRECONDITION,
            "spec.disk_mib",
        )
    assert node.digest() == before


async def test_disk_grows_before_the_guest_starts(node: InProcessNode) -> None:
    await create_vm(node, STOPPED)
    order: list[str] = []

    def record_call(operation: str, _: str) -> BlixardError | None:
        order.append(operation)
        return None

    node.fail = record_call
    request = r.ApplyVmRequest(spec=VmSpec(name="web1", disk_mib=8), state=STARTED)
    await node.call("VmService/ApplyVm", request)
    await node.wait("web1", W.RUNNING)
    assert [call for call in order if call in {"grow_disk", "start"}] == ["grow_disk", "start"]


@pytest.mark.parametrize("had_grown", [False, True])
@pytest.mark.parametrize("state", [STARTED, STOPPED])
async def test_resize_is_completed_after_a_daemon_restart(
    node: InProcessNode, state: DesiredState, had_grown: bool
) -> None:
    """The daemon stops either before or after the disk has grown."""
    await create_vm(node, state)
    if not had_grown:
        node.fail = lambda op, _: BlixardError(Code.UNAVAILABLE, "x") if op == "grow_disk" else None
    await node.apply(disk_mib=9)
    await (wait_for_size(node, 9) if had_grown else node.wait_called("grow_disk"))
    await node.stop()
    node.fail = lambda op, _: None
    calls = node.calls["grow_disk"]
    await node.start()
    await wait_for_size(node, 9)
    await node.wait("web1", W.RUNNING if state is STARTED else W.STOPPED)
    assert node.calls["grow_disk"] == calls + (not had_grown)


async def test_failed_resize_is_reported_and_the_guest_keeps_running(node: InProcessNode) -> None:
    await create_vm(node, STARTED)
    await node.apply(vcpus=2)
    await node.until(lambda: node.vm("web1").reboot_required)
    node.fail = lambda op, _: (
        BlixardError(Code.RESOURCE_EXHAUSTED, "no space") if op == "grow_disk" else None
    )
    await node.apply(disk_mib=9)
    await node.wait_called("grow_disk")
    await node.until(lambda: node.vm("web1").report.message == "no space")
    await node.until(lambda: node.vm("web1").state is VmState.RUNNING)
    vm = node.vm("web1")
    assert (vm.report.message, vm.reboot_required) == ("no space", True)
    await node.apply(state=STOPPED, force=True)
    await node.wait_called("destroy")
    node.fail = lambda op, _: None
    await node.apply(description="again")
    await node.wait_called("grow_disk", 2)
    await node.until(lambda: node.vm("web1").state is VmState.STOPPED)
