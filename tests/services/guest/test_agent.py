"""Guest agent calls on an in-process node: authorization, auditing and validation."""

from __future__ import annotations

import asyncio
import hashlib
from typing import Any

import pytest

from blixard.hypervisor.contract.agent import ARGUMENTS_BYTES_MAX, STDIN_BYTES_MAX
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, WaitCondition
from blixard.services.validation.guest import PATH_BYTES_MAX
from tests.services.audit.test_audit import verified, vm_events
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks
from tests.support.tasks import start_task

SHA = "ab" * 32


@pytest.fixture
async def running(node: InProcessNode) -> InProcessNode:
    """A node on which web1 runs."""
    await node.apply("web1", image="tiny", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.AGENT, WaitCondition.ADDRESS)
    return node


async def execute(node: InProcessNode, *command: str, **overrides: Any) -> list[r.ExecInVmReply]:
    call_options = {key: overrides.pop(key) for key in ("role",) if key in overrides}
    request = r.ExecInVmRequest(**({"name": "web1", "command": command} | overrides))
    return [item async for item in node.stream("VmService/ExecInVm", request, **call_options)]


async def copy_to(node: InProcessNode, content: bytes, **overrides: Any) -> r.CopyToVmReply:
    request = r.CopyToVmRequest(**({"name": "web1", "path": "/root/x"} | overrides))
    reply: r.CopyToVmReply = await node.call(
        "VmService/CopyToVm", request, body=iter_chunks(content, 5000)
    )
    return reply


async def copy_from(node: InProcessNode, path: str = "/root/x") -> list[r.CopyFromVmReply]:
    request = r.CopyFromVmRequest(name="web1", path=path)
    return [item async for item in node.stream("VmService/CopyFromVm", request)]


async def test_output_is_streamed_and_the_last_item_has_the_exit_status(
    running: InProcessNode,
) -> None:
    items = await execute(running, "sh", "-c", "echo a; echo b >&2; exit 4")
    assert b"".join(item.stdout for item in items) == b"a\n"
    assert b"".join(item.stderr for item in items) == b"b\n"
    assert [item.exited for item in items] == [False, False, True]
    assert (items[-1].exit_code, items[-1].signal, items[-1].truncated) == (4, 0, False)


async def test_stdin_environment_and_timeout_reach_the_guest(running: InProcessNode) -> None:
    assert (await execute(running, "cat", stdin=b"typed"))[0].stdout == b"typed"
    assert b"A=1\n" in (await execute(running, "env", environment={"A": "1"}))[0].stdout
    with pytest.raises(BlixardError) as caught:
        await execute(running, "sleep", "50", timeout_seconds=1)
    assert (caught.value.code, caught.value.field) == (Code.DEADLINE_EXCEEDED, "timeout_seconds")


async def test_file_is_copied_to_the_guest_and_back(running: InProcessNode) -> None:
    content = b"content" * 5000
    sha256 = hashlib.sha256(content).hexdigest()
    reply = await copy_to(running, content, size_bytes=len(content), sha256=sha256)
    assert (reply.size_bytes, reply.mode, reply.sha256) == (len(content), 0o644, sha256)
    first, *data, last = await copy_from(running)
    assert (first.size_bytes, first.mode, first.done) == (len(content), 0o644, False)
    assert b"".join(item.data for item in data) == content
    assert (last.done, last.sha256, last.verified) == (True, sha256, True)


@pytest.mark.parametrize(
    ("declared", "field"),
    [
        ({"size_bytes": 9}, "size_bytes"),
        ({"size_bytes": 11}, "size_bytes"),
        ({"sha256": SHA}, "sha256"),
    ],
)
async def test_file_with_a_wrong_size_or_hash_is_not_written(
    running: InProcessNode, declared: dict[str, Any], field: str
) -> None:
    with pytest.raises(BlixardError) as caught:
        await copy_to(running, b"0123456789", **declared)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)
    with pytest.raises(BlixardError) as caught:
        await copy_from(running)
    assert caught.value.code is Code.NOT_FOUND


