"""Failover to a replica and the return of the old host, with the real loops in one process."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest

from blixard.hypervisor.fake import FakeBackend, content
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.standby import Protect, ReportStandbys
from blixard.model.vm import DiskSpec, Power, VmState
from blixard.model.vm_recovery import OldDiskRecord
from blixard.model.volume import MIB
from blixard.reconcile.replication import old_disk_loop, plan, source_loop
from blixard.reconcile.vm import worker
from blixard.reconcile.vm.lost_disks import DiskPresence
from blixard.scheduler.replication.failover import plan_failover
from tests.replication.test_replication import VOLUME, Guest, guest

__all__ = ["guest"]


@pytest.fixture(autouse=True)
def _short_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker, "RETRY_SECONDS", (0.01,))
    monkeypatch.setattr(old_disk_loop, "RETRY_SECONDS", (0.01,))


async def with_volume(guest: Guest) -> None:
    guest.change(spec={"disks": (DiskSpec(volume="data", size_mib=4),)}, volumes=(VOLUME,))
    await guest.until(lambda: guest.replica.volumes == (VOLUME.uuid,))
    content.write(guest.hosts["n1"].layout.volume(VOLUME.uuid), MIB, b"on the volume")
    await guest.replicate()


async def stop_source(guest: Guest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Stop the daemon of the VM's node without a final replication. The guest keeps running."""
    monkeypatch.setattr(source_loop, "LAST_CHANGES_SECONDS", 0)
    await guest.hosts[guest.vm.node].stop()
    guest.hosts.commit(c.NoteSilence(node=guest.vm.node, silent=True))


def fail_over(guest: Guest) -> None:
    state = guest.hosts.state
    guest.hosts.commit(plan_failover(state, guest.vm, node="", host_is_off=True, force=False).body)


async def wait_running(guest: Guest) -> None:
    await guest.until(lambda: guest.vm.state is VmState.RUNNING)


async def restart_source(guest: Guest) -> OldDiskRecord:
    """Restart n1, and return the old disk once n1 has set it aside."""
    guest.hosts.commit(c.NoteSilence(node="n1", silent=False))
    await guest.hosts["n1"].start()
    await guest.until(
        lambda: not any(old_disk.awaited for old_disk in guest.hosts.state.old_disks.values())
    )
    (old,) = guest.hosts.state.old_disks.values()
    return old


