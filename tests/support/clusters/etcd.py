"""Runs Debian's etcd on loopback. Tests can kill and freeze members, and query with etcdctl."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

WAIT_SECONDS = 120


def require_etcd() -> None:
    """Skip the test if etcd is not installed."""
    if shutil.which("etcd") is None or shutil.which("etcdctl") is None:
        pytest.skip("etcd-server and etcd-client are not installed")


class Etcd:
    """An etcd cluster of one or more members, each a process that can be restarted.

    :param flags: extra flags for every member, besides its addresses and data directory.
    :param scheme: the scheme of the client URLs.
    """

    def __init__(
        self, root: Path, *, members: int = 1, flags: Sequence[str] = (), scheme: str = "http"
    ) -> None:
        self._root = root
        self.flags = flags
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        ports = _free_ports(2 * members)
        self.endpoints = tuple(f"{scheme}://127.0.0.1:{port}" for port in ports[:members])
        self._peers = tuple(f"http://127.0.0.1:{port}" for port in ports[members:])

    def start(self, member: int = 0) -> None:
        """Start a member on its existing data, without waiting."""
        assert member not in self._processes
        cluster = ",".join(f"m{number}={url}" for number, url in enumerate(self._peers))
        with (self._root / f"m{member}.log").open("ab") as log:
            self._processes[member] = subprocess.Popen(
                [
                    *("etcd", "--name", f"m{member}", "--logger", "zap"),
                    *("--data-dir", str(self._root / f"m{member}")),
                    *("--listen-client-urls", self.endpoints[member]),
                    *("--advertise-client-urls", self.endpoints[member]),
                    *("--listen-peer-urls", self._peers[member]),
                    *("--initial-advertise-peer-urls", self._peers[member]),
                    *("--initial-cluster", cluster),
                    *self.flags,
                ],
                stdout=log,
                stderr=log,
                env={"PATH": os.environ["PATH"]},
            )

    @property
    def pids(self) -> dict[int, int]:
        """The PID of each running member."""
        return {member: process.pid for member, process in self._processes.items()}

    def kill(self, member: int = 0) -> None:
        """Kill a member with SIGKILL."""
        process = self._processes.pop(member)
        process.kill()
        process.wait()

    def restore(self, backup: Path, member: int = 0) -> None:
        """Restore the only member from a snapshot. The member must be stopped."""
        data = self._root / f"m{member}"
        shutil.rmtree(data)
        subprocess.run(
            [
                *("etcdctl", "snapshot", "restore", str(backup), "--data-dir", str(data)),
                *("--name", f"m{member}", "--initial-cluster", f"m{member}={self._peers[member]}"),
                *("--initial-advertise-peer-urls", self._peers[member]),
            ],
            env={"PATH": os.environ["PATH"], "ETCDCTL_API": "3"},
            capture_output=True,
            check=True,
        )

    def freeze(self, member: int = 0) -> None:
        """Suspend the process. Its connections stay open."""
        self._processes[member].send_signal(signal.SIGSTOP)

    def thaw(self, member: int = 0) -> None:
        """Resume a frozen process."""
        self._processes[member].send_signal(signal.SIGCONT)

    def ctl(self, *arguments: str, user: str = "") -> str:
        """Run etcdctl against the running members until it succeeds, and return its output."""
        command = ["etcdctl", "--endpoints", ",".join(self._running_endpoints()), *arguments]
        if user:
            command += ["--user", user]
        environment = {"PATH": os.environ["PATH"], "ETCDCTL_API": "3"}
        deadline = time.monotonic() + WAIT_SECONDS
        while True:
            done = subprocess.run(
                command, env=environment, capture_output=True, text=True, check=False
            )
            if done.returncode == 0:
                return done.stdout
            if time.monotonic() > deadline:
                raise AssertionError(f"{arguments}: {done.stderr}")
            time.sleep(0.1)

    def close(self) -> None:
        """Kill all running members."""
        for member in tuple(self._processes):
            self.thaw(member)
            self.kill(member)

    def _running_endpoints(self) -> Iterator[str]:
        return (self.endpoints[member] for member in sorted(self._processes))


@contextmanager
def etcd(
    root: Path, *, members: int = 1, flags: Sequence[str] = (), scheme: str = "http"
) -> Iterator[Etcd]:
    """Run etcd for the duration of the block."""
    require_etcd()
    server = Etcd(root, members=members, flags=flags, scheme=scheme)
    try:
        for member in range(members):
            server.start(member)
        yield server
    finally:
        server.close()


def _free_ports(count: int) -> list[int]:
    with ExitStack() as probes:
        taken = [probes.enter_context(socket.socket()) for _ in range(count)]
        for probe in taken:
            probe.bind(("127.0.0.1", 0))
        return [probe.getsockname()[1] for probe in taken]
