"""A guest agent that lies, hangs or floods affects only its own call."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from blixard.hypervisor.contract.agent import GuestCommand, GuestExit, GuestFile, GuestOutput
from blixard.hypervisor.qga import file_copy
from blixard.hypervisor.qga.commands import run_command
from blixard.hypervisor.qga.session import PIECE_BYTES, AgentRefusedError, timeout_error
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.qga.scripted_agent import ScriptedAgent, exited

SECONDS = 60


async def run(agent: ScriptedAgent, **options: Any) -> list[GuestOutput | GuestExit]:
    command = GuestCommand(**({"argv": ("ls",)} | options))
    async with asyncio.timeout(SECONDS):
        return [output async for output in run_command(agent, command, "token")]


async def expect_error(agent: ScriptedAgent, **options: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await run(agent, **options)
    return caught.value


async def body(*chunks: bytes) -> AsyncIterator[bytes]:
    for chunk in chunks:
        yield chunk


async def write(agent: ScriptedAgent, *chunks: bytes) -> GuestFile:
    async with asyncio.timeout(SECONDS):
        return await file_copy.write(agent, "/etc/x", 0o644, body(*chunks), "token")


async def read(agent: ScriptedAgent) -> list[GuestFile | bytes]:
    async with asyncio.timeout(SECONDS):
        return [part async for part in file_copy.read(agent, "/etc/x")]


async def test_well_behaved_agent_works() -> None:
    assert await run(ScriptedAgent(RUN=exited(3))) == [GuestExit(exit_code=3)]
    assert (await write(ScriptedAgent(FINISH_WRITE=exited(out="verified\n")), b"x")).verified
    parts = await read(ScriptedAgent(STAT=exited(out="0 640\n")))
    assert parts[0] == GuestFile(size_bytes=0, mode=0o640)


@pytest.mark.parametrize(
    "reply",
    [
        "", "null", "[]", "{", "{}", '{"return": null}', '{"return": {"pid": "1"}}',
        '{"return": {"pid": -1}}', '{"return": {"pid": 0}}', '{"return": {"pid": 1.5}}',
        '{"return": ' + "[" * 100_000, '{"error": {}}',
    ],
)  # fmt: skip
async def test_malformed_replies_are_refused(reply: str) -> None:
    error = await expect_error(ScriptedAgent(**{"guest-exec": reply}))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "agent")
    assert "malformed reply to guest-exec" in error.message


@pytest.mark.parametrize(
    "answer",
    [
        {"count": 3, "buf-b64": "!!!!", "eof": True},
        {"count": 3, "buf-b64": "AAA", "eof": True},
        {"count": 3, "buf-b64": "QUFB" * 100_000, "eof": True},
        {"count": 0, "buf-b64": "", "eof": False},
        {"count": 0, "eof": True},
    ],
)
async def test_malformed_file_contents_are_refused(answer: object) -> None:
    lying = {"guest-file-read": answer}
    assert (await expect_error(ScriptedAgent(**lying))).field == "agent"
    with pytest.raises(BlixardError, match="malformed reply"):
        await read(ScriptedAgent(STAT=exited(out="9 644\n"), **lying))


async def test_signal_and_exit_code_are_clamped() -> None:
    agent = ScriptedAgent(RUN=exited(-1, signal=4_000_000))
    assert await run(agent) == [GuestExit(exit_code=255, signal=64)]


async def test_unbounded_output_kills_the_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.hypervisor.qga.commands.OUTPUT_BYTES_MAX", 100_000)
    flood = {"count": 30_000, "buf-b64": "QUFB" * 10_000, "eof": False}
    agent = ScriptedAgent(RUN={"exited": False}, **{"guest-file-read": flood})
    outputs = await run(agent)
    assert outputs[-1] == GuestExit(signal=9, truncated=True)
    received = sum(len(output.stdout) for output in outputs if isinstance(output, GuestOutput))
    assert received <= 120_000
    assert agent.scripts()[-1] == "CLEAN_UP"


async def test_a_command_that_never_ends_is_killed_by_its_pid() -> None:
    agent = ScriptedAgent(RUN={"exited": False})
    error = await expect_error(agent, timeout_seconds=0.05)
    assert (error.code, error.field) == (Code.DEADLINE_EXCEEDED, "timeout_seconds")
    name, arguments = next(call for call in agent.calls if call[0] == "CLEAN_UP")
    assert (name, arguments["arg"][3:]) == ("CLEAN_UP", ["102", "/tmp/.blixard-token"])


async def test_hung_script_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "blixard.hypervisor.qga.shell.run.__kwdefaults__", {"timeout_seconds": 0.05}
    )
    error = await expect_error(ScriptedAgent(CREATE_STDIO_FILES={"exited": False}))
    assert (error.code, error.field) == (Code.UNAVAILABLE, "agent")


async def test_agent_failure_during_a_command_reports_an_unknown_outcome() -> None:
    agent = ScriptedAgent(RUN={"exited": False})
    agent.answers["guest-exec-status"] = lambda arguments: (
        timeout_error("web1", "guest-exec-status") if arguments["pid"] == 102 else exited()
    )
    error = await expect_error(agent)
    assert (error.code, error.field) == (Code.UNAVAILABLE, "agent")
    assert "may have been executed" in error.message


async def test_disabled_guest_exec_error_names_the_config_file() -> None:
    reason = "Command guest-exec has been disabled"
    error = await expect_error(
        ScriptedAgent(**{"guest-exec": AgentRefusedError("web1", "guest-exec", reason)})
    )
    assert error.code is Code.FAILED_PRECONDITION
    assert "/etc/qemu/qemu-ga.conf" in error.message


def test_guest_text_is_sanitized_in_error_messages() -> None:
    error = AgentRefusedError("web1", "guest-exec", "a\x1b[2J\nb " + "x" * 10_000)
    assert "\x1b" not in error.message
    assert "\n" not in error.message
    assert len(error.message) < 500


async def test_stdin_is_written_in_chunks() -> None:
    agent = ScriptedAgent()
    await run(agent, stdin=bytes(2 * PIECE_BYTES + 1))
    writes = [arguments for name, arguments in agent.calls if name == "guest-file-write"]
    assert len(writes) == 3
    assert all(len(arguments["buf-b64"]) <= PIECE_BYTES * 4 // 3 for arguments in writes)


async def test_file_is_written_in_fixed_size_chunks() -> None:
    agent = ScriptedAgent(FINISH_WRITE=exited())
    written = await write(agent, b"x", bytes(3 * PIECE_BYTES), b"y")
    assert (written.size_bytes, written.verified) == (3 * PIECE_BYTES + 2, False)
    assert [name for name, _ in agent.calls].count("guest-file-write") == 4


@pytest.mark.parametrize("stdout", ["parent", "directory", ""])
async def test_file_is_not_opened_if_preparation_fails(stdout: str) -> None:
    agent = ScriptedAgent(PREPARE_WRITE=exited(1, stdout, "sh: read-only"))
    with pytest.raises(BlixardError) as caught:
        await write(agent, b"x")
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "path")
    assert "guest-file-open" not in [name for name, _ in agent.calls]


@pytest.mark.parametrize(
    "answers",
    [
        {"guest-file-write": {"count": 1, "eof": False}},
        {"guest-file-flush": AgentRefusedError("web1", "guest-file-flush", "no space left")},
        {"FINISH_WRITE": exited(1, "mismatch\n")},
    ],
)
async def test_temporary_file_is_removed_if_the_write_fails(answers: dict[str, Any]) -> None:
    agent = ScriptedAgent(**answers)
    with pytest.raises(BlixardError):
        await write(agent, b"xyz")
    assert agent.scripts()[-1] == "CLEAN_UP"
    _, arguments = agent.calls[-2]
    assert arguments["arg"][3:] == ["", "/etc/.blixard-token"]


@pytest.mark.parametrize(
    ("stat_reply", "answer", "expected"),
    [
        (
            exited(out="9 644\n"),
            {"count": 0, "buf-b64": "", "eof": True},
            "changed during the copy",
        ),
        (exited(out="x"), None, "malformed reply"),
        (exited(out="9" * 30 + " 644"), None, "malformed reply"),
        (exited(1, "special"), None, "is not a regular file"),
    ],
)
async def test_unreadable_file_is_reported(
    stat_reply: object, answer: object, expected: str
) -> None:
    with pytest.raises(BlixardError, match=expected):
        await read(ScriptedAgent(STAT=stat_reply, **{"guest-file-read": answer}))


@pytest.mark.parametrize(
    ("digest", "expected"), [("0" * 64, "changed during the copy"), ("x", "malformed reply")]
)
async def test_hash_from_the_guest_must_match(digest: str, expected: str) -> None:
    with pytest.raises(BlixardError, match=expected):
        await read(ScriptedAgent(STAT=exited(out="0 644\n"), HASH=exited(out=digest)))


@pytest.mark.parametrize("steps", range(1, 12))
async def test_command_cancelled_at_any_step_is_cleaned_up(steps: int) -> None:
    agent = ScriptedAgent(RUN={"exited": False})
    running = asyncio.get_running_loop().create_task(run(agent))
    for _ in range(steps):
        await asyncio.sleep(0)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert running.cancelled()
    cleaned = [arguments["arg"][3:] for name, arguments in agent.calls if name == "CLEAN_UP"]
    if "RUN" in agent.scripts():
        assert cleaned == [["102", "/tmp/.blixard-token"]]
    elif "CREATE_STDIO_FILES" in agent.scripts():
        assert cleaned == [["", "/tmp/.blixard-token"]]


@pytest.mark.parametrize("steps", range(1, 12))
async def test_copy_cancelled_at_any_step_is_cleaned_up(steps: int) -> None:
    agent = ScriptedAgent()
    writing = asyncio.get_running_loop().create_task(write(agent, bytes(3 * PIECE_BYTES)))
    for _ in range(steps):
        await asyncio.sleep(0)
    writing.cancel()
    await asyncio.gather(writing, return_exceptions=True)
    assert writing.cancelled()
    names = [name for name, _ in agent.calls]
    assert names.count("guest-file-open") == names.count("guest-file-close")
    if "PREPARE_WRITE" in names:
        assert "CLEAN_UP" in names
