"""The control loops of in-process hosts keep a VM's disk and boot state in a real Ceph."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from uuid import uuid4

import pytest

from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model.operation import OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.pools import PutPool
from blixard.model.replicated.secret import ceph_key_of
from blixard.model.vm import Firmware, VmState
from blixard.model.vm_recovery import RecoverVm
from blixard.model.volume import MIB
from blixard.reconcile.deletion import guest_data, upkeep
from blixard.reconcile.deletion.gate import DeletionRefusedError
from blixard.reconcile.deletion.rules import Cause
from tests.hypervisor.rbd_disks import RbdPool, own_rbd_pool
from tests.support.clusters.in_process_hosts import SECRETS, Hosts
from tests.support.storage.ceph import Ceph, rbd_pool_spec
from tests.support.waiting import until

pytestmark = pytest.mark.long

SECONDS = 180


@pytest.fixture
def pool(ceph: Ceph, rbd_pool: CephConnection) -> Iterator[RbdPool]:
    with own_rbd_pool(ceph, rbd_pool) as own:
        yield own


@pytest.fixture
async def hosts(
    tmp_path: Path, pool: RbdPool, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Hosts]:
    monkeypatch.setattr("blixard.hypervisor.ceph.probe.OPERATION_SECONDS", 15)  # for a busy machine
    hosts, connection = Hosts(tmp_path), pool.connection
    (hosts["n1"].root.parent / "tiny").write_bytes(b"\1" * 512)
    await hosts.start()
    key = SECRETS.seal(connection.key, ceph_key_of(connection.pool_id))
    hosts.commit(PutPool(spec=rbd_pool_spec(connection), id=connection.pool_id, ceph_key=key))
    await hosts.until(lambda: len(hosts.state.pools["ceph"].verified) == 3, SECONDS)
    yield hosts
    await hosts.stop()


async def test_vm_migrates_fails_over_with_its_boot_state_and_leaves_nothing(
    hosts: Hosts, pool: RbdPool
) -> None:
    uuid = (await hosts.vm(pool="ceph", disk_mib=2, firmware=Firmware.UEFI, tpm=True)).uuid
    disk = str(pool.layout.root_disk(uuid))
    assert pool.images() == ["base-tiny", f"vm-{uuid}"]
    operation = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert operation.state is OperationState.COMPLETED, operation.message

    files, driver = hosts["n2"].layout.vm(uuid), hosts["n3"].backend.storage(disk)
    files.nvram.write_bytes(b"boot entries")
    files.tpm_state.write_bytes(b"keys")
    await until(
        lambda: driver.load_state(disk, "boot"),
        "the boot state is in Ceph",
        holds=lambda saved: b"keys" in saved,
    )
    await hosts["n2"].stop()
    hosts.commit(c.NoteSilence(node="n2", silent=True), "n3")
    revision = hosts.state.vms[uuid].revision
    hosts.commit(RecoverVm(uuid=uuid, expect_revision=revision, node="n3", host_is_off=True))
    await hosts.until(lambda: hosts.state.vms[uuid].report.state is VmState.RUNNING, SECONDS)
    files = hosts["n3"].layout.vm(uuid)
    assert (files.nvram.read_bytes(), files.tpm_state.read_bytes()) == (b"boot entries", b"keys")
    assert await driver.size(disk) == 2 * MIB

    hosts.commit(c.DeleteVm(uuid=uuid, stop_force=True, stop_timeout_seconds=0))
    await hosts.until(lambda: uuid not in hosts.state.vms, SECONDS)
    assert (pool.images(), await driver.load_state(disk, "boot")) == ([], b"")


async def test_open_image_is_refused_and_passes_through_the_trash(
    hosts: Hosts, pool: RbdPool
) -> None:
    ports, uuid = hosts["n1"].vm_ports, str(uuid4())
    gate, path = ports.gate, pool.layout.volume(uuid)
    data = guest_data.volume_copies(ports.pools.paths, uuid, [path])
    async with ports.backend.storage(str(path)).open_writer(str(path), MIB, None) as writer:
        await writer.write(0, b"data")
        with pytest.raises(DeletionRefusedError, match="is in use"):
            await gate.admit(data, Cause.UNRECORDED)
    (entry_id,) = gate.trash.entries
    for to_trash, images in ((True, [f"volume-{uuid}.trash-{entry_id}"]), (False, [])):
        await upkeep.delete(gate, gate.trash.entries[entry_id], to_trash=to_trash, dry_run=False)
        assert pool.images() == images
