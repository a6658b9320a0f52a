"""``blixard console`` on a terminal: keys are sent unchanged, and the terminal is restored."""

from __future__ import annotations

import asyncio
import os
import pty
import signal
import termios
from collections.abc import AsyncIterator

import pytest

from blixard.hypervisor.fake.console import Shell
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from tests.cli.conftest import Run, Spawn
from tests.support.api_node import BOOT_LOG, STALL, ApiNode

SECONDS = 60


class Terminal:
    """A pseudo-terminal. The command uses the inner end."""

    def __init__(self) -> None:
        self.outer, self.inner = pty.openpty()
        self.before = termios.tcgetattr(self.inner)
        self.seen = b""

    @property
    def restored(self) -> bool:
        return termios.tcgetattr(self.inner) == self.before

    def type(self, data: bytes) -> None:
        os.write(self.outer, data)

    async def until(self, expected: bytes) -> None:
        """Wait until the terminal has shown `expected`."""
        async with asyncio.timeout(SECONDS):
            while expected not in self.seen:
                self.seen += await asyncio.to_thread(os.read, self.outer, 4096)

    def close(self) -> None:
        os.close(self.outer)
        os.close(self.inner)


@pytest.fixture
async def terminal(cluster: ApiNode) -> AsyncIterator[Terminal]:
    await cluster.add_vm("web1")
    terminal = Terminal()
    yield terminal
    terminal.close()


async def open_console(
    spawn: Spawn, terminal: Terminal, *arguments: str
) -> asyncio.subprocess.Process:
    """Start the command, and wait until it is connected to the guest."""
    ends = dict.fromkeys(("stdin", "stdout", "stderr"), terminal.inner)
    process = await spawn("console", "web1", *arguments, **ends)
    await terminal.until(b"Ctrl-] to detach")
    while terminal.restored:  # keys that are typed before raw mode may be discarded
        await asyncio.sleep(0.01)
    terminal.type(b"\r")
    await terminal.until(b"$ ")
    return process


async def wait_for_exit(process: asyncio.subprocess.Process) -> int:
    return await asyncio.wait_for(process.wait(), SECONDS)


async def test_keys_go_to_the_guest_until_the_escape(
    spawn: Spawn, terminal: Terminal, cluster: ApiNode
) -> None:
    process = await open_console(spawn, terminal)
    assert b"Ctrl-] to detach" in terminal.seen
    assert not terminal.restored
    # Ctrl-C and Ctrl-D go to the guest.
    terminal.type(b"echo $((6*7))\x03\x04\r")
    await terminal.until(b"\r\n$((6*7))\x03\x04\r\n")
    terminal.type(b"ls\x1dnot typed any more")
    assert await wait_for_exit(process) == 0
    assert terminal.restored
    await asyncio.wait_for(cluster.cancelled.wait(), SECONDS)
    typed = b"\recho $((6*7))\x03\x04\r"
    logs = {BOOT_LOG + Shell().type(keys) for keys in (typed, typed + b"ls")}
    assert cluster.console_log("web1").read_bytes() in logs
    await terminal.until(b"Detached from the console of web1.")


async def test_console_exits_when_the_guest_stops(
    spawn: Spawn, terminal: Terminal, cluster: ApiNode
) -> None:
    process = await open_console(spawn, terminal)
    await cluster.node.call("VmService/StopVm", r.StopVmRequest(name="web1"))
    assert await wait_for_exit(process) == 0
    assert terminal.restored
    await terminal.until(b"web1 has stopped.")


@pytest.mark.parametrize(
    ("number", "code"), [(signal.SIGTERM, 143), (signal.SIGHUP, 129), (signal.SIGINT, 130)]
)
async def test_a_signal_restores_the_terminal(
    spawn: Spawn, terminal: Terminal, cluster: ApiNode, number: signal.Signals, code: int
) -> None:
    process = await open_console(spawn, terminal)
    process.send_signal(number)
    assert await wait_for_exit(process) == code
    assert terminal.restored
    await asyncio.wait_for(cluster.cancelled.wait(), SECONDS)


async def test_an_error_restores_the_terminal(
    spawn: Spawn, terminal: Terminal, cluster: ApiNode
) -> None:
    cluster.scripted = [BlixardError(Code.FAILED_PRECONDITION, "ann has the console of web1 open")]
    ends = dict.fromkeys(("stdin", "stdout", "stderr"), terminal.inner)
    process = await spawn("console", "web1", **ends)
    assert await wait_for_exit(process) == 1
    assert terminal.restored
    await terminal.until(b"blixard: error: ann has the console of web1 open")


async def test_force_option_reaches_the_request(
    spawn: Spawn, terminal: Terminal, cluster: ApiNode
) -> None:
    process = await open_console(spawn, terminal, "--force")
    terminal.type(b"\x1d")
    assert await wait_for_exit(process) == 0
    assert cluster.calls[-1].request.force


@pytest.mark.parametrize("option", ["--log", "--tail=999"])
async def test_log_options_print_the_log_on_a_terminal(
    spawn: Spawn, terminal: Terminal, cluster: ApiNode, option: str
) -> None:
    ends = dict.fromkeys(("stdin", "stdout", "stderr"), terminal.inner)
    process = await spawn("console", "web1", option, **ends)
    await terminal.until(BOOT_LOG.split()[-1])
    assert await wait_for_exit(process) == 0
    assert cluster.names() == ["ReadVmConsole"]


async def test_force_requires_a_terminal(run: Run) -> None:
    result = await run("console", "web1", "--force")
    assert (result.code, result.out) == (2, "")
    assert "--force" in result.err


async def test_console_follows_a_migrating_guest(
    spawn: Spawn, terminal: Terminal, cluster: ApiNode
) -> None:
    moved = r.ConsoleChunk(moved_to="demo2", next_byte=1)
    cluster.answer("OpenVmConsole", r.ConsoleChunk(data=b"$ "), moved)
    ends = dict.fromkeys(("stdin", "stdout", "stderr"), terminal.inner)
    process = await spawn("console", "web1", **ends)
    assert await wait_for_exit(process) == 0
    await terminal.until(b"[web1 migrated to demo2]\r\n")
    before, after = r.ConsoleChunk(data=BOOT_LOG), r.ConsoleChunk(data=b"it goes on\n")
    cluster.answer("ReadVmConsole", before, moved, after, STALL)
    pipe = asyncio.subprocess.PIPE
    following = await spawn("vm", "console", "web1", "-f", stdout=pipe, stderr=pipe)
    assert following.stdout is not None
    assert following.stderr is not None
    printed = await following.stdout.readuntil(b"it goes on\n")
    assert b"migrated" not in printed, "the notice is not guest output"
    assert await following.stderr.readline() == b"[web1 migrated to demo2]\n"
    following.send_signal(signal.SIGINT)
    assert await wait_for_exit(following) == 130
