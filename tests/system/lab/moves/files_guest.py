"""A Linux guest that holds this machine's programs and libraries in its memory.

At boot, the guest unpacks the files into a tmpfs, and then deletes half of them.
"""

from __future__ import annotations

import os
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

from tests.support.programs.daemon import ROOT

MIB = 2**20
KEPT_DIRECTORY = "/files/kept"
_DEMO_GUEST = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
_SOURCES = ("/usr/bin", "/usr/sbin", "/usr/libexec", "/usr/lib")
_ELF_MAGIC = b"\x7fELF"
_FILE_BYTES_MAX = 32 * MIB
"""Larger files are left out, so that no single program decides how well the memory compresses."""
_ARCHIVE_OFFSET_MIB = 64
"""Where the archive of the files begins on the disk, which is after the demo guest's partition."""

BOOT_SCRIPT = f"""#!/bin/sh
mkdir /files && mount -t tmpfs -o size=100% tmpfs /files
dd if=/dev/vda bs=1M skip={_ARCHIVE_OFFSET_MIB} iflag=direct 2>/dev/null | tar -x -C /files || exit
rm -r /files/freed
"""
"""The beginning of the guest's user-data."""


def write_image(path: Path, files_mib: int) -> None:
    """Write the guest's raw image, with about `files_mib` MiB of files."""
    subprocess.run([ROOT / "scripts/guest-image", _DEMO_GUEST], check=True, capture_output=True)
    subprocess.run(["qemu-img", "convert", "-O", "raw", _DEMO_GUEST, path], check=True)
    assert path.stat().st_size <= _ARCHIVE_OFFSET_MIB * MIB, "the demo guest has grown"
    sizes = {"kept": 0, "freed": 0}
    with path.open("r+b") as image:
        image.seek(_ARCHIVE_OFFSET_MIB * MIB)
        with tarfile.open(fileobj=image, mode="w", dereference=True) as archive:
            for number, file in enumerate(binaries()):
                size = file.stat().st_size
                if sum(sizes.values()) + size <= files_mib * MIB:
                    # Alternating leaves the freed memory scattered, as in a guest that has worked.
                    half = min(sizes, key=sizes.__getitem__)
                    archive.add(file, f"{half}/{number}")
                    sizes[half] += size
        image.truncate(-(-image.tell() // MIB) * MIB)
    found_mib = sum(sizes.values()) // MIB
    assert found_mib >= files_mib - 1, f"/usr has only {found_mib} MiB of programs and libraries"


def binaries() -> Iterator[Path]:
    """Yield each program and library once, in a fixed order."""
    inodes = set[int]()
    for source in _SOURCES:
        for directory, _, names in sorted(os.walk(source)):
            for file in (Path(directory, name) for name in sorted(names)):
                if file.is_symlink() or not file.is_file():
                    continue
                stat = file.stat()
                if stat.st_ino not in inodes and stat.st_size <= _FILE_BYTES_MAX and _is_elf(file):
                    inodes.add(stat.st_ino)
                    yield file


def _is_elf(file: Path) -> bool:
    with file.open("rb") as stream:
        return stream.read(len(_ELF_MAGIC)) == _ELF_MAGIC
