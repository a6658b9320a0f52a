"""Real guests on an RBD pool: sparse disks of terabytes, restores, and a full pool."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from xml.etree import ElementTree

import pytest

from blixard.backups.transfer import CHECKPOINT_BYTES
from blixard.client import Client
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState
from blixard.model.pool import PoolSpec
from blixard.model.problem import ProblemKind
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from blixard.services.staging.restore_journal import find_journals
from tests.hypervisor.hosts import BASE_BYTES, boot_sector, virsh
from tests.support.programs.daemon import DaemonProcess
from tests.support.storage.ceph import Ceph, rbd_pool_spec
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1800)]

POOL, IMAGE = "ceph", "boot-sector"
ROOT, VOLUME = "vda", "vdc"
SECONDS = 120
MIB, TIB = 1 << 20, 1 << 40
LITTLE_DATA_BYTES = 64 * MIB
TABLE_BYTES = 64 * MIB
"""The qcow2 tables in which a live move marks 256 GiB as zeros: 16 bytes per cluster."""


class Site:
    """A node with an RBD pool, an image and a backup store."""

    def __init__(self, client: Client, data_dir: Path, ceph: Ceph, ceph_pool: str) -> None:
        self.client, self._data_dir, self.ceph, self.ceph_pool = client, data_dir, ceph, ceph_pool

    def start(self, name: str, **fields: object) -> str:
        """Start a VM, by default in the RBD pool, and return its unique name."""
        name = f"e2e-{os.getpid()}-{name}"
        fields.setdefault("allow_host_loopback", True)  # the test's Ceph listens there
        spec = VmSpec(name=name, memory_mib=64, **{"image": IMAGE, "pool": POOL, **fields})  # type: ignore[arg-type]
        self.client.create_vm(spec, power=Power.RUNNING)
        self.client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=SECONDS)
        return name

    def images(self) -> list[str]:
        return sorted(self.ceph.rbd("ls", self.ceph_pool).split())

    def image(self, uuid: str) -> str:
        (image,) = (image for image in self.images() if image.endswith(uuid))
        return f"{self.ceph_pool}/{image}"

    def used_bytes(self, uuid: str) -> int:
        usage = json.loads(self.ceph.rbd("du", "--format=json", self.image(uuid)))
        return sum(image["used_size"] for image in usage["images"])

    def check_content(self, uuid: str, *reads: str) -> None:
        """Check an image with qemu-io. Each read is ``BYTE OFFSET LENGTH``."""
        source = f"rbd:{self.image(uuid)}:conf={self.ceph.directory}/ceph.conf"
        commands = [f"--cmd=read -q -P {read}" for read in reads]
        subprocess.run(("qemu-io", "--read-only", "--format=raw", *commands, source), check=True)

    def move_out_and_back(self, name: str) -> None:
        for pool in ("", POOL):
            with timed(f"move to {pool or 'a directory'}"):
                self.client.update_vm(VmSpec(name=name, pool=pool), update_mask=["pool"])
                self._wait_in_pool(name, pool)

    def _wait_in_pool(self, name: str, pool: str) -> None:
        def has_moved() -> bool:
            # Fail early, because a copy that is not sparse would fill this machine's disk.
            for file in self._data_dir.glob("vms/*/root.qcow2*"):
                with suppress(FileNotFoundError):
                    assert file.stat().st_blocks * 512 < LITTLE_DATA_BYTES + TABLE_BYTES
            return self.client.vm(name).status.pool == pool

        wait_until(has_moved, "the disk has moved", SECONDS)

    def delete_all(self) -> None:
        """Delete all VMs and volumes, and check that no image is left."""
        for vm in self.client.list_vms():
            self.client.delete_vm(vm.spec.name, force=True)
        wait_until(lambda: not self.client.list_vms(), "the VMs are deleted", SECONDS)
        for volume in self.client.volumes():
            self.client.delete_volume(volume.name)
        wait_until(lambda: not self.client.volumes(), "the volumes are deleted", SECONDS)
        wait_until(self.images, "no image is left", SECONDS, holds=lambda images: not images)

    def has_problem(self, kind: ProblemKind) -> bool:
        return any(problem.kind == kind for problem in self.client.problems().problems)


def run_on_disk(name: str, disk: str, command: str) -> None:
    """Run a command of qemu-io on a guest's block device."""
    root = ElementTree.fromstring(virsh("dumpxml", name))
    (alias,) = root.iterfind(f"devices/disk/target[@dev='{disk}']/../alias")
    line = f'qemu-io -d /machine/peripheral/{alias.get("name")}/virtio-backend "{command}"'
    assert not virsh("qemu-monitor-command", "--hmp", name, line).strip()


