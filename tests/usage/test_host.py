"""Reading the host's counters from /proc and /sys."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.usage import UsageCounters
from blixard.usage.host import read_host_counters

FILES = {
    "proc/stat": "cpu  100 20 30 9000 500 4 6 70 80 0\ncpu0 1\ncpu1 1\nintr 5\n",
    "proc/meminfo": "MemTotal: 1000 kB\nMemFree: 100 kB\nMemAvailable: 400 kB\nHugePages_Free: 0\n",
    "proc/diskstats": (
        "8 0 sda 1 0 10 0 1 0 20 0\n8 1 sda1 1 0 10 0 1 0 20 0\n"
        "8 16 sdb 1 0 1 0 1 0 2 0\n253 0 dm-0 1 0 11 0 1 0 22 0\n"
    ),
    "proc/net/dev": (
        "Inter-|\n face |\n    lo: 999 0 0 0 0 0 0 0 999 0\n"
        "  eth0:300 0 0 0 0 0 0 0 400 0\n   br0: 290 0 0 0 0 0 0 0 390 0\n"
    ),
}


def make_host(root: Path, *, eth0_parent: str) -> None:
    for name, text in FILES.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    links = {
        "block": {"sda": "pci0", "sdb": "pci0", "dm-0": "virtual"},
        "class/net": {"lo": "virtual", "br0": "virtual", "eth0": eth0_parent},
    }
    for directory, parents in links.items():
        (root / "sys" / directory).mkdir(parents=True)
        for index, (name, parent) in enumerate(parents.items(), start=1):
            device = root / "sys/devices" / parent / name
            device.mkdir(parents=True)
            (device / "ifindex").write_text(f"{index}\n")
            (device / "iflink").write_text("77\n" if name == "eth0" else f"{index}\n")
            (root / "sys" / directory / name).symlink_to(device)
    (root / "sys/class/net/bonding_masters").write_text("")


def test_stacked_devices_and_idle_time_are_not_counted(tmp_path: Path) -> None:
    make_host(tmp_path, eth0_parent="pci0")
    assert replace(read_host_counters(tmp_path), read_at=0) == UsageCounters(
        cpus=2,
        cpu_seconds=160 / os.sysconf("SC_CLK_TCK"),
        memory_used_bytes=600 * 1024,
        memory_total_bytes=1000 * 1024,
        disk_read_bytes=11 * 512,
        disk_written_bytes=22 * 512,
        network_received_bytes=300,
        network_transmitted_bytes=400,
    )


def test_a_container_reports_its_veth_interface(tmp_path: Path) -> None:
    make_host(tmp_path, eth0_parent="virtual")
    assert read_host_counters(tmp_path).network_received_bytes == 300


def test_this_host_can_be_read() -> None:
    counters = read_host_counters()
    assert counters.cpus == os.cpu_count()
    assert 0 < counters.memory_used_bytes < counters.memory_total_bytes


@pytest.mark.parametrize(("arc_kib", "used_kib"), [(50, 600), (500, 200), (900, 0)])
def test_zfs_cache_above_its_minimum_is_available(
    tmp_path: Path, arc_kib: int, used_kib: int
) -> None:
    make_host(tmp_path, eth0_parent="pci0")
    stats = tmp_path / "proc/spl/kstat/zfs/arcstats"
    stats.parent.mkdir(parents=True)
    header = "9 1 0x01 147 39984 5 6\nname  type data\n"
    stats.write_text(f"{header}c_min  4  {100 << 10}\nsize  4  {arc_kib << 10}\nl2_size  4  7\n")
    assert read_host_counters(tmp_path).memory_used_bytes == used_kib << 10
