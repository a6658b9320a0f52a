"""A real process with the command line and the pid file of a guest, whose program is a copy."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def stand_in_guest(directory: Path, uuid: str, *, outdated: bool) -> Iterator[int]:
    """Run the process, and yield its ID. `directory` stands for libvirt's runtime directory."""
    program, pid_file = directory / f"qemu-{uuid}", directory / f"{uuid}.pid"
    shutil.copy2("/bin/sh", program)
    command = [str(program), "-c", "echo; read line", "-uuid", uuid]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout and process.stdout.readline()
        pid_file.write_text(str(process.pid))
        if outdated:
            # File times are too coarse to order two events of the same millisecond.
            started_at = pid_file.stat().st_mtime - 1
            os.utime(pid_file, (started_at, started_at))
            program.unlink()
            shutil.copy2("/bin/sh", program)  # keeps the old modification time, as dpkg does
        yield process.pid
