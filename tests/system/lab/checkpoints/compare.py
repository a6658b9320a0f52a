"""Disks of hosts, brought to this machine and compared block by block by qemu-img."""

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


def fetched(host: Host, inside: str, directory: Path) -> Path:
    """A disk, or a directory with some, on the image ``image`` in `directory`."""
    place = directory / f"{len(list(directory.iterdir()))}-{Path(inside).name}"
    subprocess.run(["cp", "-r", "--sparse=always", host.path(inside), place], check=True)
    for disk in place.glob("*.qcow2") if place.is_dir() else [place]:
        header = read_header(disk)
        if header is not None and header.backing_path:
            base = ("-F", header.backing_format, "-b", str(directory / "image"))
            subprocess.run(["qemu-img", "rebase", "-u", "-f", "qcow2", *base, disk], check=True)
    return place


def merged(directory: Path) -> dict[str, Path]:
    """The disks of a standby copy that was `fetched`, as a recovery would have them."""

    async def merge() -> dict[str, Path]:
        backend = LibvirtBackend(Accelerator.TCG)  # to write files it needs no libvirtd
        copy = Replica(ReplicaDisks(directory, backend, lambda _: directory.parent / "image"))
        copy.load()
        await copy.merge()
        assert copy.index.whole is not None, "the holder has no whole copy"
        return {key: directory / disk.file for key, disk in copy.index.whole.disks.items()}

    return asyncio.run(merge())


def require_equal(what: str, disks: Mapping[str, Path], stopped: Mapping[str, Path]) -> None:
    """:raises AssertionError: with the first block that differs."""
    assert disks.keys() == stopped.keys(), f"{what} has {sorted(disks)}, not {sorted(stopped)}"
    for key, disk in disks.items():
        words = ["qemu-img", "compare", "-f", "qcow2", "-F", "qcow2", str(disk), str(stopped[key])]
        done = subprocess.run(words, capture_output=True, text=True, check=False)
        said = (done.stdout + done.stderr).strip()
        assert said == "Images are identical.", f"disk {key} of {what}: {said}"
