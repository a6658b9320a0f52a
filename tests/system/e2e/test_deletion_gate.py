"""The deletion gate with QEMU's own locks and headers. The guest only runs its firmware."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.client import Client
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.stray_data import make_newer
from tests.support.programs.daemon import DaemonProcess
from tests.support.programs.stale_domains import virsh
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.libvirt, pytest.mark.long]

NAME = "e2e-gate1"


def test_guest_that_is_newer_than_its_deletion_survives(
    node: DaemonProcess, tmp_path: Path
) -> None:
    (tmp_path / "halt").write_bytes(b"\xfa\xf4".ljust(510, b"\0") + b"\x55\xaa")
    spec = VmSpec(name=NAME, image="halt", memory_mib=64, disk_mib=8, disks=(DiskSpec("data", 8),))
    layout = Layout(node.data_dir)
    with Client(node.endpoint) as client:
        client.upload_image(tmp_path / "halt", "halt", "1")
        uuid = client.create_vm(spec, power=Power.RUNNING).uuid
        client.wait_vm(NAME, [WaitCondition.RUNNING])
        volume = layout.volume(client.volume("data").uuid)
        stray = volume.rename(layout.volume("stray"))
        with pytest.raises(BlixardError, match="is in use"):
            client.discard_foreign_domain("volume-stray")
        stray.rename(volume)
    node.kill()
    make_newer(node.data_dir, "vm")
    node.start()
    with Client(node.endpoint) as client:
        client.delete_vm(NAME, force=True)
        (entry,) = wait_until(client.trash, "the deletion is refused")
        with pytest.raises(BlixardError, match="is in use"):
            client.add_to_trash(entry.id)
        assert uuid in virsh("list", "--uuid")

        virsh("destroy", uuid)
        client.add_to_trash(entry.id)
        client.wait_vm(NAME, [WaitCondition.ABSENT])
        client.delete_image("halt", "1")
        client.restore_from_trash(entry.id)
        assert layout.root_disk(uuid).exists() and list(node.data_dir.glob("images/sha256/*/*"))
        client.purge_trash(entry.id)
    assert not list(layout.vms.iterdir()) and uuid not in virsh("list", "--all", "--uuid")
