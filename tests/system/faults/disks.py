"""Full disks: a part of the data directory is on a small file system, filled to various levels."""

from __future__ import annotations

import os
from pathlib import Path

from blixard.model.errors import BlixardError, Code
from blixard.model.vm import VmSpec, VmState, WaitCondition
from tests.support.waiting import wait_until
from tests.system.faults.environment import MIB, Environment, daemon_environment, require

PAGE = 4096
IMAGE_BYTES = 64 * PAGE


def full_disk_import() -> str:
    """no space for an image, at each step of its upload and of its import"""
    with daemon_environment(mounts={"data/images": f"size={2 * MIB}"}) as env:
        store = env.daemon.data_dir / "images"
        source = env.root / "imports" / "disk.raw"
        source.write_bytes(os.urandom(IMAGE_BYTES))
        message, fitted = "", 0
        for pages in (0, 1, 2, 16, 32, 62, 63, 64, 65):
            with env.expect_unchanged(), filled(store, pages * PAGE):
                for call in (
                    lambda: env.client.upload_image(source, "disk", "1"),
                    lambda: list(env.client.share_image(str(source), "disk", "1")),
                ):
                    answer = _disk_full_error(env, call)
                    message = answer or message
                    if not answer:
                        fitted += 1
                        env.client.delete_image("disk", "1")
        require(
            bool(message) and fitted > 0,
            f"expected failures and successes: {message!r}, {fitted} fitted",
        )
        env.image()
    return message


def _disk_full_error(env: Environment, call: object) -> str:
    """Return the error for a full disk, or '' if the call succeeded."""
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
    message, created = "", 0
    with daemon_environment(mounts={"data/vms": "size=1m,mode=711"}) as env:
        env.image()
        root = env.daemon.data_dir / "vms"
        # The seed needs the most space, so these sizes cover writing it.
        for pages in (0, 1, 2, 4, 16, 64, 128):
            name = f"web{pages}"
            with env.expect_unchanged(), filled(root, pages * PAGE):
                env.client.create_vm(VmSpec(name=name, image="disk:1"))
                wait_until(lambda n=name: _is_settled(env, n), lambda n=name: str(env.client.vm(n)))
                status = env.client.vm(name).status
                if status.state is VmState.FAILED:
                    require("No space left" in status.message, status.message)
                    left = [path for path in root.iterdir() if path.name != _FILLER]
                    require(not left, f"partial files remain: {left}")
                    message = status.message
                else:
                    created += 1
                env.client.delete_vm(name)
                env.client.wait_vm(name, [WaitCondition.ABSENT])
        require(
            bool(message) and created > 0,
            f"expected failures and successes: {message!r}, {created} created",
        )
        env.vm()
    return f"the VM has failed: {message}"


def _is_settled(env: Environment, name: str) -> bool:
    return env.client.vm(name).status.state in {VmState.FAILED, VmState.STOPPED}


def full_disk_log() -> str:
    """no space for the Raft log: each write is refused or durable, and writes resume with space"""
    with daemon_environment(mounts={"data/raft": "size=2m,mode=700"}) as env:
        env.image()
        root = env.daemon.data_dir / "raft"
        before = env.inventory()
        pid = env.daemon.pid
        message = ""
        written: list[str] = []
        big = VmSpec(name="w", image="disk:1", user_data="x" * 15_000)
        with filled(root, 3 * PAGE):
            for number in range(200):
                name = f"web{number}"
                try:
                    env.client.create_vm(
                        VmSpec(name=name, image=big.image, user_data=big.user_data)
                    )
                except BlixardError as error:
                    require(error.code is Code.UNAVAILABLE, f"{error.code}: {error}")
                    require("no space left" in str(error), str(error))
                    message = f"{error.code.value}: {error}"
                    break
                written.append(name)
            require(bool(message), "the log was never full")
            require(env.client.health().healthy, "reads fail")
            require(len(env.client.list_vms()) == len(written), "the refused VM exists")
        # With free space, writes resume automatically. A restart finds exactly the acknowledged
        # writes.
        env.client.create_vm(VmSpec(name="after", image="disk:1"))
        written.append("after")
        require(env.daemon.pid == pid, "the daemon has restarted")
        require(env.daemon.stop() == 0, "the daemon exited with an error")
        env.daemon.start()
        found = [vm.spec.name for vm in env.client.list_vms()]
        require(sorted(found) == sorted(written), f"{found} after the restart, not {written}")
        require(env.inventory().images == before.images, "the image is gone")
    return message


_FILLER = "filler"


class filled:  # noqa: N801 - a context manager, so named like a function
    """Fills a file system, except for `free` bytes, while the block runs."""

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
