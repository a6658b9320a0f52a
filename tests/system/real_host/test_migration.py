"""Live migration between two stock Debian 13 hosts, under enforcing AppArmor."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.model.operation import DataPath, OperationState, ReplicaUse
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.real_host import TIMEOUT_SECONDS, RealHost, denials, pair_of_hosts
from tests.support.waiting import wait_until
from tests.system.lab.moves.guest import boot_sector, boots, counts

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

NAME, WARM_UP = "counter", "warm-up"
MIGRATIONS_MAX = 4
"""On these slow hosts, a timeout can make a migration fall back to the tunnel."""


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[dict[str, RealHost]]:
    """The guests are emulated, because these tests are about AppArmor and not about KVM."""
    with pair_of_hosts(tmp_path, "tcg") as pair:
        yield pair


def wait_for_count(host: RealHost, uuid: str) -> str:
    """Return the guest's console log on a host, once the guest has counted there."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while len(counts(log := host.run(f"cat /var/lib/blixard/vms/{uuid}/console.log"))) < 2:
        assert time.monotonic() < deadline, log
        time.sleep(1)
    return log


def test_a_vm_migrates_with_native_tls_under_apparmor(
    hosts: dict[str, RealHost], tmp_path: Path
) -> None:
    image = tmp_path / "counting.img"
    image.write_bytes(boot_sector())
    with hosts["host1"].client() as client:
        client.upload_image(image, "counting", "1")
        # A host's first guest takes so long to start that a migration could miss its deadline.
        guests = {NAME: "host1", WARM_UP: "host2"}
        for name, node in guests.items():
            spec = VmSpec(name=name, image="counting", memory_mib=64)
            client.create_vm(spec, power=Power.RUNNING, on_node=node)
        for name in guests:
            client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=900)
        client.stop_vm(WARM_UP, force=True)
        client.wait_vm(WARM_UP, [WaitCondition.STOPPED], timeout_seconds=900)
        vm = client.vm(NAME)
        wait_for_count(hosts[vm.node], vm.uuid)
        for _ in range(MIGRATIONS_MAX):
            operation = client.wait_operation(client.migrate_vm(NAME).id, timeout_seconds=900)
            assert operation.state is OperationState.COMPLETED, operation.message
            assert operation.data_path is not None
            if operation.data_path.path is DataPath.NATIVE:
                break
    assert operation.data_path.path is DataPath.NATIVE, operation.data_path
    target = hosts[operation.target]
    assert boots([wait_for_count(target, vm.uuid)]) == 0, "the guest has kept its memory"
    profile = target.run(f"cat /proc/$(cat /run/libvirt/qemu/{NAME}.pid)/attr/apparmor/current")
    assert profile == f"libvirt-{vm.uuid} (enforce)"
    for host in hosts.values():
        assert host.run("ls /etc/pki/qemu/blixard") == ""
        assert denials(host) == []


def test_a_migration_onto_a_replica_is_undone_and_completed_under_apparmor(
    hosts: dict[str, RealHost], tmp_path: Path
) -> None:
    """With two disks, libvirt rewrites the profile between the merges of their overlays."""
    image = tmp_path / "writing.img"
    image.write_bytes(boot_sector(writing=True))
    spec = VmSpec(
        name=NAME,
        image="writing",
        memory_mib=64,
        disk_mib=64,
        disks=(DiskSpec(volume="data", size_mib=16),),
        protect=Protect(copies=1),
    )
    with hosts["host1"].client() as client:
        client.upload_image(image, "writing", "1")
        vm = client.create_vm(spec, power=Power.RUNNING)
        client.wait_vm(NAME, [WaitCondition.RUNNING], timeout_seconds=900)
        source, directory = hosts[vm.node], f"/var/lib/blixard/vms/{vm.uuid}"
        wait_until(
            lambda: (client.migrate_vm(NAME, dry_run=True).replica or ReplicaUse()).used,
            seconds=TIMEOUT_SECONDS,
            poll_seconds=0.5,
        )

        slow = client.migrate_vm(NAME, mib_per_second=1)
        wait_until(
            lambda: "overlay-" in source.run(f"virsh dumpxml {NAME}"),
            seconds=TIMEOUT_SECONDS,
            poll_seconds=0.5,
        )
        client.cancel_operation(slow.id)
        assert client.wait_operation(slow.id, timeout_seconds=900).state is OperationState.CANCELLED
        assert "overlay-" not in source.run(f"virsh dumpxml {NAME}; ls {directory}")
        counted = len(counts(wait_for_count(source, vm.uuid)))
        wait_until(
            lambda: len(counts(wait_for_count(source, vm.uuid))) > counted + 1,
            seconds=TIMEOUT_SECONDS,
            poll_seconds=0.5,
        )

        operation = client.wait_operation(client.migrate_vm(NAME).id, timeout_seconds=900)
    assert operation.state is OperationState.COMPLETED, operation.message
    assert operation.replica is not None and operation.replica.used, operation.replica
    assert boots([wait_for_count(hosts[operation.target], vm.uuid)]) == 0
    for host in hosts.values():
        assert denials(host) == []
