"""Pausing, resuming, restarting and resetting VMs on an in-process node."""

from __future__ import annotations

import asyncio

import pytest
import yaml

from blixard.hypervisor.contract.backend import Event
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, Power, VmState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
STARTED, STOPPED = DesiredState.STARTED, DesiredState.STOPPED
PAUSED, RESTARTED = DesiredState.PAUSED, DesiredState.RESTARTED


async def running(node: InProcessNode) -> str:
    """Start web1, and return its UUID."""
    await node.apply(image="tiny", state=STARTED)
    await node.wait("web1", W.RUNNING)
    return node.vm("web1").uuid


async def pid(node: InProcessNode) -> int | None:
    observed = await node.backend.observe(node.vm("web1").uuid)
    assert observed is not None
    return observed.pid


async def refusal(call: object) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call  # type: ignore[misc]
    return caught.value


async def test_pause_and_resume_are_idempotent(node: InProcessNode) -> None:
    await running(node)
    boot = await pid(node)
    paused = await node.call("VmService/PauseVm", r.PauseVmRequest(name="web1"))
    assert (paused.vm.power, paused.vm.status.state) == (Power.PAUSED, VmState.RUNNING)
    vm = (await node.wait("web1", W.PAUSED)).vm
    assert vm is not None
    assert (vm.status.state, vm.status.message) == (VmState.PAUSED, "paused on request")
    index = node.node.consensus.applied_index
    await node.call("VmService/PauseVm", r.PauseVmRequest(name="web1"))
    assert node.node.consensus.applied_index == index, "it is paused already"
    await node.call("VmService/ResumeVm", r.ResumeVmRequest(name="web1"))
    await node.wait("web1", W.RUNNING)
    index = node.node.consensus.applied_index
    await node.call("VmService/ResumeVm", r.ResumeVmRequest(name="web1"))
    assert node.node.consensus.applied_index == index, "it runs already"
    assert await pid(node) == boot
    assert (node.calls["pause"], node.calls["resume"], node.calls["start"]) == (1, 1, 1)


@pytest.mark.parametrize("method", ["Pause", "Resume", "Reset"])
async def test_pause_resume_and_reset_are_refused_for_a_stopped_vm(
    node: InProcessNode, method: str
) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", W.DEFINED)
    request = getattr(r, f"{method}VmRequest")
    error = await refusal(node.call(f"VmService/{method}Vm", request(name="web1")))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "state")
    assert "web1 is stopped" in error.message
    error = await refusal(node.call(f"VmService/{method}Vm", request(name="nobody")))
    assert (error.code, error.field) == (Code.NOT_FOUND, "name")


async def test_new_vm_cannot_be_paused(node: InProcessNode) -> None:
    error = await refusal(node.apply(image="tiny", state=PAUSED))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "state")


async def test_paused_is_a_declared_state(node: InProcessNode) -> None:
    await running(node)
    dry = await node.apply(state=PAUSED, dry_run=True)
    applied = await node.apply(state=PAUSED)
    assert (dry.before, dry.after, dry.actions) == (applied.before, applied.after, applied.actions)
    assert applied.actions == ("pause",)
    states = [yaml.safe_load(text)["state"] for text in (applied.before, applied.after)]
    assert states == ["started", "paused"]
    assert not (await node.apply(state=PAUSED)).changed, "also before the guest is paused"
    await node.wait("web1", W.PAUSED)
    assert not (await node.apply(state=PAUSED)).changed
    assert not (await node.apply()).changed
    resumed = await node.apply(state=STARTED)
    assert resumed.actions == ("resume",)
    await node.wait("web1", W.RUNNING)
    assert node.calls["start"] == 2, "a start also resumes"


async def test_paused_vm_can_be_stopped(node: InProcessNode) -> None:
    await running(node)
    await node.apply(state=PAUSED)
    await node.wait("web1", W.PAUSED)
    await node.apply(state=STOPPED)
    await node.wait("web1", W.STOPPED)
    assert node.calls["destroy"] == 0, "the guest shut down gracefully"


async def test_resume_never_boots(node: InProcessNode) -> None:
    uuid = await running(node)
    await node.apply(state=PAUSED)
    await node.wait("web1", W.PAUSED)
    node.fail = lambda op, _: BlixardError(Code.UNAVAILABLE, "away") if op == "resume" else None
    await node.call("VmService/ResumeVm", r.ResumeVmRequest(name="web1"))
    await node.wait_called("resume")
    await node.backend.force_off_externally(uuid)
    node.fail = lambda op, _: None
    await node.wait("web1", W.STOPPED)
    assert node.calls["start"] == 1


