"""The examination of a pool's directory, its mount and its file locks."""

from __future__ import annotations

import errno
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Barrier

import pytest

from blixard.hypervisor.host import locks, pools
from blixard.hypervisor.host.mounts import parse_mount, read_mount
from blixard.model.pool import PoolMount, PoolSpec
from tests.support.storage.fuse_mount import fuse_mount, needs_fuse
from tests.support.storage.pools import NFS4
from tests.support.waiting import wait_until

MOUNTINFO = """\
4 1 0:30 / /mnt/nas rw shared:1 - autofs systemd-1 rw,fd=5
41 4 0:31 / /mnt/nas rw shared:2 - nfs4 nas:/a\\040b rw,vers=4.2,hard,local_lock=none,addr=192.0.2.1
42 1 0:32 / /mnt/ceph rw - ceph 192.0.2.2:/ rw,name=vm,secret=<hidden>,recover_session=clean
"""


@pytest.fixture(autouse=True)
def any_file_system(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.hypervisor.host.pools.supports_direct_io", lambda path: True)


def attach(path: Path, node: str = "n1") -> Path:
    spec = PoolSpec(name="nas", path=str(path), shared=True, plain_directory=True)
    pools.attach(spec, path / "root", node, "token", may_create=True, images="/images")
    return path / "root"


def test_mount_options_omit_addresses_and_credentials() -> None:
    assert parse_mount(MOUNTINFO, "41") == NFS4
    assert parse_mount(MOUNTINFO, "42").options == ("rw", "recover_session=clean")


def test_the_mount_is_found_through_a_symbolic_link(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("/proc/self")
    assert read_mount(tmp_path / "link").file_system == "proc"


def test_nodes_can_attach_to_a_new_pool_at_the_same_time(tmp_path: Path) -> None:
    nodes = ("n1", "n2", "n3", "n4")
    barrier = Barrier(len(nodes))

    def attach_together(path: Path, node: str) -> Path:
        barrier.wait()
        return attach(path, node)

    with ThreadPoolExecutor(len(nodes)) as threads:
        for attempt in range(10):
            (path := tmp_path / str(attempt)).mkdir()
            (root,) = set(threads.map(attach_together, [path] * len(nodes), nodes))
            assert [note.name for note in root.glob("*.note*")] == ["images.note"]


@needs_fuse
def test_the_probe_notices_storage_that_serves_only_metadata(tmp_path: Path) -> None:
    with fuse_mount(tmp_path) as mount:
        pools.measure(attach(mount.backing), "n1", "token", shared=True)
        assert pools.measure(mount.path / "root", "n1", "token", shared=True)
        mount.fail_reads("token", -1)
        with pytest.raises(OSError, match=os.strerror(errno.EIO)) as raised:
            pools.measure(mount.path / "root", "n1", "token", shared=True)
        assert raised.value.errno == errno.EIO


@pytest.mark.parametrize(
    ("file_system", "number", "remedy"),
    [
        ("nfs4", errno.EACCES, "no_root_squash"),
        ("nfs4", errno.ESTALE, "mount it again"),
        ("ceph", errno.EACCES, "recover_session=clean"),
        ("fuse.ceph-fuse", errno.ESHUTDOWN, "evicted"),
        ("xfs", errno.EPERM, "allow root"),
    ],
)
def test_the_remedy_fits_the_file_system(file_system: str, number: int, remedy: str) -> None:
    error = OSError(number, os.strerror(number))
    assert remedy in pools.describe_error("/mnt/nas", error, PoolMount(file_system=file_system))


def test_a_lock_is_visible_at_its_offset_until_it_is_released(tmp_path: Path) -> None:
    lock = locks.ReadLock(path := tmp_path / "n1.lock", 7)
    assert (locks.is_locked([path], 7), locks.is_locked([path], 8)) == (True, False)
    lock.release()
    wait_until(lambda: not lock.is_held, "the holder has exited")
    assert not locks.is_locked([path], 7)
    with pytest.raises(FileNotFoundError):
        locks.is_locked([tmp_path / "missing"], 7)


def test_the_write_lock_of_qemu_is_found(tmp_path: Path) -> None:
    disk = tmp_path / "disk.qcow2"
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", disk, "1M"], check=True)
    with subprocess.Popen(["qemu-io", disk], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL):
        wait_until(lambda: locks.is_locked([disk], locks.QEMU_WRITE_LOCK), "QEMU has the lock")
    assert not locks.is_locked([disk], locks.QEMU_WRITE_LOCK)
