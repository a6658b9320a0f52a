"""Finds and signals the QEMU processes of guests, without libvirt. Source: proc(5).

Each call scans /proc again, so a guest that was started by hand is found too.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from blixard import syscalls
from blixard.guard.decision import UNIDENTIFIED, ProcessState

_PROC = Path("/proc")
_QEMU_NAMES = (b"qemu", b"kvm")
_STOPPED = frozenset((b"T", b"t"))
_EXITED = frozenset((b"Z", b"X"))
_UNINTERRUPTIBLE = b"D"


class GuestProcess(NamedTuple):
    """A QEMU process. The PID and the start time together are unique during a boot."""

    uuid: str
    pid: int
    start_time: int
    state: ProcessState


class _Stat(NamedTuple):
    name: bytes
    state: bytes
    start_time: int


class QemuProcesses:
    """The guests' processes on this host."""

    def __init__(self) -> None:
        self._known: dict[tuple[int, int], str] = {}

    def find(self, uuids: Collection[str]) -> list[GuestProcess]:
        """Return the processes of the given guests, which may include `UNIDENTIFIED`.

        :raises OSError: if a process exists but cannot be examined.
        """
        found, known = [], {}
        for pid in _numeric_entries(_PROC):
            with suppress(FileNotFoundError, ProcessLookupError):  # the process has just exited
                stat = _read_stat(_PROC / str(pid))
                # Check the name first: reading the command line of a hung process can block.
                if not stat.name.startswith(_QEMU_NAMES):
                    continue
                # A killed process loses its command line at once, but one of its threads may stay
                # blocked in a write. The process counts as alive until all threads have exited, so
                # fall back to the UUID from the previous scan.
                if (uuid := _guest_uuid(pid)) == UNIDENTIFIED:
                    uuid = self._known.get((pid, stat.start_time)) or UNIDENTIFIED
                if uuid in uuids and (states := set(_thread_states(pid)) - _EXITED):
                    known[pid, stat.start_time] = uuid
                    found.append(GuestProcess(uuid, pid, stat.start_time, combined_state(states)))
        self._known = known
        return found

    def send(self, process: GuestProcess, signal_number: signal.Signals) -> None:
        """Signal the process, unless it has exited. Raises OSError."""
        with suppress(FileNotFoundError, ProcessLookupError):
            pidfd = syscalls.pidfd_open(process.pid)
            try:
                # The PID may have been reused since `find`. A pidfd stays bound to one process, so
                # a check after opening the pidfd leaves no race.
                if _read_stat(_PROC / str(process.pid)).start_time == process.start_time:
                    syscalls.pidfd_send_signal(pidfd, signal_number)
            finally:
                os.close(pidfd)


def guest_uuids() -> frozenset[str]:
    """Return the UUIDs of all guests on this host that are not exiting. Raises OSError."""
    uuids = set()
    for pid in _numeric_entries(_PROC):
        with suppress(FileNotFoundError, ProcessLookupError):
            if _read_stat(_PROC / str(pid)).name.startswith(_QEMU_NAMES):
                uuids.add(_guest_uuid(pid))
    return frozenset(uuids - {"", UNIDENTIFIED})


def combined_state(thread_states: Collection[bytes]) -> ProcessState:
    """Return the state of a process, given the state letters of its threads.

    SIGSTOP stops a thread in uninterruptible sleep (state D) only when its disk I/O ends. Such a
    thread counts as stopped once another thread has stopped, because the kernel then does not let
    it return to user space. Without this rule, a slow disk would make fencing appear to have
    failed, and the watchdog would reset the host.
    """
    live = set(thread_states) - _EXITED
    if live & _STOPPED:
        live.discard(_UNINTERRUPTIBLE)
    return ProcessState.STOPPED if live <= _STOPPED else ProcessState.RUNNING


def _thread_states(pid: int) -> list[bytes]:
    tasks = _PROC / str(pid) / "task"
    states = []
    for thread in _numeric_entries(tasks):
        with suppress(FileNotFoundError, ProcessLookupError):
            states.append(_read_stat(tasks / str(thread)).state)
    return states


def _numeric_entries(directory: Path) -> Iterator[int]:
    return (int(entry.name) for entry in directory.iterdir() if entry.name.isdigit())


def _read_stat(directory: Path) -> _Stat:
    # The second field is the program's name in parentheses and may contain any character.
    head, _, tail = (directory / "stat").read_bytes().rpartition(b")")
    fields = tail.split()
    if not fields:
        raise ProcessLookupError
    return _Stat(head.partition(b"(")[2], fields[0], int(fields[19]))


def _guest_uuid(pid: int) -> str:
    """Return the value of QEMU's option ``-uuid``; '' without that option, or `UNIDENTIFIED`."""
    arguments = (_PROC / str(pid) / "cmdline").read_bytes().split(b"\0")
    if not any(arguments):
        return UNIDENTIFIED
    try:
        return arguments[arguments.index(b"-uuid") + 1].decode("ascii", "replace")
    except (ValueError, IndexError):
        return ""
