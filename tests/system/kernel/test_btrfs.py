"""Writes from changing buffers to btrfs, in a guest that runs the kernel of Debian 12."""

from __future__ import annotations

import platform
import re
import subprocess
from pathlib import Path

import pytest

pytest.importorskip("libvirt")

from blixard.hypervisor.contract.backend import Disk
from blixard.hypervisor.libvirt.domain.disk_tuning import tune_disk
from blixard.hypervisor.libvirt.xml.disks import disk_element
from tests.support.storage.btrfs import make_btrfs, mounted_btrfs

pytestmark = [
    pytest.mark.long,
    pytest.mark.slow,
    pytest.mark.timeout(900),
    pytest.mark.skipif(
        platform.freedesktop_os_release().get("VERSION_CODENAME") != "bookworm",
        reason="the guest needs the kernel package of Debian 12",
    ),
]


def options_on_btrfs() -> str:
    """Return the cache mode and the AIO mode that Blixard chooses for a disk on btrfs."""
    with mounted_btrfs() as directory:
        disk = disk_element(Disk(name="data", path=str(directory / "data.qcow2")), "vdc", "none")
        tune_disk(disk, directory)
    (driver,) = disk.iterfind("driver")
    return f"{driver.get('cache')} {driver.get('io', 'threads')}"


def test_every_block_stays_readable_unlike_with_direct_io(tmp_path: Path) -> None:
    cases = f"blixard {options_on_btrfs()}\ncontrol none native\n"
    subprocess.run(
        [Path(__file__).with_name("build-guest"), tmp_path], input=cases, text=True, check=True
    )
    make_btrfs(tmp_path / "disk")
    command = [
        *("qemu-system-x86_64", "-nodefaults", "-no-reboot", "-display", "none", "-m", "256"),
        *("-kernel", "vmlinuz", "-initrd", "initrd", "-serial", "stdio"),
        *("-append", "console=ttyS0 loglevel=1 panic=-1 no_timer_check cryptomgr.notests"),
        *("-drive", "file=disk,format=raw,if=virtio,cache=unsafe"),
    ]
    console = subprocess.check_output(command, cwd=tmp_path, stdin=subprocess.DEVNULL, text=True)
    print(cases, console)
    unreadable = dict(re.findall(r"(\w+): (\d+) of 40 blocks are unreadable on 6\.1\.", console))
    assert int(unreadable["control"]) > 0, "the writes do not provoke the fault"
    assert int(unreadable["blixard"]) == 0
