"""A Linux guest reads its generation ID after each operation that moves or replaces its disks."""

from __future__ import annotations

from uuid import UUID

import pytest

from blixard.client.blocking import Client
from blixard.model.hardware import DiskBus
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.hypervisor.agent_guests import BOOT_SECONDS, IMAGE
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.vm.identity import READ_GENERATION_ID, READ_SMBIOS, SMBIOS_SERIAL, SMBIOS_UUID
from tests.support.waiting import wait_until
from tests.system.lab.ha.cluster import restart_daemon, set_unit_options
from tests.system.lab.moves.cluster import lab_environment
from tests.system.lab.moves.host import Host

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

SPEC = VmSpec(
    name="dc",
    image="tiny:1",
    memory_mib=192,
    generation_id=True,
    smbios_uuid=SMBIOS_UUID,
    smbios_serial=SMBIOS_SERIAL,
    disks=(DiskSpec("first", 1, bus=DiskBus.SATA),),
)


def add_backup_store(host: Host) -> None:
    host.path("/mnt/nas").mkdir()
    set_unit_options(host, "blixardd", "lab", "Environment=BLIXARD_BACKUP_STORES=nas=/mnt/nas")
    restart_daemon(host)


class Observer:
    """Compares the generation ID that a guest sees with all earlier IDs."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._seen: list[UUID] = []

    def shell(self, name: str, line: str) -> bytes:
        self._client.wait_vm(name, [WaitCondition.AGENT], timeout_seconds=BOOT_SECONDS)
        return b"".join(reply.stdout for reply in self._client.exec_vm(name, ["sh", "-c", line]))

    def expect(self, event: str, *, is_new: bool, name: str = "dc") -> None:
        current = UUID(bytes_le=self.shell(name, READ_GENERATION_ID))
        print(f"{event}: {current}")
        assert current not in self._seen if is_new else current == self._seen[-1], event
        self._seen.append(current)
        smbios = [SMBIOS_UUID, SMBIOS_SERIAL] if name == "dc" else [self._client.vm(name).uuid, ""]
        assert self.shell(name, READ_SMBIOS).decode().splitlines() == smbios


def stop(client: Client) -> None:
    client.stop_vm("dc", force=True)
    client.wait_vm("dc", [WaitCondition.STOPPED])


def test_generation_id_changes_only_when_the_disks_are_replaced() -> None:
    with lab_environment("generation-id", prepare=add_backup_store) as env:
        client, guest = env.client(), Observer(env.client())
        env.make_witness_leader()
        client.upload_image(IMAGE, "tiny", "1")
        client.create_vm(SPEC, power=Power.RUNNING, on_node="node1")
        guest.expect("first boot", is_new=True)
        hotplugged = (DiskSpec("second", 1, bus=DiskBus.SCSI), DiskSpec("third", 1))
        client.update_vm(VmSpec(name="dc", disks=SPEC.disks + hotplugged))
        client.create_snapshot("dc", "running")
        client.wait_snapshot("dc", "running")

        client.revert_vm("dc", "running")
        client.wait_snapshot("dc", "running")
        guest.expect("revert", is_new=True)
        assert not client.vm("dc").status.reboot_required
        env.migrate(client.vm("dc"), "node2")
        guest.expect("live migration", is_new=False)
        stop(client)
        client.start_vm("dc")
        guest.expect("restart", is_new=False)

        client.delete_snapshot("dc", "running")
        wait_until(lambda: not client.vm("dc").snapshots, "the snapshot is deleted")
        stop(client)
        client.init_vm_backup_store("nas", node="node2")
        client.backup_vm("dc")
        client.restore_vm("dc", node="node2", replace=True, power=Power.RUNNING)
        guest.expect("restore", is_new=True)

        client.clone_vm("dc", VmSpec(name="copy"), power=Power.RUNNING)
        guest.expect("clone", is_new=True, name="copy")

        client.update_vm(VmSpec(name="dc", protect=Protect(copies=1)))
        wait_until(
            lambda: bool((status := client.vm("dc").status.protection) and status.taken_at_ms),
            "the VM has a replica",
        )
        env.lab("kill", "node2")
        client.recover_vm("dc", host_is_off=True)
        guest.expect("failover", is_new=True)
