"""The wait condition cloud_init, through the guest agent and through the console."""

from __future__ import annotations

import asyncio
import json

import pytest
from msgspec.structs import replace

from blixard.cloud_init.result import RESULT_BYTES_MAX, RESULT_PATH, ConsoleScanner, Result
from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.vm import DesiredState, WaitCondition
from blixard.services.guest import cloud_init
from tests.services.vm.test_wait import refusal
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks

CLOUD_INIT = WaitCondition.CLOUD_INIT
PREFIX = b"[   41.20] cloud-init[402]: "
WARNING = PREFIX + b"2026-03-02 10:00:07,114 - log_util.py[WARNING]: "
BEGUN = PREFIX + b"Cloud-init v. 25.1.4 running 'init-local' at Mon, 02 Mar 2026\r\n"
FINISHED = PREFIX + b"Cloud-init v. 25.1.4 finished at Mon, 02 Mar 2026\r\n"
CAUSE = WARNING + b"Failure when attempting to install packages: ['ngnix']\r\n"
FAILED = WARNING + b"Running module packages (<module 'cc' from '/cc.py'>) failed\r\n"
ERRORS = (
    "Failure when attempting to install packages: ['ngnix']",
    "Running module packages failed",
)


@pytest.fixture
async def running(node: InProcessNode) -> InProcessNode:
    await node.apply(image="tiny", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.AGENT)
    return node


async def write_result(node: InProcessNode, errors: object) -> None:
    content = json.dumps({"v1": {"datasource": "NoCloud", "errors": errors}}).encode()
    await node.backend.write_to_guest(
        node.vm("web1").uuid, RESULT_PATH, 0o644, iter_chunks(content)
    )


def print_to_console(node: InProcessNode, output: bytes) -> None:
    with node.runtime.node_ctx.console_log(node.vm("web1").uuid).open("ab") as log:
        log.write(output)


def forbid_reading_files(node: InProcessNode) -> None:
    disabled = BlixardError(Code.FAILED_PRECONDITION, "Command guest-exec has been disabled")
    node.fail = lambda operation, _: disabled if operation == "read_from_guest" else None


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        (BEGUN + CAUSE + FAILED, None),
        (BEGUN + CAUSE + FINISHED, Result(())),
        (BEGUN + CAUSE + FAILED + FINISHED, Result(ERRORS)),
        (FINISHED + b"[   99.10] reboot: Restarting system\r\n", None),
        (FAILED + FINISHED + BEGUN + FINISHED, Result(())),
        (BEGUN + CAUSE + BEGUN + FINISHED, Result(ERRORS[:1])),
        (BEGUN + CAUSE + BEGUN + FINISHED + BEGUN + FINISHED, Result(())),
    ],
    ids=[
        *("unfinished", "warning", "error", "rebooting", "error in an earlier boot"),
        *("reboot after a failed package", "later reboot"),
    ],
)
def test_console_output_gives_the_latest_boots_result(
    output: bytes, expected: Result | None
) -> None:
    scanner = ConsoleScanner()
    for start in range(0, len(output), 7):
        scanner.feed(output[start : start + 7])
    assert scanner.result == expected


async def test_the_result_file_is_polled_while_the_console_is_silent(
    running: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cloud_init, "POLL_SECONDS", 0.01)
    await write_result(running, None)

    async def finish() -> None:
        await running.wait_called("read_from_guest", times=10)
        await write_result(running, [])

    await asyncio.gather(running.wait("web1", CLOUD_INIT), finish())
    assert running.calls["read_from_guest"] >= 10


async def test_errors_in_the_result_file_fail_the_wait(running: InProcessNode) -> None:
    print_to_console(running, FINISHED)
    await write_result(running, ["Runparts:\n1 failures\x1b (runcmd)", *["x" * 2000] * 50])
    error = await refusal(running.wait("web1", CLOUD_INIT, WaitCondition.PAUSED))
    assert error.reason == Reason.CLOUD_INIT_FAILED
    assert "cloud-init failed in VM web1: Runparts: 1 failures (runcmd); x" in error.message
    assert len(error.message) < 4000


