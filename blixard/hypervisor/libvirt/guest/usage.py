"""Reads guests' resource usage from the kernel's accounting of their QEMU processes.

libvirt's statistics are not used, because libvirt queries QEMU for them and waits if QEMU hangs.
See docs/design/monitoring.md#usage. Source for the files: proc(5).
"""

from __future__ import annotations

import ctypes
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from blixard.hypervisor.contract.backend import Observation
from blixard.hypervisor.contract.usage import UsageCounters
from blixard.hypervisor.networks.traffic import Traffic, read_traffic
from blixard.model.volume import MIB

_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
# Positions in /proc/PID/stat, counted from the field after the program's name.
_USER_TICKS, _SYSTEM_TICKS, _START_TICKS, _RESIDENT_PAGES = 11, 12, 19, 21
_PR_GET_DUMPABLE, _PR_SET_DUMPABLE = 3, 4

_libc = ctypes.CDLL(None)


class _Process(NamedTuple):
    """A guest's QEMU process.

    `start_ticks` distinguishes the process from a later process with the same pid.
    """

    pid: int
    start_ticks: int
    vcpus: int
    memory_mib: int
    tap_devices: tuple[str, ...]
    vcpu_threads: tuple[str, ...]


class GuestProcesses:
    """The QEMU processes of the managed domains, as they were last observed."""

    def __init__(self) -> None:
        self._processes: dict[str, _Process] = {}

    def update(self, observation: Observation, tap_devices: tuple[str, ...]) -> None:
        """Record the process of a domain that was just observed.

        The entry of an inactive domain is not removed: observations can finish out of order, so the
        domain may already be running again. A stale entry is harmless, since `read_usage_counters`
        skips a process that has exited.
        """
        if observation.pid is None:
            return
        with suppress(OSError):  # the process has just exited
            self._processes[observation.uuid] = _Process(
                pid=observation.pid,
                start_ticks=int(_read_stat(observation.pid)[_START_TICKS]),
                vcpus=observation.vcpus or 0,
                memory_mib=observation.memory_mib or 0,
                tap_devices=tap_devices,
                vcpu_threads=_find_vcpu_threads(observation.pid),
            )

    def forget(self, uuid: str) -> None:
        """Drop the entry of a removed domain."""
        self._processes.pop(uuid, None)

    def read_usage_counters(self) -> dict[str, UsageCounters]:
        """Implement `blixard.hypervisor.contract.usage.UsageBackend`."""
        counters = {}
        traffic = read_traffic()
        for uuid, process in self._processes.copy().items():
            with suppress(OSError):  # the process has exited
                counters[uuid] = _read_counters(process, traffic)
        return counters


def _read_counters(process: _Process, traffic: dict[str, Traffic]) -> UsageCounters:
    stat = _read_stat(process.pid)
    if int(stat[_START_TICKS]) != process.start_ticks:
        raise ProcessLookupError(process.pid)
    read_bytes, written_bytes = _read_disk_bytes(process.pid)
    taps = [traffic[device] for device in process.tap_devices if device in traffic]
    return UsageCounters(
        started_at=process.start_ticks / _TICKS_PER_SECOND,
        read_at=time.clock_gettime(time.CLOCK_BOOTTIME),
        cpus=process.vcpus,
        cpu_seconds=(int(stat[_USER_TICKS]) + int(stat[_SYSTEM_TICKS])) / _TICKS_PER_SECOND,
        cpu_wait_seconds=_read_wait_seconds(process),
        memory_used_bytes=int(stat[_RESIDENT_PAGES]) * _PAGE_BYTES,
        memory_total_bytes=process.memory_mib * MIB,
        disk_read_bytes=read_bytes,
        disk_written_bytes=written_bytes,
        # The guest receives what the host transmits to the tap device.
        network_received_bytes=sum(tap.transmitted for tap in taps),
        network_transmitted_bytes=sum(tap.received for tap in taps),
    )


def _find_vcpu_threads(pid: int) -> tuple[str, ...]:
    """Return the IDs of the threads that QEMU names like ``CPU 0/KVM``."""
    threads = []
    for thread in os.listdir(f"/proc/{pid}/task"):  # noqa: PTH208 - pathlib would double the cost
        with suppress(OSError):  # QEMU's I/O threads come and go
            if _read_file(f"/proc/{pid}/task/{thread}/comm").startswith((b"CPU ", b"ALL CPUs")):
                threads.append(thread)
    return tuple(threads)


def _read_wait_seconds(process: _Process) -> float:
    """Return the vCPUs' time on a run queue, which includes the time that a CPU limit withholds."""
    nanoseconds = 0
    for thread in process.vcpu_threads:
        with suppress(OSError):  # a kernel without scheduler statistics
            schedstat = _read_file(f"/proc/{process.pid}/task/{thread}/schedstat")
            nanoseconds += int(schedstat.split()[1])
    return nanoseconds / 1e9


def _read_file(path: str) -> bytes:
    with open(path, "rb", buffering=0) as file:  # noqa: PTH123 - pathlib would double the cost
        return file.read(4096)


def _read_stat(pid: int) -> list[bytes]:
    # The program's name is in parentheses and may contain any character.
    return _read_file(f"/proc/{pid}/stat").rpartition(b")")[2].split()


def _read_disk_bytes(pid: int) -> tuple[int, int]:
    """Return the bytes that a process has read from and written to storage; zeros if unknown."""
    path = f"/proc/{pid}/io"
    try:
        try:
            text = _read_file(path)
        except PermissionError:
            with _file_access_as(os.stat(path)):  # noqa: PTH116
                text = _read_file(path)
    except (PermissionError, FileNotFoundError):  # not root, or a kernel without I/O accounting
        return 0, 0
    words = text.split()
    values = dict(zip(words[::2], words[1::2], strict=True))
    return int(values[b"read_bytes:"]), int(values[b"write_bytes:"])


@contextmanager
def _file_access_as(owner: os.stat_result) -> Iterator[None]:
    """Let the calling thread, and no other, access files as the user and group of `owner`.

    Linux shows /proc/PID/io to the user of the process, and to holders of CAP_SYS_PTRACE. That
    capability would open the memory of every process to the daemon, so the daemon's systemd unit
    does not grant the capability. The thread therefore reads the file as the process's user.
    """
    was_dumpable = _libc.prctl(_PR_GET_DUMPABLE, 0, 0, 0, 0) == 1
    group = _libc.setfsgid(owner.st_gid)
    user = _libc.setfsuid(owner.st_uid)
    try:
        yield
    finally:
        _libc.setfsuid(user)
        _libc.setfsgid(group)
        if was_dumpable:  # the change of identity has turned off core dumps
            _libc.prctl(_PR_SET_DUMPABLE, 1, 0, 0, 0)
