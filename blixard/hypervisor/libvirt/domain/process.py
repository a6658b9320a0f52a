"""Reads the state of a QEMU process from Linux. Source: proc(5), /proc/PID/stat."""

from __future__ import annotations

from pathlib import Path

_STOPPED = "T"


def is_stopped_by_signal(pid: int) -> bool:
    """Return whether a signal has stopped the process, which libvirt does not detect."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False  # the process has exited
    # The second field is the program's name in parentheses and may contain any character.
    return stat.rpartition(")")[2].split()[0] == _STOPPED
