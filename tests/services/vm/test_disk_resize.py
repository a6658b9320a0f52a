"""Growing a root disk through the pipeline of a real node."""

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
    seen = await node.backend.observe(node.vm("web1").uuid)
    assert seen is not None
    return seen.disk_bytes


async def grown(node: InProcessNode, size_mib: int) -> None:
    """Wait until the disk has that size; the worker looks again after each step."""
    while await disk_bytes(node) != size_mib * MIB:
        await node.wait_called("observe", node.calls["observe"] + 1)


async def settle(node: InProcessNode, state: DesiredState) -> None:
    """web1, with a disk of 4 MiB, in that state."""
    await node.apply(image="tiny", disk_mib=4, state=state)
    await node.wait("web1", W.RUNNING if state is STARTED else W.STOPPED)
    assert await disk_bytes(node) == 4 * MIB


@pytest.mark.parametrize("state", [STARTED, STOPPED])
async def test_a_disk_grows_at_once(node: InProcessNode, state: DesiredState) -> None:
    await settle(node, state)
    dry = await node.apply(disk_mib=64, dry_run=True)
    wet = await node.apply(disk_mib=64)
    assert (dry.before, dry.after, dry.actions) == (wet.before, wet.after, wet.actions)
    assert (wet.actions, wet.reboot_required) == (("update disk_mib",), False)
    assert yaml.safe_load(wet.after)["disk_mib"] == 64
    await grown(node, 64)
    await node.wait("web1", W.RUNNING if state is STARTED else W.STOPPED)
    assert not (await node.apply(disk_mib=64)).changed
    assert (node.calls["grow_disk"], node.calls["define"]) == (1, 1)
    assert not node.vm("web1").reboot_required


async def test_a_disk_never_shrinks(node: InProcessNode) -> None:
    await settle(node, STOPPED)
    before = node.digest()
    for dry_run in (True, False):
        with pytest.raises(BlixardError) as caught:
            await node.apply(disk_mib=3, dry_run=dry_run)
        assert (caught.value.code, caught.value.field) == (
            Code.FAILED_PRECONDITION,
            "spec.disk_mib",
        )
    assert node.digest() == before


async def test_a_guest_is_started_with_its_new_disk(node: InProcessNode) -> None:
    await settle(node, STOPPED)
    order: list[str] = []

    def note(operation: str, _: str) -> BlixardError | None:
        order.append(operation)
        return None

    node.fail = note
    request = r.ApplyVmRequest(spec=VmSpec(name="web1", disk_mib=8), state=STARTED)
    await node.call("VmService/ApplyVm", request)
    await node.wait("web1", W.RUNNING)
    assert [each for each in order if each in {"grow_disk", "start"}] == ["grow_disk", "start"]


@pytest.mark.parametrize("told", [False, True])
@pytest.mark.parametrize("state", [STARTED, STOPPED])
async def test_a_restart_of_the_daemon_finishes_it(
    node: InProcessNode, state: DesiredState, told: bool
) -> None:
    """`told`: the disk had grown, and then the daemon died; else it had not."""
    await settle(node, state)
    if not told:
        node.fail = lambda op, _: BlixardError(Code.UNAVAILABLE, "x") if op == "grow_disk" else None
    await node.apply(disk_mib=9)
    await (grown(node, 9) if told else node.wait_called("grow_disk"))
    await node.stop()
    node.fail = lambda op, _: None
    calls = node.calls["grow_disk"]
    await node.start()
    await grown(node, 9)
    await node.wait("web1", W.RUNNING if state is STARTED else W.STOPPED)
    assert node.calls["grow_disk"] == calls + (not told)


async def test_what_cannot_grow_says_so_and_goes_on(node: InProcessNode) -> None:
    await settle(node, STARTED)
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