async def test_old_guest_is_stopped_and_its_disks_are_kept_until_deleted(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    hosts = guest.hosts
    await with_volume(guest)
    replicated, replica_node = guest.disks(), guest.replica.node
    await stop_source(guest, monkeypatch)
    guest.write(0, b"after the last replication")
    last = guest.disks()
    fail_over(guest)
    await wait_running(guest)
    assert (guest.vm.node, guest.disks()) == (replica_node, replicated)

    old = await restart_source(guest)
    assert list(await hosts.domain_states(guest.uuid)) == [replica_node]
    assert guest.uuid not in hosts["n1"].permits.epochs

    def old_contents() -> list[tuple[int, dict[int, bytes]]]:
        return [
            (disk.size_bytes, disk.blocks())
            for disk in map(content.DiskContent, map(Path, old.paths))
        ]

    assert (old_contents(), old.size_bytes > 0) == (last, True)
    await guest.wait_replicated()
    for target in ("n1", replica_node):
        assert (await hosts.wait_finished(hosts.migrate("web1", target))).state == "completed"
        assert (guest.disks(), old_contents()) == (replicated, last)
    hosts.commit(c.DeleteOldDisk(id=old.id))
    await guest.until(lambda: not hosts.state.old_disks)
    assert not list(hosts["n1"].root.glob("v*/old-*"))


async def test_guest_keeps_its_io_limits(guest: Guest, monkeypatch: pytest.MonkeyPatch) -> None:
    guest.change(spec={"disk_limit_iops": 500})
    await guest.replicate()
    await stop_source(guest, monkeypatch)
    fail_over(guest)
    await wait_running(guest)
    assert guest.vm.node != "n1"
    booted = guest.hosts[guest.vm.node].backend._records[guest.uuid].booted
    assert booted is not None
    assert booted.io_limits.disk_iops == 500


@pytest.mark.parametrize("start_hangs", [False, True])
async def test_initial_transfer_waits_a_limited_time_for_a_failed_over_guest(
    guest: Guest, monkeypatch: pytest.MonkeyPatch, start_hangs: bool
) -> None:
    deferred, may_start = asyncio.Event(), asyncio.Event()
    start = FakeBackend.start

    async def slow_start(backend: FakeBackend, uuid: str) -> None:
        if uuid == guest.uuid:
            await may_start.wait()
        await start(backend, uuid)

    def is_starting(vm: VmRecord, now_ms: int) -> bool:
        if result := plan.is_starting_after_failover(vm, 0):  # the test's log starts at time 0
            deferred.set()
        return result

    def has_new_replica() -> bool:
        return any(replica.is_whole for replica in guest.hosts.state.vms[other.uuid].kept_standbys)

    monkeypatch.setattr(FakeBackend, "start", slow_start)
    monkeypatch.setattr(source_loop, "is_starting_after_failover", is_starting)
    monkeypatch.setattr(source_loop, "FAILOVER_START_SECONDS", 0.05 if start_hangs else 3600)
    await stop_source(guest, monkeypatch)
    fail_over(guest)
    other = await guest.hosts.vm("web2", node=guest.vm.node, protect=Protect(copies=1))
    await deferred.wait()
    assert not has_new_replica()
    if not start_hangs:
        may_start.set()
    await guest.until(has_new_replica)
    assert (guest.vm.state is VmState.RUNNING) is not start_hangs
    may_start.set()


@pytest.mark.parametrize("command", [c.FinishRecovery, c.ReportOldDisk, c.ReportSplitBrain])
async def test_step_whose_command_is_lost_is_safely_repeated(
    guest: Guest, monkeypatch: pytest.MonkeyPatch, command: type
) -> None:
    await with_volume(guest)
    replicated, log, lost = guest.disks(), guest.hosts.log, []
    propose = log.propose

    def losing(body: c.Body, proposer: str) -> Outcome:
        if isinstance(body, command) and len(lost) < 2:
            lost.append(body)
            raise BlixardError(Code.UNAVAILABLE, "no leader")
        return propose(body, proposer)

    monkeypatch.setattr(log, "propose", losing)
    await stop_source(guest, monkeypatch)
    fail_over(guest)
    await wait_running(guest)
    old = await restart_source(guest)
    assert (guest.disks(), len(old.paths), len(lost)) == (replicated, 2, 2)
    assert old.split_brain_at_ms, "the guest had kept running on n1"


async def test_a_host_that_really_was_off_reports_no_split_brain(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await stop_source(guest, monkeypatch)
    backend = FakeBackend(guest.hosts["n1"].root / "fake")
    await backend.open()
    await backend.destroy(guest.uuid)
    await backend.close()
    fail_over(guest)
    await wait_running(guest)
    assert not (await restart_source(guest)).split_brain_at_ms


async def test_replica_newer_than_its_record_is_used_and_reported(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    recorded = guest.replica
    guest.write(0, b"newer")
    await guest.replicate()
    newer, replicated = guest.replica, guest.disks()
    await stop_source(guest, monkeypatch)
    guest.hosts.commit(ReportStandbys(uuid=guest.uuid, epoch=0, standbys=(recorded,)))
    fail_over(guest)
    await wait_running(guest)
    assert (guest.disks(), guest.vm.recovery.copy_at_ms) == (replicated, newer.taken_at_ms)
    await restart_source(guest)


async def test_lost_disk_is_not_recreated_and_the_replica_is_kept(guest: Guest) -> None:
    host, replicated = guest.hosts["n1"], guest.disks()
    await host.backend.undefine(guest.uuid, str(host.layout.vm(guest.uuid).directory))
    guest.change(power=Power.RUNNING)
    await guest.until(lambda: guest.vm.state is VmState.FAILED)
    assert "blixard vm recover web1" in guest.vm.report.message
    assert not host.layout.vm(guest.uuid).disk.exists()
    body = c.RecoverVm(uuid=guest.uuid, expect_revision=guest.vm.revision, node=guest.replica.node)
    guest.hosts.commit(body)
    await wait_running(guest)
    assert guest.disks() == replicated
    await guest.until(lambda: not guest.hosts.state.old_disks)


async def test_vm_whose_domain_and_disk_are_gone_is_not_reported_as_running(
    guest: Guest,
) -> None:
    host = guest.hosts["n1"]
    async with host.vm_locks.lock(guest.uuid):  # hide the guest's end from the VM worker
        await host.backend.undefine(guest.uuid, str(host.layout.vm(guest.uuid).directory))
    await guest.until(lambda: guest.vm.state is VmState.FAILED)
    assert "blixard vm recover web1" in guest.vm.report.message


async def test_disk_that_disappears_just_after_its_domain_is_not_recreated(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, check_disk = guest.hosts["n1"], DiskPresence.require_all
    disk = host.layout.vm(guest.uuid).disk

    async def pass_once(*_: object) -> None:
        monkeypatch.setattr(DiskPresence, "require_all", check_disk)

    monkeypatch.setattr(DiskPresence, "require_all", pass_once)
    await host.backend.undefine(guest.uuid, str(disk.parent))
    guest.change(power=Power.RUNNING)
    await guest.until(lambda: guest.vm.state is VmState.FAILED)
    assert "blixard vm recover web1" in guest.vm.report.message
    assert not disk.exists()


async def test_failover_to_a_missing_replica_starts_no_guest(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    replica_host = guest.hosts[guest.replica.node]
    await stop_source(guest, monkeypatch)
    # The replica node may still be handling the source's last connection.
    async with replica_host.replicas.open_replica(guest.uuid) as replica:
        shutil.rmtree(replica.directory)
    fail_over(guest)
    await guest.until(lambda: guest.vm.state is VmState.FAILED)
    assert guest.vm.report.message.startswith("failed to promote the VM's replica: ")
    assert not replica_host.layout.vm(guest.uuid).disk.exists()
    assert (await restart_source(guest)).paths, "the only remaining disk is kept"
    guest.hosts.commit(c.DeleteVm(uuid=guest.uuid, stop_force=True, stop_timeout_seconds=0))
    await guest.until(lambda: not guest.hosts.state.vms)
    assert guest.hosts.state.old_disks


async def test_failover_replaces_files_of_an_unfinished_migration_to_the_replica_node(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await with_volume(guest)
    hosts, replicated, replica_node = guest.hosts, guest.disks(), guest.replica.node
    monkeypatch.setattr(source_loop, "LAST_CHANGES_SECONDS", 0)
    await hosts["n1"].stop()
    key = hosts.migrate("web1", replica_node)
    await guest.until(lambda: hosts.state.operations[key].state == "transferring")
    hosts.commit(c.NoteSilence(node="n1", silent=True))
    fail_over(guest)
    await wait_running(guest)
    assert ((await hosts.wait_finished(key)).state, guest.disks()) == ("failed", replicated)
    assert len((await restart_source(guest)).paths) == 2
    assert await hosts.running(guest.uuid) == [replica_node]
