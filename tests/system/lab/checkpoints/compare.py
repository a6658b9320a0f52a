"""Copies disks from lab hosts to this machine, and compares them with qemu-img."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Mapping
from pathlib import Path

from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.libvirt.backend import LibvirtBackend
from blixard.replication.disks import ReplicaDisks
from blixard.replication.replica import Replica
from tests.system.lab.moves.host import Host


def fetch_disks(host: Host, inside: str, directory: Path) -> Path:
    """Copy a disk or a directory of disks into `directory`, and rebase them onto its ``image``."""
    copy = directory / f"{len(list(directory.iterdir()))}-{Path(inside).name}"
    subprocess.run(["cp", "-r", "--sparse=always", host.path(inside), copy], check=True)
    for disk in copy.glob("*.qcow2") if copy.is_dir() else [copy]:
        header = read_header(disk)
        if header is not None and header.backing_path:
            base = ("-F", header.backing_format, "-b", str(directory / "image"))
            subprocess.run(["qemu-img", "rebase", "-u", "-f", "qcow2", *base, disk], check=True)
    return copy


def merge_replica(directory: Path) -> dict[str, Path]:
    """Merge a fetched replica as a failover would, and return its disks."""

    async def merge() -> dict[str, Path]:
        backend = LibvirtBackend(Accelerator.TCG)  # writing files needs no libvirtd
        copy = Replica(ReplicaDisks(directory, backend, lambda _: directory.parent / "image"))
        copy.load()
        await copy.merge()
        assert copy.index.whole is not None, "the replica is incomplete"
        return {key: directory / disk.file for key, disk in copy.index.whole.disks.items()}

    return asyncio.run(merge())


def require_equal(what: str, disks: Mapping[str, Path], stopped: Mapping[str, Path]) -> None:
    """Raise AssertionError with the first block that differs."""
    assert disks.keys() == stopped.keys(), f"{what} has {sorted(disks)}, not {sorted(stopped)}"
    for key, disk in disks.items():
        args = ["qemu-img", "compare", "-f", "qcow2", "-F", "qcow2", str(disk), str(stopped[key])]
        result = subprocess.run(args, capture_output=True, text=True, check=False)
        output = (result.stdout + result.stderr).strip()
        assert output == "Images are identical.", f"disk {key} of {what}: {output}"
