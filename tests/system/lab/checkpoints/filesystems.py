"""File systems that can be filled and frozen: the hosts' own, and a store that they share."""

from __future__ import annotations

import ctypes
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.system.lab.moves.host import Host

STORE = "/srv/backups"
VMS, COPIES = "/var/lib/blixard/vms", "/var/lib/blixard/standby"
SCRATCH = "/var/lib/libvirt/qemu"

_MIB = {VMS: 3072, COPIES: 1024, SCRATCH: 256}
_STORE_BYTES = 2 << 30
_OPEN_TREE, _MOVE_MOUNT, _HERE, _CLONE, _OF_THE_DESCRIPTOR = 428, 429, -100, 1, 4
"""mount(8) binds nothing from another namespace; see open_tree(2) and move_mount(2)."""


@contextmanager
def shared_store() -> Iterator[Path]:
    """An empty ext4 on this machine."""
    with TemporaryDirectory(dir="/var/tmp", prefix="blixard-store-") as directory:
        image, place = Path(directory, "ext4"), Path(directory, "mounted")
        place.mkdir()
        with image.open("wb") as file:
            file.truncate(_STORE_BYTES)
        subprocess.run(["mkfs.ext4", "-q", "-m0", image], check=True)
        subprocess.run(["mount", "-o", "loop", image, place], check=True)
        try:
            yield place
        finally:
            subprocess.run(["umount", "--lazy", place], check=True)


def furnish(host: Host, store: Path) -> None:
    """Give a host without guests its file systems and the store, and tell its daemon of that."""
    furnished = SCRATCH in host.run("findmnt", SCRATCH, check=False)
    host.run("systemctl", "stop", "blixardd", *([] if furnished else ["libvirtd"]), seconds=180)
    for path, mib in _MIB.items():
        small = f"mount -t tmpfs -o size={mib}m,mode=$(stat -c %a,uid=%u,gid=%g {path}) room {path}"
        host.run("sh", "-c", f"test -d {path} || mkdir -m 711 {path}; mountpoint {path} || {small}")
    host.run("sh", "-c", f"mkdir -p {STORE}; umount {STORE}", check=False)
    tree = ctypes.CDLL(None, use_errno=True).syscall(_OPEN_TREE, _HERE, bytes(store), _CLONE)
    assert tree >= 0, os.strerror(ctypes.get_errno())
    try:
        words = (_MOVE_MOUNT, tree, b"", _HERE, STORE.encode(), _OF_THE_DESCRIPTOR)
        program = f"import ctypes; exit(ctypes.CDLL(None).syscall(*{words!r}))"
        into = ["nsenter", f"--target={host.init}", "--mount", "--root", "--wd"]
        subprocess.run([*into, "/usr/bin/python3", "-c", program], pass_fds=[tree], check=True)
    finally:
        os.close(tree)
    settings = host.path("/etc/blixard/blixard.toml")
    settings.write_text(settings.read_text().replace("#stores = {}", f'stores.nas = "{STORE}"'))
    host.run("systemctl", "start", "libvirtd", "blixardd", seconds=180)


@contextmanager
def frozen(store: Path) -> Iterator[None]:
    """Whoever writes to it waits."""
    subprocess.run(["fsfreeze", "--freeze", store], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", store], check=True)


@contextmanager
def filled(directory: Path, *, but_mib: int = 0) -> Iterator[None]:
    """Its file system is full. Blocks while that is frozen."""
    fd = os.open(directory, os.O_TMPFILE | os.O_WRONLY)
    try:
        room = os.fstatvfs(fd)
        size, step = 0, 0 if but_mib else 1 << 30
        if but_mib:
            os.posix_fallocate(fd, 0, room.f_bavail * room.f_frsize - (but_mib << 20))
        while step >= 4096:
            try:
                os.posix_fallocate(fd, size, step)
                size += step
            except OSError:
                step //= 2
        yield
    finally:
        os.close(fd)
