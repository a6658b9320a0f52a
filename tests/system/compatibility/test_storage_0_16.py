"""The current daemon uses the bucket and the RBD images that version 0.16.0 has written."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from blixard.backups.keys import create_key
from blixard.client import Client
from blixard.model.vm import DiskSpec, Power, WaitCondition
from tests.backups.offsite.conftest import Site as BucketSite
from tests.conftest import Daemons
from tests.hypervisor.hosts import BASE_BYTES, boot_sector, virsh
from tests.support.programs.daemon import ROOT, DaemonProcess, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.support.programs.stale_domains import remove_domains
from tests.support.storage.ceph import Ceph, rbd_pool_spec
from tests.support.storage.s3 import Bucket, s3_server
from tests.support.waiting import wait_until
from tests.system.compatibility.version import V0_16
from tests.system.e2e.test_rbd import IMAGE, MIB, POOL, SECONDS, VOLUME, write_as_guest
from tests.system.e2e.test_rbd import Site as RbdSite

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1800)]


@pytest.fixture(scope="module")
def old_version(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract_version(V0_16.commit, tmp_path_factory.mktemp("earlier") / V0_16.version)


@pytest.fixture
def bucket() -> Iterator[Bucket]:
    with s3_server("radosgw") as endpoint:
        yield Bucket(endpoint, locked=True)


@pytest.fixture
def libvirt_node(old_version: Path) -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        settings = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
        settings["backup.stores"] = f"nas={root}/nas"
        daemon = DaemonProcess(root, program=old_version, settings=settings)
        try:
            with closing(daemon):
                daemon.start()
                yield daemon
        finally:
            remove_domains(daemon.data_dir)


def upgrade(daemon: DaemonProcess) -> None:
    assert daemon.stop() == 0
    daemon.program = ROOT
    daemon.start()


def test_old_bucket_is_restored_and_continued(
    old_version: Path, bucket: Bucket, daemons: Daemons, tmp_path: Path
) -> None:
    create_key(tmp_path / "key")
    settings = {
        "backup.stores": f"nas={tmp_path}/nas",
        "backup.buckets": f"offsite={bucket.write_file(tmp_path / 'offsite.toml')}",
        "backup.keys": f"nas={tmp_path}/key,offsite={tmp_path}/key",
    }
    daemon = daemons(program=old_version, settings=settings)
    daemon.start()
    with Client(daemon.endpoint) as client:
        site = BucketSite(daemon, client, tmp_path / "nas")
        site.set_up(lock_days=1, cluster_state=True)
        old_backup = site.back_up("old", blocks=20)
        first_run = site.copy()

        upgrade(daemon)
        assert site.verify() == {old_backup.id: ""}
        client.restore_vm("web1", store="offsite", new_name="from-old")
        assert site.disks("from-old") == site.disks()
        assert site.copy().copied_backups == 0

        new_backup = site.back_up("new")
        assert site.copy().uploaded_bytes < first_run.uploaded_bytes / 2, "old chunks are reused"
        assert site.verify()[new_backup.id] == ""
        client.restore_vm("web1", store="offsite", new_name="from-new")
        assert site.disks("from-new") == site.disks()


@pytest.mark.libvirt
def test_guest_keeps_its_old_rbd_images_snapshot_and_checkpoint(
    ceph: Ceph, libvirt_node: DaemonProcess, tmp_path: Path
) -> None:
    connection = ceph.add_rbd_pool("upgrade")
    (tmp_path / IMAGE).write_bytes(boot_sector(heeds_power_button=True).ljust(BASE_BYTES, b"\0"))
    with Client(libvirt_node.endpoint, timeout=SECONDS) as client:
        site = RbdSite(client, libvirt_node.data_dir, ceph, connection.pool)
        client.set_pool(rbd_pool_spec(connection, POOL), ceph_key=connection.key)
        wait_until(lambda: not client.pool(POOL).nodes[0].problem, "the pool works", SECONDS)
        client.upload_image(tmp_path / IMAGE, IMAGE, "1")
        client.init_vm_backup_store()
        name = site.start(
            "old", disk_mib=16, disks=(DiskSpec("data", 16),), allow_host_loopback=False
        )
        root, volume = client.vm(name).uuid, client.volume("data").uuid
        write_as_guest(name, 1, 8 * MIB)
        write_as_guest(name, 2, MIB, disk=VOLUME)
        client.create_snapshot(name, "old", disk_only=True)
        client.wait_snapshot(name, "old", timeout_seconds=SECONDS)
        client.backup_vm(name)
        images, domain_id = site.images(), virsh("domid", name)

        upgrade(libvirt_node)
        write_as_guest(name, 3, 8 * MIB)
        assert client.backup_vm(name).incremental
        assert (site.images(), virsh("domid", name)) == (images, domain_id)
        site.start("new", disk_mib=16)
        assert len(site.images()) == len(images) + 1, "the old base image is reused"

        copy = client.restore_vm(name, new_name=f"{name}-copy", power=Power.STOPPED)
        client.wait_vm(copy.spec.name, [WaitCondition.DEFINED], timeout_seconds=SECONDS)
        site.check_content(copy.uuid, "0x55 510 1", f"3 {8 * MIB} 4096")
        client.revert_vm(name, "old", power=Power.RUNNING)
        client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=SECONDS)
        site.check_content(root, "0x55 510 1", f"1 {8 * MIB} 4096")
        site.check_content(volume, f"2 {MIB} 4096")
        site.delete_all()
