"""The verification after a failover, with the real loops of three hosts in one process."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.hypervisor.fake import content
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.standby import Protect
from blixard.model.verification import ReportVerification, VerificationRecord, VerificationState
from blixard.model.vm import Power, VmState
from blixard.model.volume import MIB
from blixard.reconcile.vm import promote_replica
from blixard.replication import promoted, promotion, verifying
from blixard.replication.promoted import PromotedDisks
from blixard.services.views import records as views
from blixard.state.disk_moves import move_blocker
from blixard.state.pools.disks import disks_of
from blixard.state.replication.last_copies import vms_with_last_replica_on
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.verification import is_verifying, verification_of
from tests.reconcile.migration.test_snapshots import revert, snapshot
from tests.replication.test_damage import damaged_vms
from tests.replication.test_failover import wait_running, with_volume
from tests.replication.test_replication import VOLUME, Guest, guest
from tests.replication.test_verify import flip_in
from tests.support.waiting import until

__all__ = ["guest"]


class Failover:
    """A VM with replicas on n2 and n3. Its verification reads one extent for each `step`."""

    def __init__(self, guest: Guest) -> None:
        self.guest, self.hosts = guest, guest.hosts
        self.good = guest.disks()
        self.slices = asyncio.Semaphore(0)

    @property
    def record(self) -> VerificationRecord:
        record = verification_of(self.guest.vm)
        assert record is not None
        return record

    async def damage(self, data: bytes = b"z" * 99) -> Path:
        """Flip a bit of that data in the replica on n2, and return the replica's directory."""
        store = self.hosts["n2"].replicas
        async with store.open_replica(self.guest.uuid) as replica:
            await store.load(replica)
            await replica.merge()
            (disk,) = (p for p in replica.directory.glob("disk-*") if data in p.read_bytes())
            flip_in(disk, data)
        return disk.parent

    def request(self, node: str) -> None:
        vm = self.guest.vm
        self.hosts.commit(c.RecoverVm(uuid=vm.uuid, expect_revision=vm.revision, node=node))

    async def to(self, node: str) -> None:
        self.request(node)
        await wait_running(self.guest)

    async def step(self) -> None:
        before = self.record
        self.slices.release()
        await self.guest.until(lambda: self.record != before)

    def let_run(self) -> None:
        for _ in range(1000):
            self.slices.release()

    async def result(self) -> VerificationState:
        self.let_run()
        await self.guest.until(lambda: not is_verifying(self.guest.vm))
        return self.record.state


@pytest.fixture
async def failover(guest: Guest, monkeypatch: pytest.MonkeyPatch) -> Failover:
    await with_volume(guest)
    guest.write(8 * MIB, b"m" * MIB)
    guest.write(16 * MIB, b"z" * BLOCK_BYTES)
    guest.change(spec={"protect": Protect(copies=2, every_seconds=3600)})
    await guest.wait_replicated(2)
    await guest.replicate()
    failover, verify_slice = Failover(guest), PromotedDisks.verify_slice

    async def gated(*arguments: Any) -> VerificationRecord:
        await failover.slices.acquire()
        return await verify_slice(*arguments)

    monkeypatch.setattr(PromotedDisks, "verify_slice", gated)
    monkeypatch.setattr(promotion, "SMALL_BYTES", 0)
    monkeypatch.setattr(promoted, "SLICE_SECONDS", 0)
    monkeypatch.setattr(promoted, "STEP_BYTES", 1)
    monkeypatch.setattr(verifying, "_CONCURRENT_READS", 1)
    return failover


async def test_guest_starts_before_any_data_is_read(guest: Guest, failover: Failover) -> None:
    host, calls = guest.hosts["n2"], list[str]()
    host.faults.failure = lambda call, _: calls.append(call)
    await failover.to("n2")
    assert not [call for call in calls if call.endswith(":read")]
    await failover.step()
    status = views.status(guest.vm, guest.hosts.state).protection
    assert status is not None
    assert status.verification is not None
    assert status.verification.verified_bytes == MIB
    assert "verifying the disks after the failover: 4" in status.message

    assert await failover.result() is VerificationState.PASSED
    assert failover.record.verified_bytes == 2 * MIB + 2 * BLOCK_BYTES
    assert not [chain for chain in await host.backend.chains(guest.uuid) if "verify" in chain]
    await until(lambda: not list(host.layout.vms.glob("*/verify*")), "the checksums are removed")


