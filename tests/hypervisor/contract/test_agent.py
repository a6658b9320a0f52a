"""Backend contract: running commands and copying files through the guest agent."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path

import pytest

from blixard.hypervisor.contract.agent import OUTPUT_BYTES_MAX, GuestCommand, GuestOutput
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.agent_guests import (
    AgentGuest,
    RealGuest,
    chunked,
    fake_guest,
    wait_for_observation,
)

REAL = [pytest.mark.libvirt, pytest.mark.slow]


@pytest.fixture(scope="module")
def real_guest() -> Iterator[RealGuest]:
    pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")
    guest = RealGuest()
    try:
        asyncio.run(guest.boot())
        yield guest
    finally:
        asyncio.run(guest.remove())


@pytest.fixture(params=["fake", pytest.param("libvirt", marks=REAL)])
def real(request: pytest.FixtureRequest) -> RealGuest | None:
    # A separate, synchronous fixture, because the guest boots on its own event loop.
    return None if request.param == "fake" else request.getfixturevalue("real_guest")


@pytest.fixture
async def guest(real: RealGuest | None, tmp_path: Path) -> AsyncIterator[AgentGuest]:
    async with fake_guest(tmp_path) if real is None else real.connect() as guest:
        yield guest


async def test_the_agent_and_its_addresses_are_observed(guest: AgentGuest):
    observation = await wait_for_observation(
        guest, lambda now: now is not None and now.agent_connected
    )
    assert observation.addresses == ("10.0.2.15",)
    (same,) = [
        observed for observed in await guest.backend.observe_all() if observed.uuid == guest.uuid
    ]
    assert same == observation


async def test_guest_internal_addresses_are_not_reported(guest: AgentGuest):
    if not guest.real:
        pytest.skip("no interfaces are faked")
    assert (await guest.run("ip", "addr", "add", "10.99.0.1/32", "dev", "lo")).code == 0
    reported = await guest.backend._agents.addresses(guest.uuid)  # ask the agent, not the host
    assert reported == ("10.0.2.15",)
    # libvirt's default agent timeout (wait forever) must be unchanged for other clients.
    status = Path(f"/run/libvirt/qemu/{guest.name}.xml").read_text()
    assert "<agentTimeout>-2</agentTimeout>" in status


async def test_stdout_stderr_and_exit_code_are_returned(guest: AgentGuest):
    result = await guest.run("sh", "-c", "echo out; echo err >&2; exit 3")
    assert (result.stdout, result.stderr, result.code) == (b"out\n", b"err\n", 3)
    assert (await guest.run("true")).code == 0
    assert (await guest.run("false")).code == 1


async def test_arguments_are_not_interpreted_by_a_shell(guest: AgentGuest):
    result = await guest.run("echo", "$HOME", "a  b", "`id`", "ü", "")
    assert result.stdout == "$HOME a  b `id` ü \n".encode()


async def test_stdin_is_passed_completely(guest: AgentGuest):
    content = bytes(range(256)) * 400
    assert (await guest.run("cat", stdin=content)).stdout == content
    assert (await guest.run("cat")).stdout == b""


async def test_the_environment_is_added(guest: AgentGuest):
    result = await guest.run("env", environment={"GREETING": "a b\nc", "HOME": "/nowhere"})
    assert b"\nGREETING=a b\nc\n" in b"\n" + result.stdout
    assert b"HOME=/nowhere\n" in result.stdout
    assert b"PATH=" in result.stdout


async def test_signal_is_reported_separately_from_the_exit_code(guest: AgentGuest):
    result = await guest.run("sh", "-c", "kill -9 $$")
    assert result.exit is not None
    assert (result.exit.exit_code, result.exit.signal) == (0, 9)


async def test_output_is_streamed_while_the_command_runs(guest: AgentGuest):
    command = GuestCommand(argv=("sh", "-c", "echo one; sleep 300; echo two"))
    async with aclosing(guest.backend.run_in_guest(guest.uuid, command)) as outputs:
        async with asyncio.timeout(60):
            first = await anext(outputs)
        assert first == GuestOutput(stdout=b"one\n")


async def test_missing_program_is_not_found(guest: AgentGuest):
    with pytest.raises(BlixardError) as caught:
        await guest.run("no-such-program", "x")
    assert (caught.value.code, caught.value.field) == (Code.NOT_FOUND, "command")
    assert "'no-such-program'" in caught.value.message
    assert guest.name in caught.value.message


async def test_a_command_that_takes_too_long_is_killed(guest: AgentGuest):
    with pytest.raises(BlixardError) as caught:
        await guest.run("sleep", "41", timeout_seconds=1.0)
    assert caught.value.code is Code.DEADLINE_EXCEEDED
    if guest.real:
        assert b"sleep 41" not in (await guest.run("ps")).stdout


async def test_closing_the_stream_kills_the_command(guest: AgentGuest):
    command = GuestCommand(argv=("sh", "-c", "echo on; sleep 42"))
    async with aclosing(guest.backend.run_in_guest(guest.uuid, command)) as outputs:
        await anext(outputs)
    if guest.real:
        processes = (await guest.run("ps")).stdout
        assert b"sleep 42" not in processes, "child processes are killed too"
        left = (await guest.run("ls", "-A", "/tmp")).stdout
        assert left.count(b".blixard-") == 1, "only the directory of this ls command exists"


@pytest.mark.slow
async def test_unbounded_output_is_truncated_and_kills_the_command(guest: AgentGuest):
    if guest.real:
        pytest.skip("the guest's RAM disk is smaller than the output limit")
    result = await guest.run("yes")
    assert result.exit is not None
    assert result.exit.truncated
    assert OUTPUT_BYTES_MAX < len(result.stdout) <= OUTPUT_BYTES_MAX + (1 << 20)


async def test_commands_run_concurrently(guest: AgentGuest):
    async with asyncio.TaskGroup() as group:
        runs = [group.create_task(guest.run("echo", str(number))) for number in range(4)]
    assert [run.result().stdout for run in runs] == [b"0\n", b"1\n", b"2\n", b"3\n"]


@pytest.mark.parametrize("size", [0, 1, 256 * 1024, 700_001])
async def test_file_round_trips(guest: AgentGuest, size: int):
    content = hashlib.sha256(b"x").digest() * (size // 32 + 1)
    content = content[:size]
    written = await guest.write("/root/some file", content, 0o640)
    sha256 = hashlib.sha256(content).hexdigest()
    assert (written.size_bytes, written.sha256, written.verified) == (size, sha256, True)
    first, read_back, last = await guest.read("/root/some file")
    assert read_back == content
    assert (first.size_bytes, first.mode, first.sha256) == (size, 0o640, "")
    assert (last.sha256, last.verified) == (sha256, True)


async def test_existing_file_is_replaced(guest: AgentGuest):
    await guest.write("/root/replaced", b"old" * 1000, 0o600)
    await guest.write("/root/replaced", b"new", 0o755)
    first, read_back, _ = await guest.read("/root/replaced")
    assert (read_back, first.mode) == (b"new", 0o755)


@pytest.mark.parametrize(
    ("path", "code", "expected"),
    [
        ("/etc", Code.FAILED_PRECONDITION, "is a directory"),
        ("/nowhere/file", Code.FAILED_PRECONDITION, "is in a directory that does not exist"),
    ],
)
async def test_write_to_an_invalid_path_is_refused(
    guest: AgentGuest, path: str, code: Code, expected: str
):
    with pytest.raises(BlixardError) as caught:
        await guest.write(path, b"x")
    assert (caught.value.code, caught.value.field) == (code, "path")
    assert expected in caught.value.message


@pytest.mark.parametrize(
    ("path", "code", "expected"),
    [
        ("/etc", Code.FAILED_PRECONDITION, "is a directory"),
        ("/root/missing", Code.NOT_FOUND, "does not exist"),
        ("/dev/zero", Code.FAILED_PRECONDITION, "is not a regular file"),
    ],
)
async def test_read_of_an_invalid_path_is_refused(
    guest: AgentGuest, path: str, code: Code, expected: str
):
    with pytest.raises(BlixardError) as caught:
        await guest.read(path)
    assert (caught.value.code, caught.value.field) == (code, "path")
    assert expected in caught.value.message


async def test_failed_copy_keeps_the_old_file(guest: AgentGuest):
    await guest.write("/root/kept", b"old")

    async def broken() -> AsyncIterator[bytes]:
        async for chunk in chunked(bytes(600_000)):
            yield chunk
        raise BlixardError(Code.UNAVAILABLE, "the caller went away")

    with pytest.raises(BlixardError, match="went away"):
        await guest.backend.write_to_guest(guest.uuid, "/root/kept", 0o644, broken())
    _, read_back, _ = await guest.read("/root/kept")
    assert read_back == b"old"
    if guest.real:
        assert b".blixard-" not in (await guest.run("ls", "-A", "/root")).stdout


async def test_cancelled_copy_keeps_the_old_file(guest: AgentGuest):
    await guest.write("/root/kept2", b"old")
    halfway = asyncio.Event()

    async def endless() -> AsyncIterator[bytes]:
        yield bytes(600_000)
        halfway.set()
        await asyncio.Event().wait()

    writing = asyncio.get_running_loop().create_task(
        guest.backend.write_to_guest(guest.uuid, "/root/kept2", 0o644, endless())
    )
    waiting = asyncio.get_running_loop().create_task(halfway.wait())
    await asyncio.wait({waiting, writing}, return_when=asyncio.FIRST_COMPLETED)
    waiting.cancel()
    writing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await writing
    _, read_back, _ = await guest.read("/root/kept2")
    assert read_back == b"old"
    if guest.real:
        assert b".blixard-" not in (await guest.run("ls", "-A", "/root")).stdout


async def test_command_in_a_paused_guest_fails_without_waiting(guest: AgentGuest):
    await guest.backend.pause(guest.uuid)
    try:
        async with asyncio.timeout(60):
            with pytest.raises(BlixardError) as caught:
                await guest.run("true")
        assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "name")
        assert "stopped or paused" in caught.value.message
        observation = await guest.backend.observe(guest.uuid)
        assert observation is not None
    finally:
        await guest.backend.resume(guest.uuid)
    assert (await guest.run("echo", "back")).stdout == b"back\n"


async def test_unknown_guest_is_not_found(guest: AgentGuest):
    unknown = "00000000-0000-4000-8000-000000000000"
    command = GuestCommand(argv=("true",))
    with pytest.raises(BlixardError) as caught:
        async for _ in guest.backend.run_in_guest(unknown, command):
            pass
    assert caught.value.code is Code.NOT_FOUND
    with pytest.raises(BlixardError) as caught:
        await guest.backend.write_to_guest(unknown, "/a", 0o644, chunked(b""))
    assert caught.value.code is Code.NOT_FOUND
