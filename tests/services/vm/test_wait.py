"""WaitVm and ReadVmConsole on an in-process node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, VmState, WaitCondition
from blixard.services.guest.console import LineSearch, watch_directory
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
STARTED, STOPPED, ABSENT = DesiredState.STARTED, DesiredState.STOPPED, DesiredState.ABSENT


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


async def test_absent_is_met_by_a_vm_that_never_existed(node: InProcessNode) -> None:
    reply = await node.wait("never", W.ABSENT, seconds=0)
    assert (reply.vm, reply.console_line) == (None, "")


async def test_waiting_for_a_missing_vm_to_run_fails(node: InProcessNode) -> None:
    error = await refusal(node.wait("never", W.RUNNING, seconds=60))
    assert (error.code, error.field) == (Code.NOT_FOUND, "name")
    assert "does not exist" in error.message


async def test_deleting_a_vm_ends_the_waits_for_it(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", W.DEFINED)
    waiting = asyncio.gather(
        refusal(node.wait("web1", W.RUNNING, seconds=60)),
        refusal(node.wait("web1", W.RUNNING, W.ABSENT, seconds=60)),
        node.wait("web1", W.ABSENT, seconds=60),
        node.apply(state=ABSENT),
    )
    running, both, absent, _ = await waiting
    assert (running.code, "was deleted during the wait" in running.message) == (
        Code.NOT_FOUND,
        True,
    )
    assert both.code is Code.NOT_FOUND
    assert absent.vm is None


async def test_absent_is_met_even_if_the_name_is_reused(node: InProcessNode) -> None:
    release = asyncio.Event()
    await node.apply(image="tiny")
    await node.wait("web1", W.DEFINED)
    node.fail = lambda op, _: (
        None if op != "undefine" or release.is_set() else BlixardError(Code.UNAVAILABLE, "away")
    )
    await node.apply(state=ABSENT)
    waiting = asyncio.get_running_loop().create_task(node.wait("web1", W.ABSENT, seconds=60))
    await node.wait_called("undefine")
    release.set()

    async def recreate() -> None:
        await node.until(lambda: node.state.vm("web1") is None)
        await node.apply(image="tiny")

    await asyncio.gather(recreate(), waiting)
    assert waiting.result().vm is None


async def test_timeout_names_the_unmet_conditions(node: InProcessNode) -> None:
    node.fail = lambda op, _: (
        BlixardError(Code.UNAVAILABLE, "gone fishing") if op == "start" else None
    )
    await node.apply(image="tiny", state=STARTED)
    await node.wait_called("start", 2)
    error = await refusal(node.wait("web1", W.RUNNING, W.CONSOLE, seconds=0, text="login:"))
    assert error.code is Code.DEADLINE_EXCEEDED
    for part in ("creating", "running", "console text 'login:'", "gone fishing", "after 0 s"):
        assert part in error.message


async def test_console_is_searched_from_the_last_start_on(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    reply = await node.wait("web1", W.CONSOLE, text="web1 booted")
    assert reply.console_line == "fake guest web1 booted"
    log = node.root / "vms" / node.vm("web1").uuid / "console.log"
    with log.open("a") as file:
        file.write("old login:\n")
    assert (await node.wait("web1", W.CONSOLE, text="login:")).console_line == "old login:"
    node.fail = lambda op, _: BlixardError(Code.UNAVAILABLE, "away") if op == "start" else None
    await node.apply(state=STOPPED, force=True)
    await node.wait("web1", W.STOPPED)
    await node.apply(state=STARTED)
    error = await refusal(node.wait("web1", W.CONSOLE, text="old login:", seconds=0.1))
    assert error.code is Code.DEADLINE_EXCEEDED, "the log is from an earlier boot"
    node.fail = lambda op, _: None
    await node.wait("web1", W.RUNNING)
    error = await refusal(node.wait("web1", W.CONSOLE, text="old login:", seconds=0.1))
    assert error.code is Code.DEADLINE_EXCEEDED
    waiting = asyncio.get_running_loop().create_task(
        node.wait("web1", W.CONSOLE, W.RUNNING, text="new login:")
    )
    with log.open("a") as file:
        file.write("new ")
        file.flush()
        file.write("login:")
    assert (await waiting).console_line == "new login:"


async def test_line_written_before_the_watch_begins_is_found(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.apply(image="tiny", state=STARTED)
    await node.wait("web1", W.RUNNING)
    log = node.root / "vms" / node.vm("web1").uuid / "console.log"

    async def late(stack: AsyncExitStack, directory: Path) -> object:
        await asyncio.sleep(0.1)  # let the first search finish
        with log.open("a") as file:
            file.write("in between\n")
        return await watch_directory(stack, directory)

    monkeypatch.setattr("blixard.services.vm.wait.watch_directory", late)
    reply = await node.wait("web1", W.CONSOLE, text="in between", seconds=5)
    assert reply.console_line == "in between"


async def test_many_callers_can_wait_for_one_console(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    waiting = [node.wait("web1", W.CONSOLE, text="web1 booted") for _ in range(40)]
    assert len({reply.console_line for reply in await asyncio.gather(*waiting)}) == 1


async def test_waiting_ends_when_the_node_stops(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", W.DEFINED)
    waiting = asyncio.get_running_loop().create_task(node.wait("web1", W.RUNNING, seconds=60))
    await asyncio.sleep(0)
    await node.node.consensus.stop()
    assert (await refusal(waiting)).code is Code.UNAVAILABLE


async def test_stopped_vm_counts_as_stopped_also_after_a_crash(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await node.wait("web1", W.RUNNING)
    await node.backend.crash(node.vm("web1").uuid)
    vm = (await node.wait("web1", W.STOPPED)).vm
    assert vm is not None and vm.status.state is VmState.FAILED
    assert (await refusal(node.wait("web1", W.RUNNING))).code is Code.FAILED_PRECONDITION


async def read(node: InProcessNode, **overrides: object) -> bytes:
    request = r.ReadVmConsoleRequest(name="web1", **overrides)  # type: ignore[arg-type]
    items = [item async for item in node.stream("VmService/ReadVmConsole", request)]
    assert all(0 < len(item.data) <= 65536 for item in items)
    return b"".join(item.data for item in items)


async def test_console_is_read_completely_or_from_its_tail(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await node.wait("web1", W.RUNNING)
    assert (
        await read(node) == b"fake guest web1 booted\nuser-data of 0 bytes present, not executed\n"
    )
    assert await read(node, tail_bytes=9) == b"executed\n"
    log = node.root / "vms" / node.vm("web1").uuid / "console.log"
    log.write_bytes(b"x" * 200_000)
    assert len(await read(node)) == 200_000
    log.unlink()
    assert await read(node) == b""


async def test_following_ends_with_the_vm_and_survives_rotation(node: InProcessNode) -> None:
    node.fail = lambda op, _: BlixardError(Code.UNAVAILABLE, "away") if op == "define" else None
    await node.apply(image="tiny", state=STARTED)
    await node.wait_called("define")
    received, seen = bytearray(), asyncio.Event()

    async def follow() -> None:
        request = r.ReadVmConsoleRequest(name="web1", follow=True)
        async for item in node.stream("VmService/ReadVmConsole", request):
            received.extend(item.data)
            seen.set()

    async def until(text: bytes) -> None:
        while text not in received:
            seen.clear()
            await seen.wait()

    following = asyncio.get_running_loop().create_task(follow())
    node.fail = lambda op, _: None  # following began before the VM had a directory
    async with asyncio.timeout(60):
        await until(b"web1 booted\n")
        log = node.root / "vms" / node.vm("web1").uuid / "console.log"
        log.rename(log.with_name("console.log.0"))
        log.write_bytes(b"after the rotation " * 20)
        await until(b"after the rotation")
        await node.apply(state=ABSENT, force=True)
        await following
    assert received.count(b"web1 booted") == 1


async def test_following_a_vm_that_is_removed_before_it_ever_ran_ends(node: InProcessNode) -> None:
    node.fail = lambda op, _: BlixardError(Code.UNAVAILABLE, "away") if op == "define" else None
    await node.apply(image="tiny")
    following = asyncio.get_running_loop().create_task(read(node, follow=True))
    await node.wait_called("define")
    await node.apply(state=ABSENT)
    assert await following == b""


async def test_reading_the_console_of_a_missing_vm_fails(node: InProcessNode) -> None:
    assert (await refusal(read(node))).code is Code.NOT_FOUND


def test_line_is_found_across_reads_and_long_lines(tmp_path: Path) -> None:
    log = tmp_path / "log"
    log.write_bytes(b"a" * 65_530 + b"\nlog")
    search = LineSearch(log, "login:", 0)
    assert search.find_line() == ""
    with log.open("ab") as file:
        file.write(b"in: \xff now\nmore")
    assert search.find_line() == "login: \N{REPLACEMENT CHARACTER} now"
    log.write_bytes(b"b" * 300_000)
    assert LineSearch(log, "login:", 0).find_line() == ""