def write_as_guest(name: str, byte: int, offset: int, length: int = 4096, disk: str = ROOT) -> None:
    run_on_disk(name, disk, f"write -q -P {byte} {offset} {length}")


@contextmanager
def timed(what: str) -> Iterator[None]:
    begun = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - begun:.1f} s")


@pytest.fixture(scope="module")
def prepared(
    node: DaemonProcess, ceph: Ceph, tmp_path_factory: pytest.TempPathFactory
) -> CephConnection:
    connection, image = ceph.add_rbd_pool("e2e"), tmp_path_factory.mktemp("rbd") / IMAGE
    image.write_bytes(boot_sector(heeds_power_button=True).ljust(BASE_BYTES, b"\0"))
    with Client(node.endpoint) as client:
        client.set_pool(rbd_pool_spec(connection, POOL), ceph_key=connection.key)
        wait_until(lambda: not client.pool(POOL).nodes[0].problem, "the pool works", SECONDS)
        client.upload_image(Path(image), IMAGE, "1")
        client.init_vm_backup_store()
    return connection


@pytest.fixture
def site(node: DaemonProcess, ceph: Ceph, prepared: CephConnection) -> Iterator[Site]:
    with Client(node.endpoint, timeout=SECONDS) as client:
        site = Site(client, node.data_dir, ceph, prepared.pool)
        yield site
        site.delete_all()


