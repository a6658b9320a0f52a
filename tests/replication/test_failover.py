"""A VM starts from its copy, and its old host comes back: the real loops, in one process."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from blixard.hypervisor.fake import FakeBackend, content
from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.record import Outcome
from blixard.model.standby import ReportStandbys
from blixard.model.vm import DiskSpec, Power, VmState
from blixard.model.vm_recovery import OldDiskRecord
from blixard.model.volume import MIB
from blixard.reconcile.replication import old_disk_loop, source_loop
from blixard.reconcile.vm import worker
from blixard.scheduler.replication.failover import plan_failover
from tests.replication.test_replication import VOLUME, Guest, guest

__all__ = ["guest"]


@pytest.fixture(autouse=True)
def _hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker, "RETRY_SECONDS", (0.01,))
    monkeypatch.setattr(old_disk_loop, "RETRY_SECONDS", (0.01,))


async def with_volume(guest: Guest) -> None:
    guest.change(spec={"disks": (DiskSpec(volume="data", size_mib=4),)}, volumes=(VOLUME,))
    await guest.until(lambda: guest.copy.volumes == (VOLUME.uuid,))
    content.write(guest.hosts["n1"].layout.volume(VOLUME.uuid), MIB, b"on the volume")
    await guest.renew()


async def away(guest: Guest, monkeypatch: pytest.MonkeyPatch) -> None:
    """The daemon of the VM's node ends without a last word; the guest runs on."""
    monkeypatch.setattr(source_loop, "LAST_CHANGES_SECONDS", 0)
    await guest.hosts[guest.vm.node].stop()
    guest.hosts.commit(c.NoteSilence(node=guest.vm.node, silent=True))


def recover(guest: Guest) -> None:
    state = guest.hosts.state
    guest.hosts.commit(plan_failover(state, guest.vm, node="", host_is_off=True, force=False).body)


async def runs(guest: Guest) -> None:
    await guest.until(lambda: guest.vm.state is VmState.RUNNING)


async def back(guest: Guest) -> OldDiskRecord:
    """The old disk, once n1 has set it aside."""
    guest.hosts.commit(c.NoteSilence(node="n1", silent=False))
    await guest.hosts["n1"].start()
    await guest.until(lambda: not any(one.awaited for one in guest.hosts.state.old_disks.values()))
    (old,) = guest.hosts.state.old_disks.values()
    return old


