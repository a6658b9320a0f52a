"""A real FUSE mount that hangs or fails on request. Mounting needs root."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.programs.daemon import ROOT

needs_fuse = pytest.mark.skipif(
    os.geteuid() != 0 or not Path("/dev/fuse").exists(), reason="needs root and /dev/fuse"
)


class FuseMount:
    """`path` mirrors the directory `backing`. Tests themselves should access only `backing`."""

    def __init__(self, root: Path, server: subprocess.Popen[bytes]) -> None:
        self.path, self.backing, self._faults = root / "mount", root / "backing", root / "faults"
        self._server = server

    def hang_at_next(self, operation: str) -> None:
        """Make the server hang in its next "read" or "write", until `resume`."""
        (self._faults / f"hang-at-{operation}").touch()

    def hang(self) -> None:
        """Make the server hang now, until `resume`. Blocks until the server has stopped."""
        self._server.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self._server.pid, os.WSTOPPED)

    def wait_until(self, event: str) -> None:
        """Block until the server is "mounted" or "hung"."""
        assert self._server.stdout is not None
        assert self._server.stdout.readline().decode().strip() == event
        if event == "hung":
            os.waitid(os.P_PID, self._server.pid, os.WSTOPPED)

    def resume(self) -> None:
        self._server.send_signal(signal.SIGCONT)

    def detach(self) -> None:
        """Unmount, if mounted, without waiting for the server."""
        command = ["umount", "--lazy", "--no-canonicalize", str(self.path)]
        subprocess.run(command, capture_output=True, check=False)

    def fail_reads(self, part: str, count: int, *, then_all: bool = False) -> None:
        """Answer `count` reads of paths that contain `part` with EIO; -1 means all of them.

        :param then_all: from the first failure on, all reads fail, as on a soft NFS mount.
        """
        self.heal()
        if then_all:
            (self._faults / "then-outage").touch()
        (self._faults / "eio").write_text(f"{part} {count}")

    def heal(self) -> None:
        for fault in self._faults.iterdir():
            fault.unlink()


@contextmanager
def fuse_mount(root: Path, *, group: int | None = None) -> Iterator[FuseMount]:
    """Mount under `root` for the duration of the block.

    :param group: mount as this group, which denies access to processes of any other group.
    """
    directories = [root / name for name in ("backing", "mount", "faults")]
    for directory in directories:
        directory.mkdir(parents=True)
    command = [sys.executable, "-m", "tests.support.storage.fuse_server", *map(str, directories)]
    command += [] if group is None else [str(group)]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as server:
        mount = FuseMount(root, server)
        try:
            mount.wait_until("mounted")
            yield mount
        finally:
            server.kill()  # this also frees every process that is stuck in the mount
            server.wait()
            mount.detach()
