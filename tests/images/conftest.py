"""Stores, images and mounts that the image tests share."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from blixard.images.store import ImageStore

QemuImg = Callable[..., None]


@pytest.fixture
async def store(tmp_path: Path) -> ImageStore:
    store = ImageStore(tmp_path / "store")
    await store.open()
    return store


@pytest.fixture
def qemu_img() -> QemuImg:
    def run(*arguments: str | Path) -> None:
        subprocess.run(["qemu-img", *map(str, arguments)], check=True, capture_output=True)

    return run


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of 4 MiB."""
    mount_point = tmp_path / "small"
    mount_point.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", str(mount_point)],
        capture_output=True,
        text=True,
        check=False,
    )
    if mounted.returncode:
        pytest.skip(f"cannot mount a tmpfs here: {mounted.stderr.strip()}")
    yield mount_point
    # Unmount lazily, because a failed test may still have a file open.
    subprocess.run(["umount", "--lazy", str(mount_point)], check=True)


@pytest.fixture
def files_below() -> Callable[[Path], list[str]]:
    """Every file below a directory, as sorted relative paths."""

    def find(root: Path) -> list[str]:
        return sorted(
            os.path.relpath(Path(directory, name), root)
            for directory, _, names in os.walk(root)
            for name in names
        )

    return find