async def test_other_copies_are_kept_until_the_end(guest: Guest, failover: Failover) -> None:
    hosts, kept = guest.hosts, guest.vm.standby_on("n3")
    await failover.to("n2")
    await guest.until(lambda: all(old.paths for old in hosts.state.old_disks.values()))
    (old,) = hosts.state.old_disks.values()
    hosts.commit(c.DeleteOldDisk(id=old.id))
    guest.write(0, b"new")
    await failover.step()
    await guest.replicate()
    assert (guest.vm.kept_standbys, await guest.promoted_disks("n3")) == ((kept,), failover.good)
    assert Path(old.paths[0]).exists()
    assert "web1" in vms_with_last_replica_on(hosts.state, "n3")
    assert "verified" in move_blocker(hosts.state, disks_of(hosts.state, guest.vm)[0], guest.vm)

    await failover.result()
    await guest.wait_replicated(2)
    await guest.until(lambda: not hosts.state.old_disks)
    assert await guest.promoted_disks("n3") == guest.disks()


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_writes_snapshots_and_restarts_neither_cause_nor_hide_damage(
    guest: Guest, failover: Failover, is_damaged: bool
) -> None:
    host = guest.hosts["n2"]
    if is_damaged:
        await failover.damage()
    await failover.to("n2")
    guest.write(5, b"before the first read")
    await failover.step()
    guest.write(8 * MIB + 5, b"into a block with a checksum")
    guest.write(30 * MIB, b"into a new block")
    content.zero(host.layout.volume(VOLUME.uuid), MIB, BLOCK_BYTES)
    await snapshot(guest.hosts, guest.uuid)
    await host.stop()
    await host.start()
    guest.change(power=Power.STOPPED, stop_timeout_seconds=60)
    await guest.until(lambda: guest.vm.state is VmState.STOPPED)
    await failover.step()
    assert failover.record.verified_bytes == 2 * MIB - 2 * BLOCK_BYTES, "nothing was read twice"
    assert await failover.result() == ("damaged" if is_damaged else "passed")


async def test_damage_is_reported_and_the_kept_replica_replaces_the_disks(
    guest: Guest, failover: Failover
) -> None:
    await failover.damage()
    await failover.damage(b"on the volume")
    await failover.to("n2")
    assert await failover.result() is VerificationState.DAMAGED
    assert views.status(guest.vm, guest.hosts.state).disk_damage == (
        f"the root disk has corrupt data at byte {16 * MIB} of the disk; "
        f"volume data has corrupt data at byte {MIB} of the disk"
    )
    assert (guest.vm.state, damaged_vms(guest)["disk"]) == (VmState.RUNNING, 1)
    assert "web1" in vms_with_last_replica_on(guest.hosts.state, "n1")

    guest.change(power=Power.STOPPED, stop_timeout_seconds=60)
    await guest.until(lambda: guest.vm.state is VmState.STOPPED)
    guest.change(power=Power.RUNNING)
    await guest.until(lambda: "blixard vm recover web1" in guest.vm.report.message)
    await guest.replicate()
    await failover.to("n3")
    assert (await failover.result(), guest.disks()) == ("passed", failover.good)
    await guest.wait_replicated(2)
    assert await guest.promoted_disks("n2") == failover.good, "despite the damaged old disk there"


@pytest.mark.parametrize("has_ended", [False, True])
async def test_turning_replication_off_accepts_the_disks(
    guest: Guest, failover: Failover, has_ended: bool
) -> None:
    await failover.damage()
    await failover.to("n2")
    if has_ended:
        await failover.result()
    guest.change(spec={"protect": Protect()})
    await guest.until(lambda: failover.record.state is VerificationState.CANCELLED)
    guest.change(spec={"protect": Protect(copies=1, every_seconds=3600)})
    await guest.wait_replicated()
    assert not known_damage(guest.vm)


