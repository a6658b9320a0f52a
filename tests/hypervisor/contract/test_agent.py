"""What every backend promises of guests with an agent, on each of them."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path

import pytest

from blixard.hypervisor.contract.agent import OUTPUT_BYTES_MAX, GuestCommand, GuestOutput
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.agent_guests import Place, RealGuest, fake_place, pieces, seen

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
    # Not in the next fixture: the guest is booted on an event loop of its own.
    return None if request.param == "fake" else request.getfixturevalue("real_guest")


@pytest.fixture
async def place(real: RealGuest | None, tmp_path: Path) -> AsyncIterator[Place]:
    async with fake_place(tmp_path) if real is None else real.place() as place:
        yield place


async def test_the_agent_and_its_addresses_are_observed(place: Place):
    found = await seen(place, lambda now: now is not None and now.agent_connected)
    assert found.addresses == ("10.0.2.15",)
    (same,) = [one for one in await place.backend.observe_all() if one.uuid == place.uuid]
    assert same == found


async def test_addresses_inside_the_guest_are_not_the_vms(place: Place):
    if not place.real:
        pytest.skip("no interfaces are faked")
    assert (await place.run("ip", "addr", "add", "10.99.0.1/32", "dev", "lo")).code == 0
    told = await place.backend._agents.addresses(place.uuid)  # not what the host knows by itself
    assert told == ("10.0.2.15",)
    # What others may ask of the agent keeps its time: that libvirt waits for ever is its default.
    status = Path(f"/run/libvirt/qemu/{place.name}.xml").read_text()
    assert "<agentTimeout>-2</agentTimeout>" in status


async def test_both_streams_and_the_exit_code_come_back(place: Place):
    ended = await place.run("sh", "-c", "echo out; echo err >&2; exit 3")
    assert (ended.stdout, ended.stderr, ended.code) == (b"out\n", b"err\n", 3)
    assert (await place.run("true")).code == 0
    assert (await place.run("false")).code == 1


async def test_no_shell_reads_the_arguments(place: Place):
    ended = await place.run("echo", "$HOME", "a  b", "`id`", "ü", "")
    assert ended.stdout == "$HOME a  b `id` ü \n".encode()


async def test_standard_input_is_passed_whole(place: Place):
    content = bytes(range(256)) * 400
    assert (await place.run("cat", stdin=content)).stdout == content
    assert (await place.run("cat")).stdout == b""


async def test_the_environment_is_added(place: Place):
    ended = await place.run("env", environment={"GREETING": "a b\nc", "HOME": "/nowhere"})
    assert b"\nGREETING=a b\nc\n" in b"\n" + ended.stdout
    assert b"HOME=/nowhere\n" in ended.stdout
    assert b"PATH=" in ended.stdout


async def test_a_signal_is_no_exit_code(place: Place):
    ended = await place.run("sh", "-c", "kill -9 $$")
    assert ended.exit is not None
    assert (ended.exit.exit_code, ended.exit.signal) == (0, 9)


async def test_output_comes_while_the_command_runs(place: Place):
    command = GuestCommand(argv=("sh", "-c", "echo one; sleep 300; echo two"))
    async with aclosing(place.backend.run_in_guest(place.uuid, command)) as outputs:
        async with asyncio.timeout(60):
            first = await anext(outputs)
        assert first == GuestOutput(stdout=b"one\n")


async def test_a_program_that_is_not_there(place: Place):
    with pytest.raises(BlixardError) as caught:
        await place.run("no-such-program", "x")
    assert (caught.value.code, caught.value.field) == (Code.NOT_FOUND, "command")
    assert "'no-such-program'" in caught.value.message
    assert place.name in caught.value.message


async def test_a_command_that_takes_too_long_is_killed(place: Place):
    with pytest.raises(BlixardError) as caught:
        await place.run("sleep", "41", timeout_seconds=1.0)
    assert caught.value.code is Code.DEADLINE_EXCEEDED
    if place.real:
        assert b"sleep 41" not in (await place.run("ps")).stdout


async def test_a_caller_who_leaves_ends_the_command(place: Place):
    command = GuestCommand(argv=("sh", "-c", "echo on; sleep 42"))
    async with aclosing(place.backend.run_in_guest(place.uuid, command)) as outputs:
        await anext(outputs)
    if place.real:
        processes = (await place.run("ps")).stdout
        assert b"sleep 42" not in processes, "what the command started ends with it"
        left = (await place.run("ls", "-A", "/tmp")).stdout
        assert left.count(b".blixard-") == 1, "that of ls alone"


@pytest.mark.slow
async def test_endless_output_is_cut_and_ends_the_command(place: Place):
    if place.real:
        pytest.skip("the guest's memory is its disk, and smaller than the limit")
    ended = await place.run("yes")
    assert ended.exit is not None
    assert ended.exit.truncated
    assert OUTPUT_BYTES_MAX < len(ended.stdout) <= OUTPUT_BYTES_MAX + (1 << 20)


async def test_several_commands_at_once(place: Place):
    async with asyncio.TaskGroup() as group:
        runs = [group.create_task(place.run("echo", str(number))) for number in range(4)]
    assert [run.result().stdout for run in runs] == [b"0\n", b"1\n", b"2\n", b"3\n"]


@pytest.mark.parametrize("size", [0, 1, 256 * 1024, 700_001])
async def test_a_file_goes_there_and_back(place: Place, size: int):
    content = hashlib.sha256(b"x").digest() * (size // 32 + 1)
    content = content[:size]
    written = await place.write("/root/some file", content, 0o640)
    sha256 = hashlib.sha256(content).hexdigest()
    assert (written.size_bytes, written.sha256, written.verified) == (size, sha256, True)
    first, back, last = await place.read("/root/some file")
    assert back == content
    assert (first.size_bytes, first.mode, first.sha256) == (size, 0o640, "")
    assert (last.sha256, last.verified) == (sha256, True)


async def test_a_file_that_is_there_is_replaced(place: Place):
    await place.write("/root/replaced", b"old" * 1000, 0o600)
    await place.write("/root/replaced", b"new", 0o755)
    first, back, _ = await place.read("/root/replaced")
    assert (back, first.mode) == (b"new", 0o755)


@pytest.mark.parametrize(
    ("path", "code", "says"),
    [
        ("/etc", Code.FAILED_PRECONDITION, "is a directory"),
        ("/nowhere/file", Code.FAILED_PRECONDITION, "is in a directory that does not exist"),
    ],
)
async def test_where_no_file_can_be_put(place: Place, path: str, code: Code, says: str):
    with pytest.raises(BlixardError) as caught:
        await place.write(path, b"x")
    assert (caught.value.code, caught.value.field) == (code, "path")
    assert says in caught.value.message


@pytest.mark.parametrize(
    ("path", "code", "says"),
    [
        ("/etc", Code.FAILED_PRECONDITION, "is a directory"),
        ("/root/missing", Code.NOT_FOUND, "does not exist"),
        ("/dev/zero", Code.FAILED_PRECONDITION, "is not a regular file"),
    ],
)
async def test_what_cannot_be_read(place: Place, path: str, code: Code, says: str):
    with pytest.raises(BlixardError) as caught:
        await place.read(path)
    assert (caught.value.code, caught.value.field) == (code, "path")
    assert says in caught.value.message


async def test_a_copy_that_breaks_off_leaves_the_old_file(place: Place):
    await place.write("/root/kept", b"old")

    async def broken() -> AsyncIterator[bytes]:
        async for piece in pieces(bytes(600_000)):
            yield piece
        raise BlixardError(Code.UNAVAILABLE, "the caller went away")

    with pytest.raises(BlixardError, match="went away"):
        await place.backend.write_to_guest(place.uuid, "/root/kept", 0o644, broken())
    _, back, _ = await place.read("/root/kept")
    assert back == b"old"
    if place.real:
        assert b".blixard-" not in (await place.run("ls", "-A", "/root")).stdout


async def test_a_copy_that_is_cancelled_leaves_the_old_file(place: Place):
    await place.write("/root/kept2", b"old")
    halfway = asyncio.Event()

    async def endless() -> AsyncIterator[bytes]:
        yield bytes(600_000)
        halfway.set()
        await asyncio.Event().wait()

    writing = asyncio.get_running_loop().create_task(
        place.backend.write_to_guest(place.uuid, "/root/kept2", 0o644, endless())
    )
    waiting = asyncio.get_running_loop().create_task(halfway.wait())
    await asyncio.wait({waiting, writing}, return_when=asyncio.FIRST_COMPLETED)
    waiting.cancel()
    writing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await writing
    _, back, _ = await place.read("/root/kept2")
    assert back == b"old"
    if place.real:
        assert b".blixard-" not in (await place.run("ls", "-A", "/root")).stdout


async def test_a_paused_guest_is_not_waited_for(place: Place):
    await place.backend.pause(place.uuid)
    try:
        async with asyncio.timeout(60):
            with pytest.raises(BlixardError) as caught:
                await place.run("true")
        assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "name")
        assert "stopped or paused" in caught.value.message
        found = await place.backend.observe(place.uuid)
        assert found is not None
    finally:
        await place.backend.resume(place.uuid)
    assert (await place.run("echo", "back")).stdout == b"back\n"


async def test_a_guest_nobody_knows(place: Place):
    unknown = "00000000-0000-4000-8000-000000000000"
    command = GuestCommand(argv=("true",))
    with pytest.raises(BlixardError) as caught:
        async for _ in place.backend.run_in_guest(unknown, command):
            pass
    assert caught.value.code is Code.NOT_FOUND
    with pytest.raises(BlixardError) as caught:
        await place.backend.write_to_guest(unknown, "/a", 0o644, pieces(b""))
    assert caught.value.code is Code.NOT_FOUND
