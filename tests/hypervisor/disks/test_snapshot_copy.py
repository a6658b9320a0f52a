"""The snapshots of a qcow2 file are copied intact while QEMU writes to the file."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from blixard.hypervisor.disks.bitmap_files import list_bitmaps
from blixard.hypervisor.disks.snapshot_copy import copy_snapshots

MIB = 1 << 20


def run(*arguments: str | Path) -> None:
    subprocess.run(arguments, check=True, capture_output=True)


# With the small clusters, the writes also allocate refcount blocks and move the refcount table.
@pytest.mark.parametrize("cluster_bytes", [512, 65536])
async def test_writes_between_the_slices_do_not_reach_the_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cluster_bytes: int
) -> None:
    monkeypatch.setattr("blixard.hypervisor.disks.copy.SLICE_BYTES", MIB // 2)
    source, copy, raw = tmp_path / "source", tmp_path / "copy", tmp_path / "raw"
    run("qemu-img", "create", "-f", "qcow2", "-o", f"cluster_size={cluster_bytes}", source, "16M")
    for name, write in (("first", "write -P 1 0 2M"), ("second", "write -P 2 1M 2M")):
        run("qemu-io", "-c", write, source)
        run("qemu-img", "snapshot", "-c", name, source)
    run("qemu-img", "bitmap", "--add", source, "checkpoint")

    async def write_meanwhile(done: int, _total: int) -> bool:
        run("qemu-io", "-c", "discard 0 2M", "-c", f"write -P 9 {2 * done} 2M", source)
        return True

    assert await copy_snapshots(source, copy, write_meanwhile)

    run("qemu-io", "-c", "read -P 0 0 16M", "-c", "write -P 7 0 8M", copy)
    run("qemu-img", "check", copy)
    assert list_bitmaps(copy) == {}
    for name, values in (("first", b"\1\1"), ("second", b"\1\2\2")):
        run("qemu-img", "convert", "-l", f"snapshot.name={name}", copy, raw)
        assert raw.read_bytes() == b"".join(bytes([v]) * MIB for v in values.ljust(16, b"\0"))
