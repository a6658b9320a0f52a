"""A real guest loses the state of its swtpm and its UEFI variables."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.client import Client
from blixard.hypervisor.host.layout import Layout
from blixard.hypervisor.libvirt.domain.tpm_state import state_path
from blixard.model.errors import BlixardError
from blixard.model.vm import Firmware, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess
from tests.support.vm import tpm
from tests.system.e2e.test_backups import NAME, ROOT, in_guest

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1800)]

SECONDS = 300


def power_off(client: Client) -> None:
    client.stop_vm(NAME, force=True)
    client.wait_vm(NAME, [WaitCondition.STOPPED], timeout_seconds=SECONDS)


def expect_loss(client: Client, *parts: str) -> None:
    with pytest.raises(BlixardError, match="has lost the TPM state"):
        client.backup_vm(NAME)
    client.start_vm(NAME)
    with pytest.raises(BlixardError, match="has lost the TPM state"):
        client.wait_vm(NAME, [WaitCondition.RUNNING], timeout_seconds=SECONDS)
    assert client.vm(NAME).status.lost_firmware_state == parts


def test_secret_returns_from_a_backup_and_the_disk_keeps_later_writes(
    node: DaemonProcess, guest_image: Path
) -> None:
    spec = VmSpec(
        name=NAME, image="tiny", memory_mib=256, disk_mib=256, firmware=Firmware.UEFI, tpm=True
    )
    read = f"{tpm.READ_SHELL_LINE}; dd if={ROOT} bs=1M skip=200 count=1 | head -c 11"
    with Client(node.endpoint) as client:
        client.upload_image(guest_image, "tiny", "1")
        client.init_vm_backup_store()
        uuid = client.create_vm(spec, power=Power.RUNNING).uuid
        tpm_file = state_path(uuid, Path("/var/lib/libvirt/swtpm"))
        in_guest(client, tpm.store_shell_line(b"its keys"))
        client.backup_vm(NAME)
        in_guest(client, f"echo later write | dd of={ROOT} bs=1M seek=200 conv=fsync,notrunc")
        power_off(client)

        tpm_file.write_bytes(b"")
        Layout(node.data_dir).vm(uuid).nvram.unlink()
        expect_loss(client, "tpm", "uefi")
        client.restore_vm_firmware(NAME)
        client.start_vm(NAME)
        found = in_guest(client, read)
        assert ("its keys" in found, "later write" in found) == (True, True)

        power_off(client)
        tpm_file.write_bytes(tpm_file.read_bytes()[:100])
        expect_loss(client, "tpm")
        client.recreate_vm_disk(NAME, firmware_state=True)
        client.start_vm(NAME)
        found = in_guest(client, read)
        assert ("its keys" in found, "later write" in found) == (False, True)
