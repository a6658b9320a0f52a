"""The directory lock."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from blixard.consensus.storage.lock import DirectoryLock
from blixard.model.errors import BlixardError, Code

HOLDER = """
import sys
from pathlib import Path
from blixard.consensus.storage.lock import DirectoryLock
lock = DirectoryLock.acquire(Path(sys.argv[1]))
print("held", flush=True)
sys.stdin.read()
"""


def test_second_acquire_reports_the_pid_of_the_owner(tmp_path: Path) -> None:
    lock = DirectoryLock.acquire(tmp_path)
    with pytest.raises(BlixardError) as caught:
        DirectoryLock.acquire(tmp_path)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert f"pid {os.getpid()}" in str(caught.value)
    lock.release()
    DirectoryLock.acquire(tmp_path).release()


def test_lock_is_released_when_its_process_is_killed(tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", HOLDER, str(tmp_path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"held\n"
        with pytest.raises(BlixardError, match=f"pid {holder.pid}"):
            DirectoryLock.acquire(tmp_path)
        holder.kill()
        holder.wait()
        DirectoryLock.acquire(tmp_path).release()