@pytest.mark.parametrize("event", ["crash", "revert", "detach", "lost note", "lost checksums"])
async def test_data_that_cannot_be_compared_is_neither_damaged_nor_verified(
    guest: Guest, failover: Failover, event: str
) -> None:
    host = guest.hosts["n2"]
    await failover.to("n2")
    guest.write(8 * MIB, b"new")
    if event == "crash":
        await host.backend.crash(guest.uuid)
    elif event == "revert":
        await snapshot(guest.hosts, guest.uuid)
        await revert(guest.hosts, guest.uuid)
    elif event == "detach":
        guest.change(spec={"disks": ()})
    else:
        files = host.layout.vm(guest.uuid)
        (files.verify_note if event == "lost note" else files.checksums("root")).unlink()
    assert await failover.result() is VerificationState.INCOMPLETE
    await guest.wait_replicated(2)


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_migration_waits_and_never_replaces_the_last_intact_replica(
    guest: Guest, failover: Failover, is_damaged: bool
) -> None:
    hosts = guest.hosts
    if is_damaged:
        await failover.damage()
    await failover.to("n2")
    key = hosts.migrate("web1", "n3")
    await failover.step()
    await guest.until(lambda: "after the failover: 4" in hosts.state.operations[key].message)
    await failover.result()
    assert (await hosts.wait_finished(key)).state == ("failed" if is_damaged else "completed")
    assert (await guest.promoted_disks("n3") if is_damaged else guest.disks()) == failover.good


async def test_waiting_migration_ends_with_a_forced_stop(guest: Guest, failover: Failover) -> None:
    await failover.to("n2")
    key = guest.hosts.migrate("web1", "n3")
    await guest.until(lambda: "verifying" in guest.hosts.state.operations[key].message)
    guest.change(power=Power.STOPPED, stop_force=True)
    assert (await guest.hosts.wait_finished(key)).state == "cancelled"


async def test_second_failover_uses_the_kept_replica_and_verifies_it(
    guest: Guest, failover: Failover
) -> None:
    await failover.damage()
    await failover.to("n2")
    await failover.step()
    await failover.to("n3")
    first = failover.record
    assert (first.verified_bytes, guest.disks()) == (0, failover.good)
    assert await failover.result() is VerificationState.PASSED
    late = ReportVerification(uuid=guest.uuid, epoch=2, previous=first, verification=first)
    assert guest.hosts.log.propose(late, "n2").code is Code.PERMISSION_DENIED
    assert guest.hosts.log.propose(late, "n3").code is Code.CONFLICT


@pytest.mark.parametrize(("failures", "result"), [(1, "passed"), (2, "damaged")])
async def test_read_error_is_damage_only_if_it_repeats(
    guest: Guest, failover: Failover, failures: int, result: str
) -> None:
    await failover.to("n2")
    errors = [BlixardError(Code.FAILED_PRECONDITION, "Input/output error")] * failures
    guest.hosts["n2"].faults.failure = lambda call, _: (
        errors.pop() if errors and call == "checkpoint:read" else None
    )
    assert await failover.result() == result


async def test_verification_that_cannot_run_shows_its_error_and_continues(
    guest: Guest, failover: Failover
) -> None:
    await failover.to("n2")
    errors = {"checkpoint": BlixardError(Code.UNAVAILABLE, "libvirt does not respond")}
    guest.hosts["n2"].faults.failure = lambda call, _: errors.get(call)
    failover.let_run()
    await guest.until(lambda: failover.record.error == "libvirt does not respond")
    errors.clear()
    assert (await failover.result(), failover.record.error) == ("passed", "")


async def test_full_check_shows_its_progress(
    guest: Guest, failover: Failover, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def slow(*arguments: Any) -> None:
        await guest.until(lambda: "verifying all data: 0.0 % of 2." in guest.vm.report.message)
        await verifying.verify_data(*arguments)

    monkeypatch.setattr(promotion, "verify_data", slow)
    monkeypatch.setattr(promote_replica, "PROGRESS_SECONDS", 0.01)
    monkeypatch.setattr(promotion, "SMALL_BYTES", 1 << 40)
    await failover.damage()
    failover.request("n2")
    await guest.until(lambda: guest.vm.state is VmState.FAILED)
    assert "has corrupt data" in guest.vm.report.message


async def test_replica_node_reports_that_it_would_read_all_data(guest: Guest) -> None:
    assert not guest.replica.full_read_reason
    host = guest.hosts[guest.replica.node]
    await host.stop()
    host.scrub_interval_seconds = 0
    await host.start()
    await guest.replicate()
    assert guest.replica.full_read_reason == "scrubs are turned off"
