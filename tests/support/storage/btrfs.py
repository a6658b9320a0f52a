"""Creates small btrfs file systems."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory


def make_btrfs(image: Path) -> None:
    """Create a sparse file that holds an empty file system."""
    with image.open("wb") as file:
        file.truncate(4 << 30)
    subprocess.run(["mkfs.btrfs", "-q", image], check=True)


@contextmanager
def mounted_btrfs() -> Iterator[Path]:
    """Mount an empty file system where QEMU's user can reach it."""
    with TemporaryDirectory(dir="/var/tmp", prefix="blixard-btrfs-") as directory:
        Path(directory).chmod(0o755)
        image, mount_point = Path(directory, "image"), Path(directory, "mounted")
        mount_point.mkdir()
        make_btrfs(image)
        subprocess.run(["mount", "-o", "loop", image, mount_point], check=True)
        try:
            yield mount_point
        finally:
            subprocess.run(["umount", "--lazy", mount_point], check=True)
