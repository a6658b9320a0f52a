"""Builds a Debian disk of about 1 GB that boots with systemd to a login prompt on its console."""

from __future__ import annotations

import os
import shutil
import struct
from pathlib import Path

from bench.images.debian_images import install_debian, mount_proc, run_logged
from bench.report import Progress

DATA_BYTES = 10**9
MIB = 1 << 20
SECTOR = 512
BOOT_MIB, ROOT_MIB = 96, 1900

_BOOT_PACKAGES = ["udev", "syslinux", "syslinux-common", "mtools"]
# no_timer_check: without KVM on a busy host, the kernel's timer check fails and the kernel panics.
_BOOT_CONFIG = """DEFAULT linux
LABEL linux
  LINUX /vmlinuz
  INITRD /initrd
  APPEND root=/dev/vda2 rw console=ttyS0 quiet no_timer_check
"""
# By default, systemd starts no login prompt unless udev reports the serial port within 90 s.
# An emulated guest on a busy host can take longer, so the image disables this timeout.
_SERIAL_PORT_DROP_IN = "etc/systemd/system/dev-ttyS0.device.d/timeout.conf"
_NO_TIMEOUT = "[Unit]\nJobRunningTimeoutSec=infinity\n"
_INSTALL_BOOT_LOADER = f"""
mformat -i /disk@@1M -T {BOOT_MIB * MIB // SECTOR} -h 255 -s 63 -H {MIB // SECTOR} ::
mcopy -i /disk@@1M /boot/vmlinuz-* ::/vmlinuz
mcopy -i /disk@@1M /boot/initrd.img-* ::/initrd
mcopy -i /disk@@1M /boot/syslinux.cfg ::/
syslinux --offset {MIB} --install /disk
"""


def build_image(directory: Path, progress: Progress) -> Path:
    """Return a qcow2 image in `directory`, which is built unless it exists.

    The system has the packages of a cloud image. A file of random bytes brings it to `DATA_BYTES`.

    :raises CannotMeasure: if a program is missing or fails.
    """
    image, disk = directory / "debian.qcow2", directory / "disk.raw"
    if image.exists():
        return image
    root = install_debian(directory, progress, extra_packages=_BOOT_PACKAGES)
    (root / _SERIAL_PORT_DROP_IN).parent.mkdir(parents=True)
    (root / _SERIAL_PORT_DROP_IN).write_text(_NO_TIMEOUT)
    _make_boot_partition(directory, root).rename(disk)
    files = (path for path in root.rglob("*") if not path.is_symlink() and path.is_file())
    used_bytes = sum(path.stat().st_blocks * SECTOR for path in (disk, *files))
    with (root / "srv" / "padding").open("wb") as padding:
        for _ in range((DATA_BYTES - used_bytes) // MIB):
            padding.write(os.urandom(MIB))
    options = f"offset={(1 + BOOT_MIB) * MIB},lazy_itable_init=0,nodiscard"
    run_logged(directory, "mkfs.ext4", "-qF", "-E", options, "-d", root, disk, f"{ROOT_MIB}M")
    partial = image.with_suffix(".partial")
    run_logged(directory, "qemu-img", "convert", "-f", "raw", "-O", "qcow2", disk, partial)
    shutil.rmtree(root)
    disk.unlink()
    return partial.rename(image)


def _make_boot_partition(directory: Path, root: Path) -> Path:
    """Create the disk inside `root`, with a partition table and a bootable FAT partition."""
    disk = root / "disk"
    partitions = ((0x80, 0x0E, 1, BOOT_MIB), (0x00, 0x83, 1 + BOOT_MIB, ROOT_MIB))
    no_chs = b"\xfe\xff\xff"
    table = b"".join(
        struct.pack(
            "<B3sB3sII", status, no_chs, kind, no_chs, start * MIB // SECTOR, size * MIB // SECTOR
        )
        for status, kind, start, size in partitions
    )
    code = (root / "usr/lib/syslinux/mbr/mbr.bin").read_bytes()
    disk.write_bytes(code.ljust(446, b"\0") + table.ljust(64, b"\0") + b"\x55\xaa")
    os.truncate(disk, (1 + BOOT_MIB + ROOT_MIB) * MIB)
    (root / "boot/syslinux.cfg").write_text(_BOOT_CONFIG)
    with mount_proc(root):  # syslinux passes the disk to mtools through /proc
        run_logged(directory, "chroot", root, "sh", "-ec", _INSTALL_BOOT_LOADER)
    return disk
