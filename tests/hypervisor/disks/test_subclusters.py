"""Overlays with subclusters, which can hold a part of a cluster."""

from __future__ import annotations

import subprocess
from pathlib import Path
from random import Random

import pytest

from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.disks import changes, saved_memory
from blixard.hypervisor.disks.overlay import create_overlay, grow_overlay, read_header
from blixard.hypervisor.disks.stored_disk import open_disk
from blixard.model.volume import MIB
from tests.hypervisor.hosts import qemu_io

BASE = Random(1).randbytes(MIB)


async def overlay_on(base: Path, name: str, *, has_subclusters: bool = True) -> Path:
    path = base.with_name(name)
    overlay = Overlay(
        path=str(path),
        base_path=str(base),
        base_format=base.suffix[1:],
        size_bytes=MIB,
        has_subclusters=has_subclusters,
    )
    await create_overlay(overlay, MIB)
    header = read_header(path)
    assert header is not None and header.extended_l2 is has_subclusters
    return path


def content(disk: Path) -> bytes:
    raw = disk.with_suffix(".content")
    subprocess.run(("qemu-img", "convert", "-f", "qcow2", disk, raw), check=True)
    return raw.read_bytes()


@pytest.fixture
def base(tmp_path: Path) -> Path:
    path = tmp_path / "base.raw"
    path.write_bytes(BASE)
    path.chmod(0o644)
    return path


@pytest.mark.parametrize("has_subclusters", [False, True])
async def test_commit_keeps_the_rest_of_a_partly_written_cluster(
    base: Path, has_subclusters: bool
) -> None:
    disk = await overlay_on(base, "disk.qcow2", has_subclusters=has_subclusters)
    top = await overlay_on(disk, "top.qcow2")
    qemu_io(str(top), "write -P 7 8k 4k")
    await changes.commit(top, disk)
    assert content(disk) == BASE[:8192] + b"\7" * 4096 + BASE[12288:]


async def test_partly_zeroed_block_is_reported_as_data(base: Path) -> None:
    path = await overlay_on(base, "disk.qcow2")
    qemu_io(str(path), "write -z 68k 4k")
    async with open_disk(path) as disk:
        assert await disk.allocated_extents(0, MIB) == [(65536, 65536, False)]


@pytest.mark.parametrize("has_subclusters", [False, True])
async def test_growing_erases_saved_memory_and_keeps_the_data(
    base: Path, has_subclusters: bool
) -> None:
    path = await overlay_on(base, "disk.qcow2", has_subclusters=has_subclusters)
    await grow_overlay(path, 300 * MIB)
    qemu_io(str(path), "write -P 7 299M 4k", "write -b -P 9 192k 4k")
    assert saved_memory.erase_commands(path) == ["write -q -b -P 0 196608 65536"]
    await grow_overlay(path, 513 * MIB)
    assert "fail" not in qemu_io(str(path), "read -P 7 299M 4k", "read -P 0 512M 1M")