async def test_pause_that_fails_says_why_while_the_guest_runs(node: InProcessNode) -> None:
    await running(node)
    node.fail = lambda op, _: BlixardError(Code.INTERNAL, "no halt") if op == "pause" else None
    await node.apply(state=PAUSED)
    await node.until(lambda: node.vm("web1").settled and node.vm("web1").state is VmState.RUNNING)
    assert node.vm("web1").report.message == "no halt"
    node.backend._events.put(Event(uuid="", resync=True))
    assert node.calls["pause"] == 1


@pytest.mark.parametrize("force", [False, True])
async def test_restart_boots_again_and_applies_pending_changes(
    node: InProcessNode, force: bool
) -> None:
    await running(node)
    await node.apply(vcpus=2)
    await node.until(lambda: node.vm("web1").reboot_required)
    offset = node.vm("web1").report.console_offset
    reply = await node.apply(state=RESTARTED, force=force)
    assert (reply.changed, reply.actions, reply.reboot_required) == (True, ("restart",), False)
    assert reply.vm is not None and reply.vm.power is Power.RUNNING
    vm = (await node.wait("web1", W.RUNNING)).vm
    assert vm is not None and not vm.status.reboot_required
    assert (await pid(node), node.calls["start"]) == (2, 2)
    assert (node.calls["shutdown"], node.calls["destroy"]) == ((0, 1) if force else (1, 0))
    assert node.vm("web1").report.console_offset > offset
    await node.apply(state=RESTARTED, force=force)
    await node.wait("web1", W.RUNNING)
    assert await pid(node) == 3, "every restart boots the guest"


async def test_guest_that_ignores_the_power_button_is_restarted_by_force(
    node: InProcessNode,
) -> None:
    node.deaf = True
    await running(node)
    request = r.RestartVmRequest(name="web1", timeout_seconds=1)
    await node.call("VmService/RestartVm", request)
    await node.wait_called("shutdown")
    assert node.calls["destroy"] == 0
    await node.wait("web1", W.RUNNING)
    assert (await pid(node), node.calls["destroy"]) == (2, 1)


async def test_restart_starts_a_stopped_or_new_vm(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=RESTARTED)
    await node.wait("web1", W.RUNNING)
    assert await pid(node) == 1
    await node.apply(state=STOPPED, force=True)
    await node.wait("web1", W.STOPPED)
    await node.call("VmService/RestartVm", r.RestartVmRequest(name="web1"))
    await node.wait("web1", W.RUNNING)
    assert await pid(node) == 2


@pytest.mark.parametrize("failure_point", ["destroy", "report_off", "start", "report_started"])
async def test_restart_interrupted_anywhere_boots_once(
    node: InProcessNode, failure_point: str
) -> None:
    """The daemon stops before a step, or before it can report a step."""
    await running(node)
    propose, report_lost = node.node.consensus.propose, asyncio.Event()
    seen_reports = 0

    async def lossy(payload: bytes) -> object:
        nonlocal seen_reports
        if b"report_vm" in payload and failure_point in {"report_off", "report_started"}:
            seen_reports += 1
            if failure_point == "report_off" or seen_reports > 1:
                report_lost.set()
                raise BlixardError(Code.UNAVAILABLE, "the log is away")
        return await propose(payload)

    node.node.consensus.propose = lossy  # type: ignore[method-assign]
    if failure_point in {"destroy", "start"}:
        node.fail = lambda op, _: (
            BlixardError(Code.UNAVAILABLE, "away") if op == failure_point else None
        )
    done = node.calls[failure_point]
    await node.apply(state=RESTARTED, force=True)
    if failure_point in {"destroy", "start"}:
        await node.wait_called(failure_point, done + 1)
    else:
        await asyncio.wait_for(report_lost.wait(), 60)
    await node.stop()
    node.fail = lambda op, _: None
    await node.start()
    await node.wait("web1", W.RUNNING)
    assert await pid(node) == 2


async def test_reset_reboots_in_the_same_process(node: InProcessNode) -> None:
    await running(node)
    await node.apply(vcpus=2)
    await node.until(lambda: node.vm("web1").reboot_required)
    await node.call("VmService/ResetVm", r.ResetVmRequest(name="web1"))
    vm = (await node.wait("web1", W.RUNNING)).vm
    assert vm is not None and vm.status.reboot_required, "a reset applies no changes"
    log = node.root / "vms" / node.vm("web1").uuid / "console.log"
    assert log.read_text().count("booted") == 2
    assert node.vm("web1").report.console_offset == len(log.read_bytes()) // 2
    assert (await pid(node), node.calls["reset"]) == (1, 1)
    node.backend._events.put(Event(uuid="", resync=True))
    await node.apply(description="x")
    await node.wait("web1", W.RUNNING)
    assert node.calls["reset"] == 1
