"""A real guest is deleted and undeleted, with its disks, snapshot, UEFI variables and TPM."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.client import Client
from blixard.hypervisor.host.layout import Layout
from blixard.model.vm import DiskSpec, Firmware, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess
from tests.support.programs.stale_domains import virsh
from tests.support.vm import tpm
from tests.system.e2e.test_backups import NAME, ROOT, checksums, in_guest, write

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1800)]

SECONDS = 300
RENAMED = "e2e-undelete1"


def delete(client: Client, name: str) -> None:
    uuid = client.delete_vm(name, force=True).uuid
    client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=SECONDS)
    assert uuid not in virsh("list", "--all", "--uuid")


def test_undeleted_guest_has_all_its_state(node: DaemonProcess, guest_image: Path) -> None:
    spec = VmSpec(
        name=NAME,
        image="tiny",
        vcpus=1,
        memory_mib=256,
        disk_mib=256,
        firmware=Firmware.UEFI,
        tpm=True,
    )
    devices = "grep . /sys/bus/pci/devices/*/device | grep -v /0000:00:"  # omits spare root ports
    with Client(node.endpoint) as client:
        client.upload_image(guest_image, "tiny", "1")
        client.set_vm_retention(3600)
        uuid = client.create_vm(spec, power=Power.RUNNING).uuid
        files = Layout(node.data_dir).vm(uuid)
        in_guest(client, tpm.store_shell_line(b"its keys"))
        # A hot-plugged disk has a PCI address that a new definition would not give it.
        client.update_vm(VmSpec(name=NAME, disks=(DiskSpec("data", 256),)))
        in_guest(client, "until grep -qx data /sys/block/*/serial; do sleep 1; done")
        before = write(client, 200), in_guest(client, devices)
        variables = files.nvram.read_bytes()
        delete(client, NAME)
    node.kill()
    node.start()
    with Client(node.endpoint) as client:
        assert client.deleted_vms()[0].size_bytes > 1 << 20
        assert not client.undelete_vm(NAME).warnings
        client.wait_vm(NAME, [WaitCondition.DEFINED], timeout_seconds=SECONDS)
        assert files.nvram.read_bytes() == variables
        client.start_vm(NAME)
        assert (checksums(client), in_guest(client, devices)) == before
        assert "its keys" in in_guest(client, tpm.READ_SHELL_LINE)

        client.update_vm(VmSpec(name=NAME), update_mask=("disks",))
        client.wait_vm(NAME, [WaitCondition.DETACHED], timeout_seconds=SECONDS)
        read = f"cat /tmp/mark; dd if={ROOT} bs=1M skip=200 count=1 | md5sum"
        at_snapshot = in_guest(client, f"echo memory > /tmp/mark; {read}")
        client.create_snapshot(NAME, "s1")
        client.wait_snapshot(NAME, "s1", timeout_seconds=SECONDS)
        in_guest(client, f"dd if=/dev/zero of={ROOT} bs=1M seek=200 count=1 conv=fsync,notrunc")
        client.update_vm(VmSpec(name=NAME, disks=(DiskSpec("data"),)))
        in_guest(client, "until grep -qx data /sys/block/*/serial; do sleep 1; done")
        client.create_snapshot(NAME, "with-volume")
        client.wait_snapshot(NAME, "with-volume", timeout_seconds=SECONDS)
        delete(client, NAME)
        client.undelete_vm(NAME, new_name=RENAMED)
        client.revert_vm(RENAMED, "s1")
        client.wait_vm(RENAMED, [WaitCondition.RUNNING], timeout_seconds=SECONDS)
        assert virsh("domname", uuid).strip() == RENAMED
        assert virsh("snapshot-list", uuid, "--name").split() == ["s1"]
        client.rename_vm(RENAMED, NAME)
        assert in_guest(client, read) == at_snapshot

        delete(client, NAME)
        assert not client.purge_deleted_vm(NAME).pending
        assert not files.directory.exists()
        assert not Path("/var/lib/libvirt/swtpm", uuid).exists()