async def test_the_old_guest_is_ended_and_its_disks_are_kept_until_they_are_deleted(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    hosts = guest.hosts
    await with_volume(guest)
    copied, holder = guest.disks(), guest.copy.node
    await away(guest, monkeypatch)
    guest.write(0, b"after the last copy")
    last = guest.disks()
    recover(guest)
    await runs(guest)
    assert (guest.vm.node, guest.disks()) == (holder, copied)

    old = await back(guest)
    assert list(await hosts.domain_states(guest.uuid)) == [holder]
    assert guest.uuid not in hosts["n1"].permits.epochs

    def kept() -> list[tuple[int, dict[int, bytes]]]:
        return [
            (disk.size_bytes, disk.blocks())
            for disk in map(content.DiskContent, map(Path, old.paths))
        ]

    assert (kept(), old.size_bytes > 0) == (last, True)
    await guest.whole()
    for target in ("n1", holder):
        assert (await hosts.wait_finished(hosts.migrate("web1", target))).state == "completed"
        assert (guest.disks(), kept()) == (copied, last)
    hosts.commit(c.DeleteOldDisk(id=old.id))
    await guest.until(lambda: not hosts.state.old_disks)
    assert not list(hosts["n1"].root.rglob("old-*"))


@pytest.mark.parametrize("word", [c.FinishRecovery, c.ReportOldDisk, c.ReportSplitBrain])
async def test_a_step_whose_word_is_lost_is_done_again_and_harms_nothing(
    guest: Guest, monkeypatch: pytest.MonkeyPatch, word: type
) -> None:
    await with_volume(guest)
    copied, log, lost = guest.disks(), guest.hosts.log, []
    propose = log.propose

    def losing(body: c.Body, proposer: str) -> Outcome:
        if isinstance(body, word) and len(lost) < 2:
            lost.append(body)
            raise BlixardError(Code.UNAVAILABLE, "no leader")
        return propose(body, proposer)

    monkeypatch.setattr(log, "propose", losing)
    await away(guest, monkeypatch)
    recover(guest)
    await runs(guest)
    old = await back(guest)
    assert (guest.disks(), len(old.paths), len(lost)) == (copied, 2, 2)
    assert old.split_brain_at_ms, "the guest had kept running on n1"


async def test_a_host_that_really_was_off_reports_no_split_brain(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await away(guest, monkeypatch)
    backend = FakeBackend(guest.hosts["n1"].root / "fake")
    await backend.open()
    await backend.destroy(guest.uuid)
    await backend.close()
    recover(guest)
    await runs(guest)
    assert not (await back(guest)).split_brain_at_ms


async def test_a_copy_that_is_newer_than_its_record_is_taken_and_said(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    recorded = guest.copy
    guest.write(0, b"newer")
    await guest.renew()
    newer, copied = guest.copy, guest.disks()
    await away(guest, monkeypatch)
    guest.hosts.commit(ReportStandbys(uuid=guest.uuid, epoch=0, standbys=(recorded,)))
    recover(guest)
    await runs(guest)
    assert (guest.disks(), guest.vm.recovery.copy_at_ms) == (copied, newer.taken_at_ms)
    await back(guest)


async def test_a_lost_disk_is_not_made_anew_and_the_copy_stays(guest: Guest) -> None:
    host, copied = guest.hosts["n1"], guest.disks()
    await host.backend.undefine(guest.uuid, str(host.layout.vm(guest.uuid).directory))
    guest.change(power=Power.RUNNING)
    await guest.until(lambda: guest.vm.state is VmState.FAILED)
    assert "blixard vm recover web1" in guest.vm.report.message
    assert not host.layout.vm(guest.uuid).disk.exists()
    body = c.RecoverVm(uuid=guest.uuid, expect_revision=guest.vm.revision, node=guest.copy.node)
    guest.hosts.commit(body)
    await runs(guest)
    assert guest.disks() == copied
    await guest.until(lambda: not guest.hosts.state.old_disks)


async def test_a_running_vm_whose_domain_and_disk_are_gone_is_not_called_running(
    guest: Guest,
) -> None:
    host = guest.hosts["n1"]
    async with host.vm_locks.lock(guest.uuid):  # nobody sees the guest end
        await host.backend.undefine(guest.uuid, str(host.layout.vm(guest.uuid).directory))
    await guest.until(lambda: guest.vm.state is VmState.FAILED)
    assert "blixard vm recover web1" in guest.vm.report.message


async def test_no_disk_is_made_for_one_that_goes_a_moment_after_its_domain(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, check_disk = guest.hosts["n1"], worker.check_root_disk_exists
    disk = host.layout.vm(guest.uuid).disk

    async def finds_it_still(*_: object) -> None:
        monkeypatch.setattr(worker, "check_root_disk_exists", check_disk)

    monkeypatch.setattr(worker, "check_root_disk_exists", finds_it_still)
    await host.backend.undefine(guest.uuid, str(disk.parent))
    guest.change(power=Power.RUNNING)
    await guest.until(lambda: guest.vm.state is VmState.FAILED)
    assert "blixard vm recover web1" in guest.vm.report.message
    assert not disk.exists()


async def test_a_copy_that_is_gone_starts_no_guest(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    holder = guest.hosts[guest.copy.node]
    await away(guest, monkeypatch)
    shutil.rmtree(holder.layout.replicas / guest.uuid)
    recover(guest)
    await guest.until(lambda: guest.vm.state is VmState.FAILED)
    assert guest.vm.report.message.startswith("failed to promote the VM's replica: ")
    assert not holder.layout.vm(guest.uuid).disk.exists()
    assert (await back(guest)).paths, "the one disk that is left stays"
    guest.hosts.commit(c.DeleteVm(uuid=guest.uuid, stop_force=True, stop_timeout_seconds=0))
    await guest.until(lambda: not guest.hosts.state.vms)
    assert guest.hosts.state.old_disks


async def test_what_a_move_has_brought_to_the_holder_makes_way_for_the_copy(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await with_volume(guest)
    hosts, copied, holder = guest.hosts, guest.disks(), guest.copy.node
    monkeypatch.setattr(source_loop, "LAST_CHANGES_SECONDS", 0)
    await hosts["n1"].stop()
    key = hosts.migrate("web1", holder)
    await guest.until(lambda: hosts.state.operations[key].state == "transferring")
    hosts.commit(c.NoteSilence(node="n1", silent=True))
    recover(guest)
    await runs(guest)
    assert ((await hosts.wait_finished(key)).state, guest.disks()) == ("failed", copied)
    assert len((await back(guest)).paths) == 2
    assert await hosts.running(guest.uuid) == [holder]
