"""The console from end to end: a terminal, the CLI, the daemon, libvirt and a guest's shell."""

from __future__ import annotations

import os
import pty
import select
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from tests.support.programs.daemon import ROOT, DaemonProcess

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

NAME = "e2e-console1"
SECONDS = 120.0


class Terminal:
    """A pseudo-terminal on which ``blixard console`` runs."""

    def __init__(self, endpoint: str, *arguments: str, name: str = NAME) -> None:
        self._outer, self._inner = pty.openpty()
        self._before = termios.tcgetattr(self._inner)
        self._ends = dict.fromkeys(("stdin", "stdout", "stderr"), self._inner)
        self.process = subprocess.Popen(
            [sys.executable, "-m", "blixard.cli", "console", name, *arguments],
            cwd=ROOT,
            env={**os.environ, "BLIXARD_ENDPOINT": endpoint},
            **self._ends,
        )

    def type(self, keys: bytes) -> None:
        os.write(self._outer, keys)

    def until(self, wanted: bytes, seconds: float = SECONDS) -> bytes:
        """Read the terminal's output until it contains `wanted`. Fails on timeout."""
        output, deadline = b"", time.monotonic() + seconds
        while wanted not in output:
            ready, _, _ = select.select([self._outer], [], [], deadline - time.monotonic())
            assert ready, f"{wanted!r} did not appear: {output[-2000:]!r}"
            output += os.read(self._outer, 65536)
        return output

    def prompt(self) -> None:
        self.until(b"Ctrl-] to detach")
        self.type(b"\r")
        self.until(b"# ")

    def detach(self) -> None:
        """Type the escape key, and check that the command succeeds and restores the terminal."""
        self.type(b"\x1d")
        self.until(b"Detached from the console of")
        assert self.process.wait(SECONDS) == 0
        assert termios.tcgetattr(self._inner) == self._before

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._outer)
        os.close(self._inner)


@pytest.fixture(scope="module")
def log(node: DaemonProcess, guest_image: Path) -> Iterator[Path]:
    """The console log of a guest whose shell is at its prompt."""
    with Client(endpoint=node.endpoint) as client:
        client.upload_image(guest_image, "tiny-console", "1")
        spec = VmSpec(name=NAME, image="tiny-console:1", vcpus=1, memory_mib=128)
        vm = client.create_vm(spec, power=Power.RUNNING)
        client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text=":/# ", timeout_seconds=150)
        yield node.data_dir / "vms" / vm.uuid / "console.log"


@pytest.fixture(params=["endpoint", "grpc_endpoint"])
def endpoint(request: pytest.FixtureRequest, node: DaemonProcess) -> str:
    found: str = getattr(node, request.param)
    return found


def test_shell_is_interactive_and_its_output_is_logged(endpoint: str, log: Path) -> None:
    terminal = Terminal(endpoint)
    try:
        terminal.prompt()
        terminal.type(b"echo $((6*7))\r")
        terminal.until(b"\r\n42\r\n")
        # Ctrl-C interrupts the guest's program, not the CLI.
        terminal.type(b"echo go$((1+1)); cat\r")
        terminal.until(b"go2\r\n")  # printed after the shell has handed the terminal to the command
        terminal.type(b"purr\r")
        terminal.until(b"purr\r\npurr\r\n")
        terminal.type(b"\x03")
        terminal.until(b"# ")
        terminal.type(b"for i in $(seq 3000); do echo line $i; done\r")
        shown = terminal.until(b"line 3000\r\n")
        assert b"\r\nline 1\r\n" in shown
        terminal.detach()
    finally:
        terminal.close()
    assert b"\n42\r\n" in log.read_bytes()
    assert b"line 3000\r\n" in log.read_bytes()


@pytest.mark.long
def test_second_session_needs_force_and_ends_the_first(
    node: DaemonProcess, endpoint: str, log: Path
) -> None:
    first, refused = Terminal(endpoint), None
    second = None
    try:
        first.prompt()
        refused = Terminal(endpoint)
        refused.until(b"has the console of")
        assert refused.process.wait(SECONDS) == 1
        second = Terminal(endpoint, "--force")
        first.until(b"took over the console of")
        assert first.process.wait(SECONDS) == 1
        second.prompt()
        second.type(b"echo $((2*4))\r")
        second.until(b"\r\n8\r\n")
        second.detach()
    finally:
        for terminal in (first, refused, second):
            if terminal is not None:
                terminal.close()
    opened = [event for event in node.events if event["event"] == "console opened"]
    assert {event["vm"] for event in opened} == {NAME}
    with Client(endpoint=node.endpoint) as client:
        assert client.vm(NAME).status.state is VmState.RUNNING