@pytest.mark.parametrize("image", [IMAGE, ""], ids=["clone", "empty"])
def test_a_sparse_disk_costs_only_its_data(site: Site, image: str) -> None:
    client, last = site.client, 2 * TIB - 4096
    with timed("create"):
        name = site.start("sparse", image=image, disk_mib=TIB // MIB, boot_order=("network",))
    uuid = client.vm(name).uuid
    write_as_guest(name, 1, TIB // 2)
    with timed("grow"):
        client.update_vm(VmSpec(name=name, disk_mib=2 * TIB // MIB), update_mask=["disk_mib"])
        wait_until(lambda: str(2 * TIB) in virsh("domblkinfo", name, "vda"), "it grows", SECONDS)
    with timed("first backup"):
        first = client.backup_vm(name)
    write_as_guest(name, 2, last)
    with timed("incremental backup"):
        second = client.backup_vm(name)
    assert second.incremental
    assert second.read_bytes < first.read_bytes + 8 * MIB < LITTLE_DATA_BYTES
    assert first.written_bytes < MIB

    content = (f"1 {TIB // 2} 4096", f"2 {last} 4096", f"0 {TIB} 4096")
    with timed("restore"):
        copy = client.restore_vm(name, new_name=f"{name}-copy", power=Power.STOPPED)
        client.wait_vm(copy.spec.name, [WaitCondition.DEFINED], timeout_seconds=SECONDS)
    site.check_content(copy.uuid, *content)
    assert site.used_bytes(copy.uuid) < LITTLE_DATA_BYTES
    site.move_out_and_back(copy.spec.name)
    for each in (copy.uuid, uuid):
        site.check_content(each, *content)
        assert site.used_bytes(each) < LITTLE_DATA_BYTES


def test_a_live_move_keeps_a_disk_sparse(site: Site) -> None:
    size_bytes = 256 << 30
    name = site.start("live", disk_mib=size_bytes // MIB)
    write_as_guest(name, 1, size_bytes - 4096)
    site.move_out_and_back(name)
    uuid = site.client.vm(name).uuid
    site.check_content(uuid, "0x55 510 1", f"1 {size_bytes - 4096} 4096")
    assert site.used_bytes(uuid) < LITTLE_DATA_BYTES


def test_disks_are_restored_as_volumes_in_ceph(site: Site) -> None:
    name = site.start("source", pool="", disk_mib=16, disks=(DiskSpec("data", 16),))
    write_as_guest(name, 3, 8 * MIB)
    write_as_guest(name, 4, MIB, disk=VOLUME)
    site.client.backup_vm(name)

    root = site.client.restore_vm_disk(name, "root-copy", pool=POOL).volume
    data = site.client.restore_vm_disk(name, "data-copy", disk="data", pool=POOL).volume
    assert root is not None
    assert data is not None
    site.check_content(root.uuid, "0x55 510 1", f"3 {8 * MIB} 4096")
    site.check_content(data.uuid, f"0 0 {MIB}", f"4 {MIB} 4096")
    user = site.start("user", pool="", disks=(DiskSpec("data-copy"),))
    assert site.image(data.uuid) in virsh("domblklist", user)


@pytest.mark.parametrize("interruption", ["cancel", "kill"])
def test_an_interrupted_restore_leaves_no_image(
    site: Site, node: DaemonProcess, interruption: str
) -> None:
    client = site.client
    name = site.start(interruption, pool="", disk_mib=16, disks=(DiskSpec("data", 512),))
    write_as_guest(name, 5, 0, CHECKPOINT_BYTES - MIB, disk=VOLUME)  # too little to be kept
    client.backup_vm(name)
    request = r.RestoreVmRequest(name=name, new_name=f"{name}-copy", pool=POOL)
    operation = client.start_backup_operation(request)

    def is_writing_the_volume() -> bool:
        volumes = [image for image in site.images() if "-volume-" in image]
        return bool(volumes and site.used_bytes(volumes[0]))

    wait_until(is_writing_the_volume, "the restore writes the last disk", SECONDS)
    if interruption == "cancel":
        client.cancel_operation(operation.id)
    else:
        node.kill()
        node.start()
    assert client.wait_operation(operation.id).state is not OperationState.COMPLETED
    wait_until(site.images, "no image is left", SECONDS, holds=lambda images: not images)


def test_a_killed_restore_continues_in_the_same_image(site: Site, node: DaemonProcess) -> None:
    client = site.client
    name = site.start("resumed", pool="", disk_mib=16, disks=(DiskSpec("resumed", 512),))
    write_as_guest(name, 5, 0, 500 * MIB, disk=VOLUME)
    client.backup_vm(name)
    client.start_backup_operation(r.RestoreVmRequest(name=name, new_name=f"{name}-copy", pool=POOL))
    ((_, journal),) = wait_until(
        lambda: find_journals(node.data_dir / "vms"), "a checkpoint", SECONDS, poll_seconds=0.01
    )
    node.kill()
    node.start()
    assert site.used_bytes(f"{journal.volumes[0]}.draft") >= CHECKPOINT_BYTES
    copy = client.restore_vm(name, new_name=f"{name}-copy", pool=POOL)
    assert client.volume(copy.spec.disks[0].volume).uuid == journal.volumes[0]
    site.check_content(journal.volumes[0], f"5 0 {500 * MIB}")


def test_a_full_pool_stalls_only_its_guests_and_its_disks_can_be_deleted(site: Site) -> None:
    client, set_quota = site.client, ("osd", "pool", "set-quota", site.ceph_pool, "max_bytes")
    kept, large = site.start("kept", disk_mib=64), site.start("large", disk_mib=64)
    write_as_guest(large, 6, MIB, 60 * MIB)
    client.backup_vm(large)
    site.ceph(*set_quota, str(32 * MIB))
    try:
        wait_until(lambda: site.has_problem(ProblemKind.POOL_DEGRADED), "the problem", SECONDS)
        run_on_disk(kept, ROOT, f"aio_write -q -P 7 {MIB} 4096")
        with timed("start and backup in a directory"):
            client.backup_vm(site.start("in-a-directory", pool=""))

        with timed("deletion in a full pool"):
            client.delete_vm(large, force=True)
            client.wait_vm(large, [WaitCondition.ABSENT], timeout_seconds=SECONDS)
        wait_until(lambda: not site.has_problem(ProblemKind.POOL_DEGRADED), "free space", SECONDS)
    finally:
        site.ceph(*set_quota, "0")
    write_as_guest(kept, 8, 2 * MIB)
    site.check_content(client.vm(kept).uuid, f"7 {MIB} 4096", f"8 {2 * MIB} 4096")


def test_an_operators_snapshots_are_not_destroyed(site: Site) -> None:
    client, name = site.client, site.start("snapshotted", disk_mib=16, disks=(DiskSpec("logs", 8),))
    root, volume = site.image(client.vm(name).uuid), site.image(client.volume("logs").uuid)
    refusal = r"outside Blixard \(before-upgrade\)"
    client.backup_vm(name)
    site.ceph.rbd("snap", "create", f"{volume}@before-upgrade")
    before = site.ceph.rbd("snap", "ls", volume)
    for _ in ("running", "stopped"):
        client.create_snapshot(name, "before-upgrade", disk_only=True)
        with pytest.raises(BlixardError, match=refusal):
            client.wait_snapshot(name, "before-upgrade")
        client.stop_vm(name, force=True)
        client.wait_vm(name, [WaitCondition.STOPPED], timeout_seconds=SECONDS)
    client.create_snapshot(name, "own")
    client.wait_snapshot(name, "own")
    for snapshot in ("before-upgrade", "own"):
        client.delete_snapshot(name, snapshot)
    wait_until(lambda: not client.vm(name).snapshots, "the snapshots are deleted", SECONDS)
    with pytest.raises(BlixardError, match=refusal):
        client.restore_vm(name, replace=True, power=Power.STOPPED)
    assert site.ceph.rbd("snap", "ls", volume) == before

    site.ceph.rbd("snap", "rm", f"{volume}@before-upgrade")
    client.restore_vm(name, replace=True, power=Power.STOPPED)
    client.wait_vm(name, [WaitCondition.DEFINED], timeout_seconds=SECONDS)
    site.ceph.rbd("snap", "create", f"{root}@nightly")
    client.update_vm(VmSpec(name=name, pool=""), update_mask=["pool"])
    wait_until(lambda: "Blixard (nightly)" in repr(client.vm(name)), "the move fails", SECONDS)
    assert "nightly" in site.ceph.rbd("snap", "ls", root)


@pytest.mark.parametrize("driver", ["directory", "rbd"])
def test_guest_returns_to_the_disks_that_a_restore_has_replaced(
    site: Site, node: DaemonProcess, driver: str
) -> None:
    client, pool = site.client, POOL if driver == "rbd" else "plain"
    if driver == "directory":
        (path := node.data_dir.parent / pool).mkdir(mode=0o711)
        client.set_pool(PoolSpec(name=pool, path=str(path), plain_directory=True))
        wait_until(lambda: not client.pool(pool).nodes[0].problem, "the pool works", SECONDS)
    name = site.start(driver, pool=pool, disk_mib=16, disks=(DiskSpec(f"{driver}-data", 8),))

    def write(byte: int) -> None:
        for disk in (ROOT, VOLUME):
            write_as_guest(name, byte, 4 * MIB, disk=disk)
            run_on_disk(name, disk, "flush")

    def stop_and_check(byte: int) -> None:
        """Read the disks that the guest has run on."""
        client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=SECONDS)
        rows = (row.split() for row in virsh("domblklist", name).splitlines())
        sources = [row[1] for row in rows if row and row[0] in {ROOT, VOLUME}]
        client.stop_vm(name, force=True)
        client.wait_vm(name, [WaitCondition.STOPPED], timeout_seconds=SECONDS)
        assert len(sources) == 2
        for source in sources:
            read = f"{byte} {4 * MIB} 4096"
            if driver == "rbd":
                site.check_content(source.rpartition("/")[2], read)
            else:
                assert f"/{pool}/" in source
                subprocess.run(("qemu-io", "-r", f"--cmd=read -q -P {read}", source), check=True)

    write(1)
    client.backup_vm(name)
    write(2)
    stop_and_check(2)
    client.restore_vm(name, replace=True, power=Power.RUNNING)
    stop_and_check(1)

    (former,) = client.old_disks(name)
    client.start_vm(name)
    client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=SECONDS)
    client.recover_vm(name, old_disk=former.id)
    stop_and_check(2)
    assert [len(disk.paths) for disk in client.old_disks(name)] == [2]
