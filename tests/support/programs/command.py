"""Runs the blixard command in a subprocess and captures its output and exit code.

Tests that need a terminal, signals or the real startup should use Popen.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import TemporaryFile

from tests.support.programs.daemon import ROOT
from tests.support.programs.fork_server import ForkServer

TIMEOUT_SECONDS = 300.0

_PROGRAM = "from blixard.cli.__main__ import start\nraise SystemExit(start())\n"
_MODULES = (
    "blixard.cli.main",
    "blixard.cli.base.connect",
    "blixard.cli.vm.commands",
    "blixard.transport.http.client",
    "pydantic.type_adapter",
)
_fork_servers: list[ForkServer] = []


@contextmanager
def use_fork_server() -> Iterator[None]:
    """Start commands from a fork server within this block, which is faster."""
    _fork_servers.append(ForkServer(ROOT, _MODULES))
    try:
        yield
    finally:
        _fork_servers.pop().close()


def run_command(
    *arguments: str, given: str = "", **variables: str
) -> subprocess.CompletedProcess[str]:
    """Run the command with `given` on stdin, and no BLIXARD_* variables except `variables`."""
    command = [sys.executable, "-c", _PROGRAM, *arguments]
    environment = {k: v for k, v in os.environ.items() if not k.startswith("BLIXARD_")} | variables
    with TemporaryFile("w+") as stdin, TemporaryFile("w+") as out, TemporaryFile("w+") as err:
        stdin.write(given)
        stdin.seek(0)
        if _fork_servers:
            files = stdin.fileno(), out.fileno(), err.fileno()
            process = _fork_servers[0].run(command, environment, files)
        else:
            process = subprocess.Popen(
                command, cwd=ROOT, env=environment, stdin=stdin, stdout=out, stderr=err
            )
        try:
            code = process.wait(TIMEOUT_SECONDS)
        finally:
            process.send_signal(signal.SIGKILL)
        out.seek(0)
        err.seek(0)
        return subprocess.CompletedProcess(arguments, code, out.read(), err.read())
