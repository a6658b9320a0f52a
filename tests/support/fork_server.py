"""Starts daemons and commands as forks of a process that has imported their code already.

Nine tenths of what a start costs are imports, and the tests start hundreds. A fork is a
process of its own like any other: it has its environment, takes signals, and ends with a code.
"""

from __future__ import annotations

import gc
import importlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

_REQUEST_BYTES = 1 << 20


class ForkServer:
    """Imports `modules` once, in `directory`. It ends with this process."""

    def __init__(self, directory: Path, modules: Sequence[str]) -> None:
        self._directory = directory
        self._modules = modules
        self._line: socket.socket | None = None
        self._lock = threading.Lock()

    def run(
        self, command: Sequence[str], environment: Mapping[str, str], files: Sequence[int]
    ) -> Fork:
        """As Popen of `command`, which is ``python -c PROGRAM ARGUMENT...``.

        :param files: its standard input, output and error.
        """
        request = json.dumps({"command": command, "environment": environment}).encode()
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs, self._lock:
            self._line = self._line or self._start()
            socket.send_fds(self._line, [request], [theirs.fileno(), *files])
        return Fork(command, ours)

    def close(self) -> None:
        """End the server. Its forks run on."""
        if self._line is not None:
            self._line.close()
            self._process.wait()

    def _start(self) -> socket.socket:
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", __file__, str(theirs.fileno()), *self._modules],
                cwd=self._directory,
                env={**os.environ, "PYTHONPATH": str(self._directory)},
                stdin=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
            )
        return ours


class Fork:
    """What tests use of a Popen."""

    def __init__(self, command: Sequence[str], line: socket.socket) -> None:
        self._command = command
        self._line = line
        self._lock = threading.Lock()
        self.pid = int(line.recv(32))
        self.returncode: int | None = None

    def poll(self) -> int | None:
        """The exit code, or the signal that ended it below zero; None while it runs."""
        with self._lock:
            if self.returncode is None and _readable(self._line, 0):
                self.returncode = int(self._line.recv(32))
                self._line.shutdown(socket.SHUT_WR)  # now its number may go to another process
                self._line.recv(1)
                self._line.close()
        return self.returncode

    def wait(self, timeout: float) -> int:
        """The same. :raises subprocess.TimeoutExpired: where it still runs after `timeout`."""
        if self.returncode is None:
            _readable(self._line, timeout)
        if (code := self.poll()) is None:
            raise subprocess.TimeoutExpired(self._command, timeout)
        return code

    def send_signal(self, number: int) -> None:
        """Send it, unless the process has ended."""
        if self.poll() is None:
            os.kill(self.pid, number)


def _readable(line: socket.socket, seconds: float) -> bool:
    poll = select.poll()
    poll.register(line, select.POLLIN)
    return bool(poll.poll(seconds * 1000))


def _serve(line: socket.socket) -> dict[str, Any]:
    """Returns in each fork, with its request."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        data, fds, _, _ = socket.recv_fds(line, _REQUEST_BYTES, 4)
        if not data:
            sys.exit()
        caller, files = socket.socket(fileno=fds[0]), fds[1:]
        if os.fork() == 0:
            line.close()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            for standard, file in enumerate(files):
                os.dup2(file, standard)
                os.close(file)
            if pid := os.fork():
                _watch(pid, caller)
            caller.close()
            return json.loads(data)
        caller.close()
        for file in files:
            os.close(file)


def _watch(pid: int, caller: socket.socket) -> None:
    """Only a parent hears how a process ends: be that, and tell the caller."""
    try:
        caller.send(b"%d" % pid)
        end = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        caller.send(b"%d" % (end.si_status if end.si_code == os.CLD_EXITED else -end.si_status))
        caller.recv(1)
        os.waitpid(pid, 0)
    finally:
        os._exit(0)


def _main(fd: str, *modules: str) -> None:
    gc.disable()
    for module in modules:
        importlib.import_module(module)
    gc.freeze()  # or each fork's first collection would copy all these pages
    gc.enable()
    request = _serve(socket.socket(fileno=int(fd)))
    os.environ.clear()
    os.environ.update(request["environment"])
    _, option, program, *arguments = sys.orig_argv = request["command"]
    sys.argv = [option, *arguments]
    exec(program, {"__name__": "__main__"})


if __name__ == "__main__":
    _main(*sys.argv[1:])
