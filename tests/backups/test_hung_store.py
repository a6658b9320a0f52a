"""A real daemon whose backup store is a FUSE mount that hangs in the middle of a backup."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.client.retry import RetryPolicy
from blixard.model.errors import BlixardError
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess
from tests.support.programs.stale_domains import remove_domains
from tests.support.storage.fuse_mount import FuseMount, fuse_mount, needs_fuse
from tests.support.vm.backups import seeded_bytes
from tests.support.waiting import wait_until

pytestmark = [needs_fuse, pytest.mark.slow]

HUNG, HEALTHY = "hung-store-a", "hung-store-b"


@pytest.fixture
def pool() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor() as resource:
        yield resource


@pytest.fixture
def mount(pool: ThreadPoolExecutor, tmp_path: Path) -> Iterator[FuseMount]:
    """A FUSE mount. It depends on `pool` so that it is unmounted before the pool is joined."""
    with fuse_mount(tmp_path / "fuse") as resource:
        yield resource


@pytest.fixture
def backend() -> str:
    return "fake"


@pytest.fixture
def node(
    daemons: Daemons, mount: FuseMount, tmp_path: Path, backend: str
) -> Iterator[DaemonProcess]:
    """A daemon with the stores `nas` and `local`, and two running VMs."""
    stores = f"nas={mount.path},local={tmp_path / 'local'}"
    settings = {"backup.stores": stores, "vm.backend": backend, "vm.accelerator": "tcg"}
    daemon = daemons(settings=settings)
    try:
        daemon.start()
        (tmp_path / "image").write_bytes(seeded_bytes("image"))
        with connect(daemon) as client:
            client.upload_image(tmp_path / "image", "tiny", "1")
            for name in (HUNG, HEALTHY):
                spec = VmSpec(name=name, image="tiny", vcpus=1, memory_mib=64, disk_mib=8)
                client.create_vm(spec, power=Power.RUNNING)
                client.wait_vm(name, [WaitCondition.RUNNING])
            for store in ("nas", "local"):
                client.init_vm_backup_store(store)
        yield daemon
    finally:
        mount.resume()
        daemon.close()
        if backend == "libvirt":
            remove_domains(daemon.data_dir)


def connect(daemon: DaemonProcess) -> Client:
    return Client(daemon.endpoint, retry=RetryPolicy(attempts=1))


def back_up(daemon: DaemonProcess, name: str, store: str) -> str:
    with connect(daemon) as client:
        return client.backup_vm(name, store=store).id


def has_file_below(pid: int, directory: Path) -> bool:
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            if descriptor.readlink().is_relative_to(directory):
                return True
    return False


def children(pid: int) -> list[int]:
    listed = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, check=True)
    return [int(child) for child in listed.stdout.split()]


@pytest.mark.parametrize(
    ("backend", "hangs_at"),
    [
        ("fake", "write"),
        ("fake", "read"),  # the first read is that of the store's marker file
        pytest.param("libvirt", "write", marks=[pytest.mark.libvirt, pytest.mark.long]),
    ],
)
def test_hung_store_does_not_block_checkpoints_or_child_processes(
    node: DaemonProcess, mount: FuseMount, pool: ThreadPoolExecutor, tmp_path: Path, hangs_at: str
) -> None:
    image = tmp_path / "other.qcow2"
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", image, "1M"], check=True)
    mount.hang_at_next(hangs_at)
    stuck = pool.submit(back_up, node, HUNG, "nas")
    mount.wait_until("hung")
    assert not has_file_below(node.pid, mount.path)
    assert sum(has_file_below(child, mount.path) for child in children(node.pid)) == 1

    with connect(node) as client:
        client.upload_image(image, "other", "1")  # the daemon starts qemu-img to check it
        for name in (HEALTHY, HUNG):
            client.backup_vm(name, store="local")
        assert not stuck.done()

        mount.resume()
        backup_id = stuck.result()
        verdicts = [item for item in client.verify_vm_backups(store="nas") if item.backup]
    assert [(item.backup and item.backup.id, item.problem) for item in verdicts] == [
        (backup_id, "")
    ]


@pytest.mark.parametrize(("number", "exit_code"), [(signal.SIGTERM, 0), (signal.SIGKILL, -9)])
def test_daemon_stops_and_starts_despite_a_stuck_io_process(
    node: DaemonProcess,
    mount: FuseMount,
    pool: ThreadPoolExecutor,
    number: signal.Signals,
    exit_code: int,
) -> None:
    mount.hang_at_next("write")
    stuck = pool.submit(back_up, node, HUNG, "nas")
    mount.wait_until("hung")
    (writer,) = (child for child in children(node.pid) if has_file_below(child, mount.path))

    assert node.stop(number) == exit_code
    assert isinstance(stuck.exception(), BlixardError)
    node.start()
    back_up(node, HUNG, "local")
    assert len(list(Path(f"/proc/{writer}/task").iterdir())) > 1, "a thread is still in the kernel"

    mount.resume()
    # The new daemon has read the hung store too, and refuses further jobs until that read returns.
    backup_id = wait_until(
        lambda: back_up(node, HUNG, "nas"), ignore=lambda error: "is not responding" in str(error)
    )
    with connect(node) as client:
        assert [backup.id for backup in client.vm_backups(store="nas")] == [backup_id]


def test_a_killed_io_process_fails_only_its_work_and_is_replaced(
    node: DaemonProcess, mount: FuseMount, pool: ThreadPoolExecutor
) -> None:
    mount.hang_at_next("write")
    stuck = pool.submit(back_up, node, HUNG, "nas")
    mount.wait_until("hung")
    (writer,) = (child for child in children(node.pid) if has_file_below(child, mount.path))
    os.kill(writer, signal.SIGKILL)
    mount.resume()
    assert "the IO process of backup store nas exited" in str(stuck.exception())
    node.wait_event("the IO process of backup store nas exited")
    backup_id = back_up(node, HUNG, "nas")
    with connect(node) as client:
        assert [backup.id for backup in client.vm_backups(store="nas")] == [backup_id]


@pytest.mark.long
def test_hung_store_does_not_block_the_list_of_recovery_points(
    node: DaemonProcess, mount: FuseMount
) -> None:
    backup_id = back_up(node, HUNG, "local")
    mount.hang()
    with connect(node) as client:
        reply = client.list_recovery_points(HUNG)
    assert ([point.id for point in reply.points], reply.slow_stores) == (["", backup_id], ("nas",))
