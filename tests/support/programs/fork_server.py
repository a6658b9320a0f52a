"""Starts daemons and commands as forks of a process that has already imported their code.

Imports take nine tenths of the startup time, and the tests start hundreds of processes. Each fork
is a normal process with its own environment, signals and exit code.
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
from contextlib import suppress
from pathlib import Path
from typing import Any

_REQUEST_BYTES = 1 << 20


class ForkServer:
    """Imports `modules` once, in `directory`. The server exits when this process does."""

    def __init__(self, directory: Path, modules: Sequence[str]) -> None:
        self._directory = directory
        self._modules = modules
        self._socket: socket.socket | None = None
        self._lock = threading.Lock()

    def run(
        self, command: Sequence[str], environment: Mapping[str, str], files: Sequence[int]
    ) -> Fork:
        """Start `command` like Popen. The command must be ``python -c PROGRAM ARGUMENT...``.

        :param files: the descriptors for standard input, output and error.
        """
        request = json.dumps({"command": command, "environment": environment}).encode()
        local_end, remote_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with remote_end, self._lock:
            self._socket = self._socket or self._start()
            socket.send_fds(self._socket, [request], [remote_end.fileno(), *files])
        return Fork(command, local_end)

    def close(self) -> None:
        """Stop the server. Its forks keep running."""
        if self._socket is not None:
            self._socket.close()
            self._process.wait()

    def _start(self) -> socket.socket:
        local_end, remote_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with remote_end:
            self._process = subprocess.Popen(
                [sys.executable, "-P", __file__, str(remote_end.fileno()), *self._modules],
                cwd=self._directory,
                env={**os.environ, "PYTHONPATH": str(self._directory)},
                stdin=subprocess.DEVNULL,
                pass_fds=[remote_end.fileno()],
            )
        return local_end


class Fork:
    """The subset of Popen that tests use."""

    def __init__(self, command: Sequence[str], connection: socket.socket) -> None:
        self._command = command
        self._socket = connection
        self._lock = threading.Lock()
        self.pid = int(connection.recv(32))
        self.returncode: int | None = None

    def poll(self) -> int | None:
        """Return the exit code, the negated signal number, or None if the process is running."""
        with self._lock:
            if self.returncode is None and _wait_readable(self._socket, 0):
                self.returncode = int(self._socket.recv(32))
                self._socket.shutdown(socket.SHUT_WR)  # the PID may now be reused
                self._socket.recv(1)
                self._socket.close()
        return self.returncode

    def wait(self, timeout: float) -> int:
        """Wait for the process to exit, and return the result of `poll`.

        :raises subprocess.TimeoutExpired: if it is still running after `timeout`.
        """
        if self.returncode is None:
            _wait_readable(self._socket, timeout)
        if (code := self.poll()) is None:
            raise subprocess.TimeoutExpired(self._command, timeout)
        return code

    def send_signal(self, number: int) -> None:
        """Send a signal, unless the process has exited."""
        if self.poll() is None:
            os.kill(self.pid, number)


def _wait_readable(connection: socket.socket, seconds: float) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(seconds * 1000))


def _serve(connection: socket.socket) -> dict[str, Any]:
    """Fork for each request. Return only in the fork, with its request."""
    signal.signal(signal.SIGCHLD, _reap_children)
    while True:
        data, fds, _, _ = socket.recv_fds(connection, _REQUEST_BYTES, 4)
        if not data:
            sys.exit()
        caller, files = socket.socket(fileno=fds[0]), fds[1:]
        if os.fork() == 0:
            connection.close()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            for standard, file in enumerate(files):
                os.dup2(file, standard)
                os.close(file)
            if pid := os.fork():
                _report_child(pid, caller)
            caller.close()
            return json.loads(data)
        caller.close()
        for file in files:
            os.close(file)


def _reap_children(*_: object) -> None:
    """Ignoring SIGCHLD would also reap the children, but would discard their processor time."""
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def _report_child(pid: int, caller: socket.socket) -> None:
    """Report the child's PID and exit status to the caller. Only a parent can read the status."""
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
    gc.freeze()  # otherwise each fork's first collection would copy all these pages
    gc.enable()
    request = _serve(socket.socket(fileno=int(fd)))
    os.environ.clear()
    os.environ.update(request["environment"])
    _, option, program, *arguments = sys.orig_argv = request["command"]
    sys.argv = [option, *arguments]
    exec(program, {"__name__": "__main__"})


if __name__ == "__main__":
    _main(*sys.argv[1:])
