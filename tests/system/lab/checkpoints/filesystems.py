"""File systems that can be filled and frozen: directories of the hosts, and a shared store."""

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
VMS, REPLICAS = "/var/lib/blixard/vms", "/var/lib/blixard/standby"
SCRATCH = "/var/lib/libvirt/qemu"

_MIB = {VMS: 3072, REPLICAS: 1024, SCRATCH: 256}
_STORE_BYTES = 2 << 30
_OPEN_TREE, _MOVE_MOUNT, _AT_FDCWD, _CLONE, _EMPTY_PATH = 428, 429, -100, 1, 4
"""mount(8) cannot bind from another namespace. See open_tree(2) and move_mount(2)."""


@contextmanager
def shared_store() -> Iterator[Path]:
    """Mount an empty ext4 file system on this machine."""
    with TemporaryDirectory(dir="/var/tmp", prefix="blixard-store-") as directory:
        image, mount_point = Path(directory, "ext4"), Path(directory, "mounted")
        mount_point.mkdir()
        with image.open("wb") as file:
            file.truncate(_STORE_BYTES)
        subprocess.run(["mkfs.ext4", "-q", "-m0", image], check=True)
        subprocess.run(["mount", "-o", "loop", image, mount_point], check=True)
        try:
            yield mount_point
        finally:
            subprocess.run(["umount", "--lazy", mount_point], check=True)


def prepare_host(host: Host, store: Path) -> None:
    """Mount the small file systems and the store on an idle host, and configure the store."""
    is_prepared = SCRATCH in host.run("findmnt", SCRATCH, check=False)
    host.run("systemctl", "stop", "blixardd", *([] if is_prepared else ["libvirtd"]), seconds=180)
    for path, mib in _MIB.items():
        small = f"mount -t tmpfs -o size={mib}m,mode=$(stat -c %a,uid=%u,gid=%g {path}) room {path}"
        host.run("sh", "-c", f"test -d {path} || mkdir -m 711 {path}; mountpoint {path} || {small}")
    host.run("sh", "-c", f"mkdir -p {STORE}; umount {STORE}", check=False)
    tree = ctypes.CDLL(None, use_errno=True).syscall(_OPEN_TREE, _AT_FDCWD, bytes(store), _CLONE)
    assert tree >= 0, os.strerror(ctypes.get_errno())
    try:
        args = (_MOVE_MOUNT, tree, b"", _AT_FDCWD, STORE.encode(), _EMPTY_PATH)
        program = f"import ctypes; exit(ctypes.CDLL(None).syscall(*{args!r}))"
        into = ["nsenter", f"--target={host.init}", "--mount", "--root", "--wd"]
        subprocess.run([*into, "/usr/bin/python3", "-c", program], pass_fds=[tree], check=True)
    finally:
        os.close(tree)
    settings = host.path("/etc/blixard/blixard.toml")
    settings.write_text(settings.read_text().replace("#stores = {}", f'stores.nas = "{STORE}"'))
    host.run("systemctl", "start", "libvirtd", "blixardd", seconds=180)


@contextmanager
def frozen(store: Path) -> Iterator[None]:
    """Freeze the store's file system, so that writes to it block."""
    subprocess.run(["fsfreeze", "--freeze", store], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", store], check=True)


@contextmanager
def filled(directory: Path, *, but_mib: int = 0) -> Iterator[None]:
    """Fill a directory's file system. Blocks while that file system is frozen."""
    fd = os.open(directory, os.O_TMPFILE | os.O_WRONLY)
    try:
        usage = os.fstatvfs(fd)
        size, step = 0, 0 if but_mib else 1 << 30
        if but_mib:
            os.posix_fallocate(fd, 0, usage.f_bavail * usage.f_frsize - (but_mib << 20))
        while step >= 4096:
            try:
                os.posix_fallocate(fd, size, step)
                size += step
            except OSError:
                step //= 2
        yield
    finally:
        os.close(fd)
