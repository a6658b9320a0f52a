"""Full disks: small file systems under one part of the data directory, filled to each level."""

from __future__ import annotations

import os
from pathlib import Path

from blixard.model.errors import BlixardError, Code
from blixard.model.vm import VmSpec, VmState, WaitCondition
from tests.system.faults.environment import MIB, Place, place, require, until

PAGE = 4096
IMAGE_BYTES = 64 * PAGE


def full_disk_import() -> str:
    """no space for an image, at each step of its upload and of its import"""
    with place(mounts={"data/images": f"size={2 * MIB}"}) as here:
        store = here.daemon.data_dir / "images"
        source = here.root / "imports" / "disk.raw"
        source.write_bytes(os.urandom(IMAGE_BYTES))
        said, fitted = "", 0
        for pages in (0, 1, 2, 16, 32, 62, 63, 64, 65):
            with here.unharmed(), filled(store, pages * PAGE):
                for call in (
                    lambda: here.client.upload_image(source, "disk", "1"),
                    lambda: list(here.client.share_image(str(source), "disk", "1")),
                ):
                    answer = _full(here, call)
                    said = answer or said
                    if not answer:
                        fitted += 1
                        here.client.delete_image("disk", "1")
        require(bool(said) and fitted > 0, f"the sweep missed an end: {said!r}, {fitted} fitted")
        here.image()
    return said


def _full(here: Place, call: object) -> str:
    """The refusal for want of space, or '' where there was space."""
    assert callable(call)
    try:
        call()
    except BlixardError as error:
        require(error.code is Code.RESOURCE_EXHAUSTED, f"{error.code}: {error}")
        require("full" in str(error) and "bytes" in str(error), str(error))
        return f"{error.code.value}: {error}"
    return ""


def full_disk_create() -> str:
    """no space for a VM's files, at each step of its creation"""
    said, made = "", 0
    with place(mounts={"data/vms": "size=1m,mode=711"}) as here:
        here.image()
        root = here.daemon.data_dir / "vms"
        # The seed takes the most; one page at a time through all of it.
        for pages in (0, 1, 2, 4, 16, 64, 128):
            name = f"web{pages}"
            with here.unharmed(), filled(root, pages * PAGE):
                here.client.create_vm(VmSpec(name=name, image="disk:1"))
                until(lambda n=name: _settled(here, n), lambda n=name: str(here.client.vm(n)))
                status = here.client.vm(name).status
                if status.state is VmState.FAILED:
                    require("No space left" in status.message, status.message)
                    left = [path for path in root.iterdir() if path.name != _FILLER]
                    require(not left, f"half-made files: {left}")
                    said = status.message
                else:
                    made += 1
                here.client.delete_vm(name)
                here.client.wait_vm(name, [WaitCondition.ABSENT])
        require(bool(said) and made > 0, f"the sweep missed an end: {said!r}, {made} made")
        here.vm()
    return f"the VM is failed and says: {said}"


def _settled(here: Place, name: str) -> bool:
    return here.client.vm(name).status.state in {VmState.FAILED, VmState.STOPPED}


def full_disk_log() -> str:
    """no space for the log: a write is refused or durable, and space makes it go on"""
    with place(mounts={"data/raft": "size=2m,mode=700"}) as here:
        here.image()
        root = here.daemon.data_dir / "raft"
        before = here.standing()
        pid = here.daemon.pid
        said = ""
        written: list[str] = []
        big = VmSpec(name="w", image="disk:1", user_data="x" * 15_000)
        with filled(root, 3 * PAGE):
            for number in range(200):
                name = f"web{number}"
                try:
                    here.client.create_vm(
                        VmSpec(name=name, image=big.image, user_data=big.user_data)
                    )
                except BlixardError as error:
                    require(error.code is Code.UNAVAILABLE, f"{error.code}: {error}")
                    require("no space left" in str(error), str(error))
                    said = f"{error.code.value}: {error}"
                    break
                written.append(name)
            require(bool(said), "the log was never full")
            require(here.client.health().healthy, "reads do not go on")
            require(len(here.client.list_vms()) == len(written), "the refused VM is there")
        # Space again: it goes on by itself, and a restart finds exactly what was acknowledged.
        here.client.create_vm(VmSpec(name="after", image="disk:1"))
        written.append("after")
        require(here.daemon.pid == pid, "the daemon is another process")
        require(here.daemon.stop() == 0, "the daemon did not end well")
        here.daemon.start()
        found = [vm.spec.name for vm in here.client.list_vms()]
        require(sorted(found) == sorted(written), f"{found} after the restart, not {written}")
        require(here.standing().images == before.images, "the image is gone")
    return said


_FILLER = "filler"


class filled:  # noqa: N801 - reads as a word in a with statement
    """A file system with `free` bytes left while the block runs."""

    def __init__(self, root: Path, free: int) -> None:
        self._path = root / _FILLER
        self._root = root
        self._free = free

    def __enter__(self) -> None:
        stat = os.statvfs(self._root)
        size = stat.f_bavail * stat.f_frsize - self._free
        with self._path.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, size)

    def __exit__(self, *_exc: object) -> None:
        self._path.unlink()


FAULTS = (full_disk_import, full_disk_create, full_disk_log)
