"""A guest whose agent lies, hangs or floods harms its own call and nothing else."""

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
from tests.hypervisor.qga.scripted_agent import ScriptedAgent, ended

SECONDS = 60


async def run(agent: ScriptedAgent, **more: Any) -> list[GuestOutput | GuestExit]:
    command = GuestCommand(**({"argv": ("ls",)} | more))
    async with asyncio.timeout(SECONDS):
        return [output async for output in run_command(agent, command, "token")]


async def refusal(agent: ScriptedAgent, **more: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await run(agent, **more)
    return caught.value


async def body(*pieces: bytes) -> AsyncIterator[bytes]:
    for piece in pieces:
        yield piece


async def write(agent: ScriptedAgent, *pieces: bytes) -> GuestFile:
    async with asyncio.timeout(SECONDS):
        return await file_copy.write(agent, "/etc/x", 0o644, body(*pieces), "token")


async def read(agent: ScriptedAgent) -> list[GuestFile | bytes]:
    async with asyncio.timeout(SECONDS):
        return [part async for part in file_copy.read(agent, "/etc/x")]


async def test_an_honest_agent_is_believed() -> None:
    assert await run(ScriptedAgent(RUN=ended(3))) == [GuestExit(exit_code=3)]
    assert (await write(ScriptedAgent(FINISH_WRITE=ended(out="verified\n")), b"x")).verified
    parts = await read(ScriptedAgent(STAT=ended(out="0 640\n")))
    assert parts[0] == GuestFile(size_bytes=0, mode=0o640)


@pytest.mark.parametrize(
    "reply",
    [
        "", "null", "[]", "{", "{}", '{"return": null}', '{"return": {"pid": "1"}}',
        '{"return": {"pid": -1}}', '{"return": {"pid": 0}}', '{"return": {"pid": 1.5}}',
        '{"return": ' + "[" * 100_000, '{"error": {}}',
    ],
)  # fmt: skip
async def test_replies_that_are_none(reply: str) -> None:
    error = await refusal(ScriptedAgent(**{"guest-exec": reply}))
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
async def test_file_contents_that_are_none(answer: object) -> None:
    lying = {"guest-file-read": answer}
    assert (await refusal(ScriptedAgent(**lying))).field == "agent"
    with pytest.raises(BlixardError, match="malformed reply"):
        await read(ScriptedAgent(STAT=ended(out="9 644\n"), **lying))


async def test_a_signal_or_a_code_out_of_range_is_brought_into_it() -> None:
    agent = ScriptedAgent(RUN=ended(-1, signal=4_000_000))
    assert await run(agent) == [GuestExit(exit_code=255, signal=64)]


async def test_output_without_end_ends_the_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.hypervisor.qga.commands.OUTPUT_BYTES_MAX", 100_000)
    flood = {"count": 30_000, "buf-b64": "QUFB" * 10_000, "eof": False}
    agent = ScriptedAgent(RUN={"exited": False}, **{"guest-file-read": flood})
    outputs = await run(agent)
    assert outputs[-1] == GuestExit(signal=9, truncated=True)
    taken = sum(len(output.stdout) for output in outputs if isinstance(output, GuestOutput))
    assert taken <= 120_000
    assert agent.scripts()[-1] == "CLEAN_UP"


async def test_a_command_that_never_ends_is_killed_by_its_pid() -> None:
    agent = ScriptedAgent(RUN={"exited": False})
    error = await refusal(agent, timeout_seconds=0.05)
    assert (error.code, error.field) == (Code.DEADLINE_EXCEEDED, "timeout_seconds")
    name, asked = next(one for one in agent.asked if one[0] == "CLEAN_UP")
    assert (name, asked["arg"][3:]) == ("CLEAN_UP", ["102", "/tmp/.blixard-token"])


async def test_a_script_that_never_ends_is_not_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.hypervisor.qga.shell.run.__kwdefaults__", {"seconds": 0.05})
    error = await refusal(ScriptedAgent(CREATE_STDIO_FILES={"exited": False}))
    assert (error.code, error.field) == (Code.UNAVAILABLE, "agent")


async def test_an_agent_that_dies_in_a_command_leaves_its_outcome_open() -> None:
    agent = ScriptedAgent(RUN={"exited": False})
    agent.answers["guest-exec-status"] = lambda asked: (
        timeout_error("web1", "guest-exec-status") if asked["pid"] == 102 else ended()
    )
    error = await refusal(agent)
    assert (error.code, error.field) == (Code.UNAVAILABLE, "agent")
    assert "may have been executed" in error.message


async def test_a_guest_that_forbids_programs_says_where_that_is_set() -> None:
    reason = "Command guest-exec has been disabled"
    error = await refusal(
        ScriptedAgent(**{"guest-exec": AgentRefusedError("web1", "guest-exec", reason)})
    )
    assert error.code is Code.FAILED_PRECONDITION
    assert "/etc/qemu/qemu-ga.conf" in error.message


def test_what_a_guest_says_cannot_disguise_a_message() -> None:
    error = AgentRefusedError("web1", "guest-exec", "a\x1b[2J\nb " + "x" * 10_000)
    assert "\x1b" not in error.message
    assert "\n" not in error.message
    assert len(error.message) < 500


async def test_input_goes_there_in_pieces() -> None:
    agent = ScriptedAgent()
    await run(agent, stdin=bytes(2 * PIECE_BYTES + 1))
    writes = [asked for name, asked in agent.asked if name == "guest-file-write"]
    assert len(writes) == 3
    assert all(len(asked["buf-b64"]) <= PIECE_BYTES * 4 // 3 for asked in writes)


async def test_pieces_of_a_file_are_of_one_size_however_they_arrive() -> None:
    agent = ScriptedAgent(FINISH_WRITE=ended())
    written = await write(agent, b"x", bytes(3 * PIECE_BYTES), b"y")
    assert (written.size_bytes, written.verified) == (3 * PIECE_BYTES + 2, False)
    assert [name for name, _ in agent.asked].count("guest-file-write") == 4


@pytest.mark.parametrize("word", ["parent", "directory", ""])
async def test_a_file_that_cannot_be_begun_is_not(word: str) -> None:
    agent = ScriptedAgent(PREPARE_WRITE=ended(1, word, "sh: read-only"))
    with pytest.raises(BlixardError) as caught:
        await write(agent, b"x")
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "path")
    assert "guest-file-open" not in [name for name, _ in agent.asked]


@pytest.mark.parametrize(
    "answers",
    [
        {"guest-file-write": {"count": 1, "eof": False}},
        {"guest-file-flush": AgentRefusedError("web1", "guest-file-flush", "no space left")},
        {"FINISH_WRITE": ended(1, "mismatch\n")},
    ],
)
async def test_a_file_that_cannot_be_finished_is_removed(answers: dict[str, Any]) -> None:
    agent = ScriptedAgent(**answers)
    with pytest.raises(BlixardError):
        await write(agent, b"xyz")
    assert agent.scripts()[-1] == "CLEAN_UP"
    _, asked = agent.asked[-2]
    assert asked["arg"][3:] == ["", "/etc/.blixard-token"]


@pytest.mark.parametrize(
    ("look", "answer", "says"),
    [
        (ended(out="9 644\n"), {"count": 0, "buf-b64": "", "eof": True}, "changed while it was"),
        (ended(out="x"), None, "malformed reply"),
        (ended(out="9" * 30 + " 644"), None, "malformed reply"),
        (ended(1, "special"), None, "is not a regular file"),
    ],
)
async def test_a_file_that_cannot_be_read(look: object, answer: object, says: str) -> None:
    with pytest.raises(BlixardError, match=says):
        await read(ScriptedAgent(STAT=look, **{"guest-file-read": answer}))


@pytest.mark.parametrize(("said", "says"), [("0" * 64, "changed while it was"), ("x", "malformed reply")])
async def test_the_hash_that_the_guest_computes_must_agree(said: str, says: str) -> None:
    with pytest.raises(BlixardError, match=says):
        await read(ScriptedAgent(STAT=ended(out="0 644\n"), HASH=ended(out=said)))


@pytest.mark.parametrize("turns", range(1, 12))
async def test_a_caller_who_leaves_at_any_moment_leaves_nothing(turns: int) -> None:
    agent = ScriptedAgent(RUN={"exited": False})
    running = asyncio.get_running_loop().create_task(run(agent))
    for _ in range(turns):
        await asyncio.sleep(0)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert running.cancelled()
    cleaned = [asked["arg"][3:] for name, asked in agent.asked if name == "CLEAN_UP"]
    if "RUN" in agent.scripts():
        assert cleaned == [["102", "/tmp/.blixard-token"]]
    elif "CREATE_STDIO_FILES" in agent.scripts():
        assert cleaned == [["", "/tmp/.blixard-token"]]


@pytest.mark.parametrize("turns", range(1, 12))
async def test_a_copy_that_ends_at_any_moment_leaves_nothing(turns: int) -> None:
    agent = ScriptedAgent()
    writing = asyncio.get_running_loop().create_task(write(agent, bytes(3 * PIECE_BYTES)))
    for _ in range(turns):
        await asyncio.sleep(0)
    writing.cancel()
    await asyncio.gather(writing, return_exceptions=True)
    assert writing.cancelled()
    names = [name for name, _ in agent.asked]
    assert names.count("guest-file-open") == names.count("guest-file-close")
    if "PREPARE_WRITE" in names:
        assert "CLEAN_UP" in names
