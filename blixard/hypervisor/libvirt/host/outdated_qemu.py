"""Finds the guests whose QEMU program has been replaced since they started.

/proc/PID/exe would show that directly, but reading it needs CAP_SYS_PTRACE, which would also open
the memory of every process to the daemon. The program's change time is therefore compared with the
time of libvirt's pid file. The modification time would not do: dpkg sets it to the build time.
The role rolling_migration applies the same rule in files/outdated_guests.sh.
"""

from __future__ import annotations

import os
import shutil
import time
from contextlib import suppress
from pathlib import Path

from blixard.hypervisor.contract.qemu import QemuSurvey


def survey_qemu(runtime_directory: Path) -> QemuSurvey:
    """Examine the guests that have a pid file in libvirt's runtime directory. Blocking."""
    outdated = {}
    for pid_file in runtime_directory.glob("*.pid"):
        with suppress(OSError, ValueError, IndexError):  # the process has exited, or is no QEMU
            pid = int(pid_file.read_text())
            arguments = os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes()).split("\0")
            uuid = arguments[arguments.index("-uuid") + 1]
            # A time in the future comes from a wrong clock, and no restart would catch up with it.
            if pid_file.stat().st_mtime_ns < _changed_at_ns(arguments[0]) <= time.time_ns():
                outdated[uuid] = pid
    program = shutil.which("qemu-system-x86_64") or "/usr/libexec/qemu-kvm"
    return QemuSurvey(_changed_at_ns(program), outdated)


def _changed_at_ns(program: str) -> int:
    try:
        return Path(program).stat().st_ctime_ns
    except OSError:
        return 0