async def test_calls_are_audited_in_advance_without_arguments_or_content(
    running: InProcessNode,
) -> None:
    before = len(await vm_events(running))
    secret = {"stdin": b"horse-in", "environment": {"TOKEN": "horse-env"}}
    await execute(running, "echo", "horse-argument", role=Role.OPERATOR, **secret)
    await copy_to(running, b"horse-content")
    await copy_from(running)
    with pytest.raises(BlixardError):
        await execute(running, "no-such-program")
    found = (await vm_events(running))[before:]
    assert [(item.method, item.fields) for item in found if item.code == "attempted"] == [
        ("VmService/ExecInVm", ("command=echo",)),
        ("VmService/CopyToVm", ("path=/root/x",)),
        ("VmService/CopyFromVm", ("path=/root/x",)),
        ("VmService/ExecInVm", ("command=no-such-program",)),
    ]
    assert [item.fields for item in found if item.code == "ok"] == [
        ("command=echo", "exit_code=0"),
        ("path=/root/x",),
        ("path=/root/x",),
    ]
    assert found[0].principal == "token:the-operator (operator)"
    assert "horse" not in repr(found)
    assert (await verified(running)).whole


async def test_command_does_not_run_if_it_cannot_be_audited(
    running: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def full(payload: bytes) -> object:
        raise BlixardError(Code.RESOURCE_EXHAUSTED, "no space left for the log")

    monkeypatch.setattr(running.node.consensus, "propose", full)
    with pytest.raises(BlixardError, match="no space left for the log"):
        await execute(running, "true")
    assert running.calls["run_in_guest"] == 0


async def test_viewer_is_denied_and_the_denial_is_audited(running: InProcessNode) -> None:
    with pytest.raises(BlixardError) as caught:
        await execute(running, "true", role=Role.VIEWER)
    assert caught.value.code is Code.PERMISSION_DENIED
    assert "vm.exec" in caught.value.message
    last = (await vm_events(running))[-1]
    assert (last.method, last.code) == ("VmService/ExecInVm", "permission_denied")


async def test_exec_is_refused_for_an_unknown_or_stopped_vm_or_a_missing_agent(
    running: InProcessNode,
) -> None:
    with pytest.raises(BlixardError) as caught:
        await execute(running, "true", name="web2")
    assert caught.value.code is Code.NOT_FOUND
    running.backend.faults.lacks_agent = lambda uuid: True
    with pytest.raises(BlixardError) as caught:
        await execute(running, "true")
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "agent")
    assert "no guest agent is connected in VM web1" in caught.value.message
    assert "qemu-guest-agent" in caught.value.message
    await running.apply("web1", state=DesiredState.STOPPED, force=True)
    await running.wait("web1", WaitCondition.STOPPED)
    with pytest.raises(BlixardError) as caught:
        await execute(running, "true")
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "name")
    assert "VM web1 is stopped" in caught.value.message


async def test_agent_connection_is_reported_and_can_be_waited_for(running: InProcessNode) -> None:
    reply = await running.call("VmService/GetVmStatus", r.GetVmStatusRequest(name="web1"))
    assert reply.vm.status.agent_connected
    running.backend.faults.lacks_agent = lambda uuid: True
    await running.apply("web1", state=DesiredState.RESTARTED, force=True)
    await running.wait("web1", WaitCondition.RUNNING)
    reply = await running.call("VmService/GetVmStatus", r.GetVmStatusRequest(name="web1"))
    assert not reply.vm.status.agent_connected
    with pytest.raises(BlixardError, match="still waiting for: agent"):
        await running.wait("web1", WaitCondition.AGENT, seconds=0.05)


