"""Copies a file with rsync and scp, as baselines for image transfers."""

from __future__ import annotations

import getpass
import os
import resource
import shlex
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.support.ssh.sshd import sshd

LOOPBACK = "127.0.0.1"


class CopyCost(NamedTuple):
    """The duration of one synced copy, and the CPU time of both sides."""

    seconds: float
    cpu_seconds: float


Copy = Callable[[Path, Path], None]


def time_copy(server: AbstractContextManager[Copy], source: Path, target: Path) -> CopyCost:
    """Copy a file. The server runs only for this copy, so that its CPU time is counted."""
    before = _children_cpu_seconds()
    with server as copy:
        begun = time.perf_counter()
        copy(source, target)
        subprocess.run(["sync", target], check=True)
        seconds = time.perf_counter() - begun
    return CopyCost(seconds, _children_cpu_seconds() - before)


@contextmanager
def rsync(home: Path) -> Iterator[Copy]:
    """Yield a function that copies from `home` with `rsync -W` and an unencrypted daemon."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    config = home / "rsyncd.conf"
    config.write_text(
        f"use chroot = no\nuid = {getpass.getuser()}\ngid = {os.getgid()}\n"
        f"[files]\npath = {home}\nread only = yes\n"
    )
    where = [f"--config={config}", f"--port={port}", "--address=127.0.0.1"]
    daemon = subprocess.Popen(["rsync", "--daemon", "--no-detach", *where])

    def copy(source: Path, target: Path) -> None:
        url = f"rsync://127.0.0.1:{port}/files/{source.name}"
        subprocess.run(["rsync", "--whole-file", url, target], check=True)

    try:
        while daemon.poll() is None and not _is_listening(port):
            time.sleep(0.01)
        yield copy
    finally:
        daemon.terminate()
        daemon.wait()


@contextmanager
def rsync_with_sha256(home: Path) -> Iterator[Copy]:
    """Yield a function that copies like `rsync`, and then computes the SHA-256 of the copy."""
    with rsync(home) as copy:

        def copy_and_hash(source: Path, target: Path) -> None:
            copy(source, target)
            # Unlike some builds of sha256sum, OpenSSL uses the CPU's SHA instructions.
            subprocess.run(["openssl", "dgst", "-sha256", target], check=True, capture_output=True)

        yield copy_and_hash


@contextmanager
def scp(home: Path, address: str = LOOPBACK) -> Iterator[Copy]:
    """Yield a function that copies with `scp` from an sshd that listens on `address`."""
    with _ssh(home, address) as (options, login):

        def copy(source: Path, target: Path) -> None:
            subprocess.run(["scp", *options, f"{login}:{source}", target], check=True)

        yield copy


@contextmanager
def rsync_over_ssh(home: Path) -> Iterator[Copy]:
    """Yield a function that copies with `rsync -W` over SSH."""
    with _ssh(home) as (options, login):

        def copy(source: Path, target: Path) -> None:
            shell = f"--rsh={shlex.join(['ssh', *options])}"
            subprocess.run(
                ["rsync", "--whole-file", shell, f"{login}:{source}", target], check=True
            )

        yield copy


@contextmanager
def _ssh(home: Path, address: str = LOOPBACK) -> Iterator[tuple[list[str], str]]:
    """Run an sshd. Yield the options that ssh and scp need for it, and ``USER@HOST``."""
    keys = home / f"ssh-{time.monotonic_ns()}"
    keys.mkdir()
    with sshd(keys, address=address) as server:
        known = keys / "known"
        known.write_text(server.known_hosts_line(host=address))
        options = ["-q", "-o", f"Port={server.port}", "-i", str(server.key_file)]
        options += ["-o", f"UserKnownHostsFile={known}", "-o", "BatchMode=yes", "-F", "none"]
        yield options, f"{server.user}@{address}"


def versions() -> dict[str, str]:
    """Return the versions of rsync and OpenSSH."""
    output = subprocess.run(["rsync", "--version"], capture_output=True, text=True, check=True)
    ssh = subprocess.run(["ssh", "-V"], capture_output=True, text=True, check=True)
    return {"rsync": output.stdout.split()[2], "openssh": ssh.stderr.split(",")[0]}


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def _children_cpu_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime
