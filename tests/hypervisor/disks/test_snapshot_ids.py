"""Snapshot names that are also snapshot IDs, with the real qemu-img."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from blixard.hypervisor.disks.snapshot_ids import release_id
from blixard.model.errors import BlixardError
from tests.hypervisor.hosts import qemu_io


def qemu_img(*arguments: object) -> str:
    command = ("qemu-img", *map(str, arguments))
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def ids(disk: Path) -> dict[str, str]:
    snapshots = json.loads(qemu_img("info", "--output=json", disk))["snapshots"]
    return {snapshot["name"]: snapshot["id"] for snapshot in snapshots}


@pytest.fixture
def disk(tmp_path: Path) -> Path:
    """A disk whose snapshots "first" and "1" contain the bytes 1 and 2."""
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", path, "1M")
    for byte, name in enumerate(("first", "1"), 1):
        qemu_io(str(path), f"write -P {byte} 0 512")
        qemu_img("snapshot", "-c", name, path)
    return path


def test_each_name_reverts_to_its_own_snapshot(disk: Path) -> None:
    assert ids(disk) == {"first": "1", "1": "2"}
    for byte, name in ((2, "1"), (1, "first"), (2, "1")):
        release_id(disk, name)
        qemu_img("snapshot", "-a", name, disk)
        qemu_io(str(disk), f"read -P {byte} 0 512")
    qemu_img("check", disk)


def test_ids_stay_unique_when_qemu_reuses_a_released_id(disk: Path) -> None:
    release_id(disk, "1")
    qemu_img("snapshot", "-d", "1", disk)
    for name in ("second", "1"):
        qemu_img("snapshot", "-c", name, disk)
    release_id(disk, "1")
    assert ids(disk) == {"first": "!", "second": '"', "1": "2"}
    qemu_img("snapshot", "-d", "first", disk)
    assert ids(disk).keys() == {"second", "1"}


def test_truncated_disk_is_reported(disk: Path) -> None:
    disk.write_bytes(disk.read_bytes()[:65536])
    with pytest.raises(BlixardError, match="is damaged"):
        release_id(disk, "1")
