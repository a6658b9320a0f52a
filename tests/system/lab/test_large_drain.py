"""A VM of production size, with a replica and a backup chain, is drained on Debian 12 and 13."""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from blixard.model.operation import MigrationWay, OperationState
from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.checkpoints.filesystems import prepare_host, shared_store
from tests.system.lab.checkpoints.guest import boot_sector
from tests.system.lab.checkpoints.vm_under_test import IMAGE, NEVER, OFTEN, SECONDS, VmUnderTest
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

DISK_MIB, VOLUME_MIB = 2 * 2**20, 500 * 2**10


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabEnvironment]:
    image: Path = tmp_path_factory.mktemp("image") / "writing.img"
    image.write_bytes(boot_sector())
    with (
        shared_store() as store,
        lab_environment(
            "large", release="trixie,bookworm", prepare=partial(prepare_host, store=store)
        ) as created,
    ):
        created.make_witness_leader()
        created.client().init_vm_backup_store()
        created.client().upload_image(image, IMAGE, "1")
        yield created


@pytest.mark.parametrize("onto_replica", [True, False], ids=["onto-replica", "full-copy"])
@pytest.mark.parametrize(("node", "debian"), [("node1", "13"), ("node2", "12")])
def test_the_next_replica_and_backup_are_incremental_and_correct(
    env: LabEnvironment, node: str, debian: str, onto_replica: bool
) -> None:
    assert env.hosts[node].path("/etc/debian_version").read_text().startswith(debian)
    vm, client = (
        VmUnderTest(env, node, disk_mib=DISK_MIB, volume_mib=VOLUME_MIB),
        env.cluster_client,
    )
    try:
        vm.create()
        vm.write(2)
        assert client.backup_vm(vm.name).incremental
        replica_node, replica_files = vm.replica_host.name, vm.replica_files()
        vm.write(2)

        if not onto_replica:
            client.cordon_node(replica_node)  # A drain prefers the node that has the replica.
        drain = client.drain_node(node).operation
        assert drain is not None
        ended = client.wait_operation(drain.id, timeout_seconds=SECONDS)
        assert ended.state is OperationState.COMPLETED, ended.message
        (migration,) = (found for found in client.operations(vm=vm.name) if not found.steps)
        assert migration.way is MigrationWay.LIVE
        if onto_replica:
            assert vm.host.name == replica_node
            assert migration.replica is not None and migration.replica.used, migration.replica
            vm.until(vm.replica_files, "the disks on the source become the replica")
            replica_node, replica_files = node, vm.replica_files()
        else:
            assert vm.host.name not in {node, replica_node}
        print(f"Debian {debian}: {migration}")

        vm.write(2)
        backup = client.backup_vm(vm.name)
        assert backup.incremental
        assert backup.read_bytes < 64 * 2**20
        written_ms = int(time.time() * 1000)
        vm.replicate_every(OFTEN)
        vm.wait_for_replica(written_ms)
        vm.replicate_every(NEVER)
        vm.stop_and_compare()
        assert (vm.replica_host.name, vm.replica_files()) == (replica_node, replica_files)
    finally:
        vm.remove()
        for name in env.hosts:
            client.uncordon_node(name)
