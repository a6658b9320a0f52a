"""Real guests whose disks are lost or orphaned, in a directory and in Ceph."""

from __future__ import annotations

import pytest

from blixard.model.errors import BlixardError
from blixard.model.vm import DiskSpec, VmSpec, WaitCondition
from tests.hypervisor.hosts import virsh
from tests.support.programs.daemon import DaemonProcess
from tests.support.storage.orphans import ORPHAN_UUID
from tests.system.e2e.test_rbd import MIB, POOL, SECONDS, Site, prepared, site, write_as_guest

__all__ = ["prepared", "site"]
pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1800)]


def start(site: Site, name: str) -> None:
    site.client.start_vm(name)
    site.client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=SECONDS)


def stop(site: Site, name: str) -> None:
    site.client.stop_vm(name, force=True)
    site.client.wait_vm(name, [WaitCondition.STOPPED], timeout_seconds=SECONDS)


def test_lost_files_of_a_vm_with_a_snapshot_are_replaced(site: Site, node: DaemonProcess) -> None:
    client, name = site.client, site.start("files", pool="", disks=(DiskSpec("data", 4),))
    client.backup_vm(name)
    for number, (pattern, remedy) in enumerate(
        (
            ("volumes/*.qcow2", lambda: client.recreate_vm_disk(name, volume="data")),
            ("vms/*/root.qcow2", lambda: client.recreate_vm_disk(name)),
            ("vms/*/root.qcow2", lambda: client.restore_vm(name, replace=True, keep_volumes=True)),
        )
    ):
        stop(site, name)
        client.create_snapshot(name, f"s{number}")
        client.wait_snapshot(name, f"s{number}", timeout_seconds=SECONDS)
        (path,) = node.data_dir.glob(pattern)
        path.unlink()
        with pytest.raises(BlixardError, match="is missing"):
            start(site, name)
        remedy()
        start(site, name)
        client.backup_vm(name)


def test_missing_image_stays_lost_and_an_orphan_is_adopted(site: Site) -> None:
    client, name = site.client, site.start("lost", disk_mib=8)
    uuid = client.vm(name).uuid
    write_as_guest(name, 7, 2 * MIB)
    stop(site, name)
    image = site.image(uuid)
    site.ceph.rbd("rename", image, image.replace(uuid, ORPHAN_UUID))
    virsh("undefine", name)
    with pytest.raises(BlixardError, match="is missing"):
        start(site, name)
    assert client.vm(name).status.root_disk_lost
    assert not any(found.endswith(uuid) for found in site.images())

    (orphan,) = client.unused_data(pool=POOL).entries
    assert orphan.uuid == ORPHAN_UUID
    adopted = f"{name}-adopted"
    spec = VmSpec(memory_mib=64, allow_host_loopback=True)
    client.adopt_unused_data(orphan.id, new_name=adopted, spec=spec)
    start(site, adopted)
    # The adopted VM has no image, so its backup must include the data of the clone's parent.
    backup = client.backup_vm(adopted)
    client.restore_vm(adopted, backup=backup.id, new_name=name, replace=True)
    client.wait_vm(name, [WaitCondition.DEFINED], timeout_seconds=SECONDS)
    site.check_content(uuid, f"7 {2 * MIB} 4096", "0x55 510 1")
