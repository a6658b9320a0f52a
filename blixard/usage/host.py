"""Reads the usage counters of the host. Sources: proc(5) and the kernel's iostats.rst."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

from blixard.hypervisor.contract.usage import UsageCounters
from blixard.hypervisor.host.claimed_memory import read_arc_statistics
from blixard.hypervisor.networks.traffic import Traffic, read_traffic

_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
_SECTOR_BYTES = 512  # the unit of /proc/diskstats, whatever the disk's sector size


def read_host_counters(root: Path = Path("/")) -> UsageCounters:
    """Return the host's counters, without the storage fields. Reads only /proc and /sys."""
    cpus, cpu_seconds = _read_cpu(root)
    memory_used, memory_total = _read_memory(root)
    read_bytes, written_bytes = _read_disks(root)
    interfaces = _read_uplinks(root)
    return UsageCounters(
        read_at=time.clock_gettime(time.CLOCK_BOOTTIME),
        cpus=cpus,
        cpu_seconds=cpu_seconds,
        memory_used_bytes=memory_used,
        memory_total_bytes=memory_total,
        disk_read_bytes=read_bytes,
        disk_written_bytes=written_bytes,
        network_received_bytes=sum(interface.received for interface in interfaces),
        network_transmitted_bytes=sum(interface.transmitted for interface in interfaces),
    )


def _read_cpu(root: Path) -> tuple[int, float]:
    """Return the number of online CPUs, and their busy time in seconds."""
    lines = (root / "proc/stat").read_text().splitlines()
    total, *each_cpu = (line for line in lines if line.startswith("cpu"))
    # The `guest` column is left out, because the kernel already includes it in `user`.
    user, nice, system, _idle, _io_wait, irq, soft_irq = map(int, total.split()[1:8])
    return len(each_cpu), (user + nice + system + irq + soft_irq) / _TICKS_PER_SECOND


def _read_memory(root: Path) -> tuple[int, int]:
    """Return the bytes of memory that are not available, and the total."""
    rows = (line.split() for line in (root / "proc/meminfo").read_text().splitlines())
    kib = {row[0]: int(row[1]) for row in rows}
    used_bytes = (kib["MemTotal:"] - kib["MemAvailable:"]) * 1024 - _reclaimable_arc_bytes(root)
    return max(used_bytes, 0), kib["MemTotal:"] * 1024


def _reclaimable_arc_bytes(root: Path) -> int:
    """Return how much of its cache ZFS releases on demand. MemAvailable does not include that."""
    values = read_arc_statistics(root)
    return max(values.get("size", 0) - values.get("c_min", 0), 0)


def _read_disks(root: Path) -> tuple[int, int]:
    """Return the bytes that were read from and written to the physical disks."""
    disks = _physical_devices(root / "sys/block")
    rows = (line.split() for line in (root / "proc/diskstats").read_text().splitlines())
    sectors = [(int(row[5]), int(row[9])) for row in rows if row[2] in disks]
    return (
        sum(read for read, _ in sectors) * _SECTOR_BYTES,
        sum(written for _, written in sectors) * _SECTOR_BYTES,
    )


def _read_uplinks(root: Path) -> list[Traffic]:
    """Return the traffic of the physical interfaces, or of a container's veth interfaces."""
    directory, traffic = root / "sys/class/net", read_traffic(root / "proc")
    names = _physical_devices(directory)
    if not names:
        names = {name for name in traffic if _has_peer(directory / name)}
    return [traffic[name] for name in names if name in traffic]


def _physical_devices(directory: Path) -> set[str]:
    """Return the names of the devices in a sysfs directory that are backed by hardware.

    Virtual devices, such as RAID arrays, logical volumes, bonds and bridges, pass their traffic on
    to physical devices. Counting both would count the same bytes twice.
    """
    names = set()
    with suppress(FileNotFoundError), os.scandir(directory) as entries:
        for entry in entries:
            with suppress(OSError):  # not a link, or just removed
                if "/devices/virtual/" not in os.readlink(entry.path):  # noqa: PTH115
                    names.add(entry.name)
    return names


def _has_peer(interface: Path) -> bool:
    try:
        own, peer = (int((interface / name).read_text()) for name in ("ifindex", "iflink"))
    except OSError:
        return False
    return peer not in {0, own}