async def test_an_oversized_result_file_is_not_read(running: InProcessNode) -> None:
    await write_result(running, ["x" * RESULT_BYTES_MAX])
    error = await refusal(running.wait("web1", CLOUD_INIT, seconds=0))
    assert "still waiting for: cloud_init" in error.message


async def test_the_console_serves_an_agent_that_refuses(running: InProcessNode) -> None:
    forbid_reading_files(running)

    async def finish() -> None:
        await running.wait_called("read_from_guest")
        print_to_console(running, CAUSE + FAILED + FINISHED)

    error, _ = await asyncio.gather(refusal(running.wait("web1", CLOUD_INIT)), finish())
    assert "; ".join(ERRORS) in error.message


async def test_the_output_of_an_earlier_start_does_not_count(running: InProcessNode) -> None:
    forbid_reading_files(running)
    print_to_console(running, FINISHED)
    await running.wait("web1", CLOUD_INIT)
    await running.apply(state=DesiredState.RESTARTED)
    for _ in ("during the restart", "after the restart"):
        error = await refusal(running.wait("web1", CLOUD_INIT, seconds=0))
        assert error.code is Code.DEADLINE_EXCEEDED
        await running.wait("web1", WaitCondition.RUNNING)


async def test_a_viewer_cannot_read_the_errors(running: InProcessNode) -> None:
    request = r.WaitVmRequest(name="web1", conditions=(CLOUD_INIT,))
    error = await refusal(running.call("VmService/WaitVm", request, role=Role.VIEWER))
    assert error.code is Code.PERMISSION_DENIED


async def test_a_package_that_failed_before_a_reboot_fails_the_wait(running: InProcessNode) -> None:
    print_to_console(running, BEGUN + CAUSE + BEGUN + FINISHED)
    await write_result(running, [])
    assert ERRORS[0] in (await refusal(running.wait("web1", CLOUD_INIT))).message


async def test_the_result_outlasts_the_log_but_not_a_reboot(running: InProcessNode) -> None:
    forbid_reading_files(running)
    print_to_console(running, BEGUN + FINISHED)
    await running.wait("web1", CLOUD_INIT)
    running.runtime.node_ctx.console_log(running.vm("web1").uuid).write_bytes(b"")
    await running.wait("web1", CLOUD_INIT, seconds=0)
    print_to_console(running, BEGUN)
    error = await refusal(running.wait("web1", CLOUD_INIT, seconds=0))
    assert error.code is Code.DEADLINE_EXCEEDED


async def test_a_revert_returns_to_the_result_of_the_snapshot(running: InProcessNode) -> None:
    forbid_reading_files(running)
    for name, output in (("early", BEGUN), ("good", FINISHED), ("bad", BEGUN + FAILED + FINISHED)):
        print_to_console(running, output)
        await running.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("web1", name))
        await running.until(lambda: running.vm("web1").kept_snapshots[-1].state == "ready")

    async def revert(name: str) -> None:
        await running.call("VmService/RevertVmSnapshot", r.RevertVmSnapshotRequest("web1", name))
        await running.until(lambda: running.vm("web1").settled)
        await running.wait("web1", CLOUD_INIT, seconds=0)

    await revert("good")
    assert (await refusal(revert("early"))).code is Code.DEADLINE_EXCEEDED
    assert (await refusal(revert("bad"))).reason == Reason.CLOUD_INIT_FAILED


async def test_a_guest_with_saved_memory_keeps_its_result(
    running: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    forbid_reading_files(running)
    print_to_console(running, BEGUN + FINISHED)
    observe = running.backend.observe

    async def with_saved_memory(uuid: str) -> Observation | None:
        observed = await observe(uuid)
        return observed and replace(observed, saved=observed.state is DomainState.STOPPED)

    await running.apply(state=DesiredState.STOPPED)
    await running.wait("web1", WaitCondition.STOPPED)
    monkeypatch.setattr(running.backend, "observe", with_saved_memory)
    await running.apply(state=DesiredState.STARTED)
    await running.wait("web1", WaitCondition.RUNNING)
    await running.wait("web1", CLOUD_INIT, seconds=0)