async def test_disconnecting_caller_ends_the_command(running: InProcessNode) -> None:
    async def run_command() -> None:
        await execute(running, "sleep", "3600", timeout_seconds=3600)

    command_task = asyncio.get_running_loop().create_task(run_command())
    await running.wait_called("run_in_guest")
    command_task.cancel()
    await asyncio.gather(command_task, return_exceptions=True)
    assert command_task.cancelled()


async def test_node_shutdown_ends_the_command(running: InProcessNode) -> None:
    async def run_command() -> None:
        await execute(running, "sleep", "3600", timeout_seconds=3600)

    command_task = start_task(run_command())
    await running.wait_called("run_in_guest")
    running.pipeline.shutdown.stop()
    async with asyncio.timeout(60):
        with pytest.raises(BlixardError, match="this node is stopping"):
            await command_task


@pytest.mark.parametrize(
    ("request_", "field"),
    [
        (r.ExecInVmRequest(name="A", command=("a",)), "name"),
        (r.ExecInVmRequest(name="a"), "command"),
        (r.ExecInVmRequest(name="a", command=("",)), "command"),
        (r.ExecInVmRequest(name="a", command=("-x",)), "command"),
        (r.ExecInVmRequest(name="a", command=("a", "b\0")), "command"),
        (r.ExecInVmRequest(name="a", command=("a", "\ud800")), "command"),
        (r.ExecInVmRequest(name="a", command=("a", "x" * ARGUMENTS_BYTES_MAX)), "command"),
        (r.ExecInVmRequest(name="a", command=("a",), environment={"1": ""}), "environment"),
        (r.ExecInVmRequest(name="a", command=("a",), environment={"A=B": ""}), "environment"),
        (r.ExecInVmRequest(name="a", command=("a",), environment={"A": "\0"}), "environment.A"),
        (r.ExecInVmRequest(name="a", command=("a",), stdin=bytes(STDIN_BYTES_MAX + 1)), "stdin"),
        (r.ExecInVmRequest(name="a", command=("a",), timeout_seconds=86_401), "timeout_seconds"),
        (r.CopyToVmRequest(name="a", path="x"), "path"),
        (r.CopyToVmRequest(name="a", path="/x/"), "path"),
        (r.CopyToVmRequest(name="a", path="/x/.."), "path"),
        (r.CopyToVmRequest(name="a", path="/x\n"), "path"),
        (r.CopyToVmRequest(name="a", path="/" + "x" * PATH_BYTES_MAX), "path"),
        (r.CopyToVmRequest(name="a", path="/x", mode=0o10000), "mode"),
        (r.CopyToVmRequest(name="a", path="/x", sha256="x"), "sha256"),
        (r.CopyFromVmRequest(name="a"), "path"),
        (r.CopyFromVmRequest(path="/x"), "name"),
    ],
)
async def test_malformed_requests_name_their_field(
    running: InProcessNode, request_: Any, field: str
) -> None:
    key = f"VmService/{type(request_).__name__.removesuffix('Request')}"
    with pytest.raises(BlixardError) as caught:
        if key.endswith("CopyToVm"):
            await running.call(key, request_, body=iter_chunks(b"x"))
        else:
            async for _ in running.stream(key, request_):
                pass
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)


async def test_directory_is_copied_as_an_archive(running: InProcessNode) -> None:
    await copy_to(running, b"text")
    request = r.CopyFromVmRequest(name="web1", directory="/root/")
    archive = b"".join(
        [item.data async for item in running.stream("VmService/CopyFromVm", request)]
    )
    await copy_to(running, archive, path="", directory="/var/home/.")
    assert b"".join(item.data for item in await copy_from(running, "/var/home/x")) == b"text"
    for wrong, field in (
        ({"directory": "/var"}, "directory"),
        ({"path": "", "directory": "var"}, "directory"),
        ({"path": "", "directory": "/var", "mode": 0o600}, "mode"),
        ({"path": ""}, "path"),
    ):
        with pytest.raises(BlixardError) as caught:
            await copy_to(running, archive, **wrong)
        assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)
