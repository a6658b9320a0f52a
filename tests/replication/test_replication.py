"""Replication through a VM's lifecycle, with the real loops of several hosts in one process."""

from __future__ import annotations

import asyncio
import shutil
import socket
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts, QuotaRecord
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import Protect, StandbyRecord
from blixard.model.vm import DiskSpec, Power, VmState
from blixard.model.volume import MIB, VolumeRecord
from blixard.reconcile.host import guest_shutdown
from blixard.reconcile.replication import plan as replication_plan
from blixard.reconcile.replication import source_loop
from blixard.replication import sending
from blixard.replication.store import ReplicaStore
from blixard.services.views.replication import replication_status
from tests.support.clusters.in_process_hosts import Hosts
from tests.support.waiting import until

VOLUME = VolumeRecord(
    name="data", uuid="22222222-2222-2222-2222-222222222222", node="n1", size_mib=4
)


class Guest:
    """A replicated VM on n1. The interval is long, so that the tests trigger each checkpoint."""

    def __init__(self, hosts: Hosts, uuid: str, scratch: Path) -> None:
        self.hosts, self.uuid, self._scratch = hosts, uuid, scratch

    @property
    def vm(self) -> VmRecord:
        return self.hosts.state.vms[self.uuid]

    @property
    def replica(self) -> StandbyRecord:
        return self.vm.kept_standbys[0]

    @property
    def sent(self) -> list[tuple[int, bool]]:
        return self.hosts[self.vm.node].sent

    def write(self, offset: int, data: bytes) -> None:
        content.write(self.hosts[self.vm.node].layout.vm(self.uuid).disk, offset, data)

    def change(self, *, spec: dict[str, Any] | None = None, **body: Any) -> None:
        new = replace(self.vm.spec, **spec or {})
        self.hosts.commit(
            c.ChangeVm(uuid=self.uuid, expect_revision=self.vm.revision, spec=new, **body)
        )

    async def until(self, condition: Callable[[], object]) -> None:
        await self.hosts.until(lambda: bool(condition()))

    async def wait_replicated(self, count: int = 1) -> None:
        def condition() -> bool:
            replicas = self.vm.kept_standbys
            new = [
                replica
                for replica in replicas
                if replica.is_whole and replica.epoch == self.vm.permit_epoch
            ]
            return len(new) == len(replicas) == count

        await self.until(condition)

    async def replicate(self) -> None:
        await self.hosts[self.vm.node].source_loop.send_last_changes(self.uuid)

    def disks(self, layout: Layout | None = None) -> list[tuple[int, dict[int, bytes]]]:
        layout = layout or self.hosts[self.vm.node].layout
        volumes = (self.hosts.state.volumes[disk.volume].uuid for disk in self.vm.spec.disks)
        paths = (layout.vm(self.uuid).disk, *map(layout.volume, volumes))
        return [(disk.size_bytes, disk.blocks()) for disk in map(content.DiskContent, paths)]

    async def promoted_disks(self, node: str = "") -> list[tuple[int, dict[int, bytes]]]:
        """Return the disks that a failover would produce from the replica node's current files."""
        host, layout = self.hosts[node or self.replica.node], Layout(self._scratch / "elsewhere")
        shutil.rmtree(layout.vms.parent, ignore_errors=True)
        async with host.replicas.open_replica(self.uuid):
            shutil.copytree(host.layout.replicas, layout.replicas)
        store = ReplicaStore(layout, host.backend, lambda _: self._scratch / "tiny")
        await store.promote(self.vm, [VOLUME.uuid])
        return self.disks(layout)


@pytest.fixture
async def guest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Guest]:
    monkeypatch.setattr(replication_plan, "RETRY_SECONDS", (0.02,))
    (tmp_path / "tiny").write_bytes(b"i" * 512)
    hosts = Hosts(tmp_path)
    await hosts.start()
    vm = await hosts.vm(disk_mib=64, protect=Protect(copies=1, every_seconds=3600))
    vm_guest = Guest(hosts, vm.uuid, tmp_path)
    await vm_guest.wait_replicated()
    vm_guest.write(0, b"a" * MIB)
    await vm_guest.replicate()
    yield vm_guest
    monkeypatch.setattr(source_loop, "LAST_CHANGES_SECONDS", 0)
    await hosts.stop()


class FaultyProxy:
    """A proxy before a replica node that injects the fault `then` once `after` bytes have
    passed.
    """

    def __init__(self, guest: Guest, replica_node: str, after: int, then: str) -> None:
        self._replica_node, self._after, self._then = replica_node, after, then
        self._defects = guest.hosts[replica_node].defects
        self._transport = guest.hosts[replica_node].replica_transport
        self.reached = asyncio.Event()
        self._tasks: list[asyncio.Future[Any]] = []
        guest.hosts[guest.vm.node].replica_transport.tamper = self._intercept

    def _intercept(self, replica_node: str, sender: socket.socket) -> socket.socket:
        if replica_node != self._replica_node or self._tasks:
            return sender
        ours, theirs = socket.socketpair()
        ours.setblocking(False)
        sender.setblocking(False)
        self._tasks.append(
            spawn(self._relay(sender, ours), name="between", on_failure=self._defects.append)
        )
        return theirs

    async def _relay(self, sender: socket.socket, replica_node: socket.socket) -> None:
        loop = asyncio.get_running_loop()

        async def relay_replies() -> None:
            while data := await loop.sock_recv(replica_node, BLOCK_BYTES):
                await loop.sock_sendall(sender, data)

        with sender, replica_node:
            answers, passed = (
                spawn(relay_replies(), name="answers", on_failure=lambda error: None),
                0,
            )
            try:
                while data := await loop.sock_recv(sender, BLOCK_BYTES):
                    passed += len(data)
                    if passed > self._after and not self.reached.is_set():
                        self.reached.set()
                        if self._then == "cut":
                            return
                        if self._then == "freeze":
                            self._transport.admit = None
                            await answers
                        data = data[:-1] + bytes([data[-1] ^ 1])
                    await loop.sock_sendall(replica_node, data)
            except OSError:
                return
            finally:
                answers.cancel()
                await asyncio.gather(answers, return_exceptions=True)


async def test_only_changes_are_sent_and_no_zeros(guest: Guest) -> None:
    guest.write(8 * MIB, b"b" * (2 * MIB))
    guest.write(0, bytes(4 * MIB))
    await guest.replicate()
    assert 2 * MIB < guest.sent[-1][0] < 2.01 * MIB
    before = guest.replica
    await guest.replicate()
    assert guest.sent[-1][0] < 1024
    assert guest.replica.checkpoint == before.checkpoint
    assert await guest.promoted_disks() == guest.disks()


async def test_each_interval_commits_one_command_for_all_replicas(guest: Guest) -> None:
    guest.change(spec={"protect": Protect(copies=2, every_seconds=1)})
    await guest.wait_replicated(2)
    await guest.replicate()
    guest.write(MIB, b"b" * MIB)
    first, attempts = guest.hosts.log.applied.value, len(guest.sent)
    await guest.until(lambda: guest.hosts.log.applied.value == first + 2)
    assert len(guest.sent) - attempts >= 4
    assert await guest.promoted_disks("n2") == await guest.promoted_disks("n3") == guest.disks()


async def test_update_that_waited_for_a_change_is_reported_in_its_interval(guest: Guest) -> None:
    first, attempts = guest.replica, len(guest.sent)
    guest.change(spec={"disk_mib": 128}, disk_bytes=128 * MIB)
    await until(lambda: len(guest.sent) > attempts, "an update ends without a report")
    async with guest.hosts["n1"].vm_locks.lock(guest.uuid):  # keeps the next change pending
        guest.change(spec={"protect": Protect(copies=1, every_seconds=3599)})
        await guest.until(lambda: guest.replica != first)
        older = guest.replica
    await guest.until(lambda: guest.replica != older)


async def test_a_stop_sends_the_last_changes_first_and_then_nothing(guest: Guest) -> None:
    guest.write(MIB, b"final write")
    guest.change(power=Power.STOPPED, stop_timeout_seconds=60)
    await guest.until(lambda: guest.vm.state is VmState.STOPPED)
    replica = guest.replica
    await guest.until(lambda: replication_plan.is_current(guest.vm, guest.replica))
    assert replica.checkpoint
    assert guest.sent[-1][0] < 1024 < guest.sent[-2][0]
    attempts = len(guest.sent)
    await guest.replicate()
    await guest.hosts["n1"].stop()
    await guest.hosts["n1"].start()
    await asyncio.sleep(0)
    await guest.replicate()
    assert len(guest.sent) == attempts
    status = replication_status(guest.vm, guest.hosts.state, replica.taken_at_ms + 10**10)
    assert status is not None
    assert (status.age_seconds, status.late) == (0, False)
    assert await guest.promoted_disks() == guest.disks()


async def test_replica_of_a_stopped_vm_is_late_while_its_node_is_unreachable(guest: Guest) -> None:
    guest.change(power=Power.STOPPED, stop_timeout_seconds=60)
    await guest.until(lambda: replication_plan.is_current(guest.vm, guest.replica))
    for silent, age in ((True, 5), (False, 0)):
        guest.hosts.commit(c.NoteSilence(node=guest.replica.node, silent=silent))
        status = replication_status(guest.vm, guest.hosts.state, guest.replica.taken_at_ms + 5000)
        assert status is not None
        assert (status.late, status.age_seconds) == (silent, age)


async def test_stopping_daemon_sends_the_last_changes_and_resumes_its_chain(
    guest: Guest,
) -> None:
    guest.write(MIB, b"final write")
    await guest.hosts["n1"].stop()
    assert await guest.promoted_disks() == guest.disks()
    before = guest.replica
    await guest.hosts["n1"].start()
    await guest.until(lambda: guest.replica != before)
    assert guest.sent[-1][0] < 1024


async def shut_guests_down(guest: Guest, seconds: float = 300) -> None:
    host = guest.hosts["n1"]
    await host.vms.close()
    deadline = asyncio.get_running_loop().time() + seconds
    await guest_shutdown.GuestShutdown(host.vms._ports, deadline, lambda _uuid: True).run()


async def test_host_shutdown_replicates_what_the_guest_writes_while_shutting_down(
    guest: Guest,
) -> None:
    host = guest.hosts["n1"]

    def write_and_shut_down(_uuid: str) -> bool:
        guest.write(MIB, b"final write")
        return False

    host.faults.ignores_power_button = write_and_shut_down
    await shut_guests_down(guest)
    assert await host.domain_state(guest.uuid) is DomainState.STOPPED
    assert await guest.promoted_disks() == guest.disks()
    assert guest.vm.state is VmState.RUNNING, "otherwise the VM would stay stopped after the reboot"


async def test_guest_that_ignores_shutdown_delays_its_host_only_until_the_timeout(
    guest: Guest,
) -> None:
    host = guest.hosts["n1"]
    host.faults.ignores_power_button = lambda _uuid: True
    guest.write(MIB, b"so far")
    await shut_guests_down(guest, seconds=0.05)
    assert await host.domain_state(guest.uuid) is DomainState.STOPPED
    assert await guest.promoted_disks() == guest.disks()


@pytest.mark.parametrize("hangs", [False, True])
async def test_failed_shutdown_of_one_guest_does_not_block_the_others(
    guest: Guest, monkeypatch: pytest.MonkeyPatch, hangs: bool
) -> None:
    host = guest.hosts["n1"]
    await guest.hosts.vm("second", disk_mib=64, protect=guest.vm.spec.protect)
    monkeypatch.setattr(guest_shutdown, "ACPI_REPEAT_SECONDS", 0.01)
    shutdown, pressed, other = host.backend.shutdown, [], asyncio.Event()

    async def first_fails(uuid: str) -> None:
        pressed.append(uuid)
        if len(pressed) > 1:
            other.set()
            return await shutdown(uuid)
        if hangs:
            await other.wait()
        raise BlixardError(Code.INTERNAL, "QEMU does not answer")

    monkeypatch.setattr(host.backend, "shutdown", first_fails)
    await shut_guests_down(guest)
    assert pressed[0] == pressed[-1] != pressed[1]
    assert {await host.domain_state(uuid) for uuid in pressed} == {DomainState.STOPPED}


@pytest.mark.parametrize("loses_chain", [False, True])
async def test_interrupted_transfer_resumes_with_the_remainder(
    guest: Guest, loses_chain: bool
) -> None:
    replica_node, before = guest.hosts[guest.replica.node], guest.disks()
    guest.write(0, b"b" * (8 * MIB))
    guest.hosts["n1"].faults.loses_checkpoints = lambda uuid: loses_chain
    FaultyProxy(guest, replica_node.name, 5 * MIB + MIB // 2, "cut")
    admit = replica_node.replica_transport.admit

    async def once(*arguments: Any) -> Any:
        replica_node.replica_transport.admit = None
        assert admit is not None
        return await admit(*arguments)

    replica_node.replica_transport.admit = once
    await guest.replicate()
    assert guest.replica.error
    assert await guest.promoted_disks() == before
    guest.hosts["n1"].faults.loses_checkpoints = lambda uuid: False
    guest.write(0, b"c" * MIB)
    replica_node.replica_transport.admit = admit
    await guest.replicate()
    assert not guest.replica.error
    assert 4 * MIB < max(count for count, complete in guest.sent if complete) < 4.1 * MIB
    assert await guest.promoted_disks() == guest.disks()


async def test_data_corrupted_in_transit_is_discarded(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replication_plan, "RETRY_SECONDS", (3600,))
    before = guest.disks()
    guest.write(0, b"b" * (4 * MIB))
    FaultyProxy(guest, guest.replica.node, MIB + MIB // 2, "flip")
    await guest.replicate()
    assert guest.replica.error == "data from n1 was corrupted in transit"
    assert await guest.promoted_disks() == before


async def test_frozen_replica_node_does_not_block_the_others(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    guest.change(spec={"protect": Protect(copies=2, every_seconds=3600)})
    await guest.wait_replicated(2)
    monkeypatch.setattr(sending, "STALL_SECONDS", 0.3)
    monkeypatch.setattr(
        replication_plan, "RETRY_SECONDS", (600.0,)
    )  # a retry would report a different error
    frozen, other = (replica.node for replica in guest.vm.kept_standbys)
    before = guest.disks()
    guest.write(0, b"b" * (8 * MIB))
    proxy = FaultyProxy(guest, frozen, MIB // 2, "freeze")
    await guest.replicate()
    assert proxy.reached.is_set()
    assert guest.vm.kept_standbys[0].error == f"{frozen} has accepted no data for 0.3 seconds"
    assert await guest.promoted_disks(other) == guest.disks()
    assert await guest.promoted_disks(frozen) == before


async def test_full_replica_node_keeps_its_replica_and_reports_the_error(guest: Guest) -> None:
    def full(call: str, uuid: str) -> BlixardError | None:
        message = "writing: No space left on device"
        return (
            BlixardError(Code.RESOURCE_EXHAUSTED, message) if call == "write_disk:write" else None
        )

    replica_node, before = guest.hosts[guest.replica.node], guest.disks()
    replica_node.faults.failure = full
    guest.write(0, b"b" * (4 * MIB))
    guest.hosts["n1"].faults.loses_checkpoints = lambda uuid: True
    await guest.replicate()
    status = replication_status(guest.vm, guest.hosts.state, guest.replica.taken_at_ms + 10**8)
    assert status is not None
    assert status.late
    assert status.message.startswith(
        f"{replica_node.name}: its disk is full: writing: No space left on device"
    )
    admit, replica_node.replica_transport.admit = replica_node.replica_transport.admit, None
    async with replica_node.replicas.open_replica(guest.uuid):
        replica_node.faults.failure = lambda call, uuid: None
    assert await guest.promoted_disks() == before
    replica_node.replica_transport.admit = admit
    await guest.replicate()
    assert not guest.replica.error


async def test_damaged_replica_is_rebuilt(guest: Guest) -> None:
    async with guest.hosts[guest.replica.node].replicas.open_replica(guest.uuid) as replica:
        (delta,) = replica.directory.glob("delta-*")
        delta.unlink()
    await guest.replicate()
    assert guest.sent[-1][0] > MIB
    assert await guest.promoted_disks() == guest.disks()


async def test_full_transfer_follows_a_guest_crash(guest: Guest) -> None:
    guest.write(2 * MIB, b"b" * MIB)
    await guest.hosts["n1"].backend.crash(guest.uuid)
    await guest.until(lambda: replication_plan.is_current(guest.vm, guest.replica))
    assert guest.sent[-1][0] > 2 * MIB
    assert await guest.promoted_disks() == guest.disks()


async def test_replicas_count_against_the_quota(guest: Guest) -> None:
    quota = QuotaRecord(tenant=guest.vm.owner, limits=Amounts(disk_mib=3 * 64))
    guest.hosts.commit(c.PutQuota(quota=quota))
    guest.change(spec={"protect": Protect(copies=2, every_seconds=3600)})
    spec = replace(guest.vm.spec, protect=Protect(copies=3, every_seconds=3600))
    more = c.ChangeVm(uuid=guest.uuid, expect_revision=guest.vm.revision, spec=spec)
    refused = guest.hosts.log.propose(more, "n1")
    assert refused.field == "spec.protect"
    assert refused.message.endswith("is 192: 192 used, 64 more requested")
    grown = replace(more, spec=replace(guest.vm.spec, disk_mib=65), disk_bytes=65 * MIB)
    assert guest.hosts.log.propose(grown, "n1").message.endswith("192 used, 3 more requested")


@pytest.mark.parametrize("to_replica_node", [False, True])
async def test_replicas_follow_a_migration(guest: Guest, to_replica_node: bool) -> None:
    replica_node = guest.replica.node
    target = replica_node if to_replica_node else ({"n2", "n3"} - {replica_node}).pop()
    guest.write(MIB, b"before the move")
    await guest.hosts.wait_finished(guest.hosts.migrate("web1", target))
    await guest.wait_replicated()
    assert (guest.replica.node == replica_node) is not to_replica_node
    assert guest.sent[0][0] < MIB
    assert await guest.promoted_disks() == guest.disks()
    admit = guest.hosts[guest.replica.node].replica_transport.admit
    assert admit is not None
    for peer, epoch in (("n1", 0), ("n1", 1), (target, 0)):
        with pytest.raises(BlixardError, match="does not hold the run permit"):
            await admit(peer, guest.uuid, epoch)


async def test_replicas_follow_volume_changes_growth_and_renames(guest: Guest) -> None:
    disks = (DiskSpec(volume="data", size_mib=4),)
    guest.change(spec={"disks": disks}, volumes=(VOLUME,))
    await guest.until(lambda: guest.replica.volumes == (VOLUME.uuid,))
    content.write(guest.hosts["n1"].layout.volume(VOLUME.uuid), MIB, b"on the volume")
    guest.change(spec={"disk_mib": 128}, disk_bytes=128 * MIB, new_name="shop")
    await guest.hosts["n1"].backend.grow_disk(guest.uuid, 128 * MIB)
    guest.write(100 * MIB, b"beyond the old end")
    await guest.replicate()
    assert await guest.promoted_disks() == guest.disks()
    guest.change(spec={"disks": ()})
    await guest.until(lambda: not guest.replica.volumes)
    assert len(list(guest.hosts[guest.replica.node].layout.replicas.glob("*/disk-*"))) == 1


@pytest.mark.parametrize("deleted", [False, True])
async def test_unwanted_replicas_are_deleted(guest: Guest, deleted: bool) -> None:
    replica_node = guest.hosts[guest.replica.node]
    if deleted:
        guest.hosts.commit(c.DeleteVm(uuid=guest.uuid, stop_force=True, stop_timeout_seconds=0))
    else:
        guest.change(spec={"protect": Protect()})
    await guest.until(lambda: not guest.hosts.state.replicas_by_node)
    assert deleted or not await guest.hosts["n1"].backend.chains(guest.uuid)
    async with asyncio.timeout(30):
        while await replica_node.replicas.uuids():
            await asyncio.sleep(0.01)  # the deletion causes no event, so poll


async def test_unreachable_replica_node_is_replaced_before_its_replica_is_dropped(
    guest: Guest,
) -> None:
    old, had_complete_replica = guest.replica.node, []
    guest.hosts[old].replica_transport.admit = None
    guest.hosts.commit(
        c.NoteSilence(node=old, silent=True)
    )  # this log's clock dates the entry to 1970

    def replaced() -> bool:
        had_complete_replica.append(any(replica.is_whole for replica in guest.vm.kept_standbys))
        return guest.vm.standby_on(old) is None

    await guest.until(replaced)
    assert all(had_complete_replica)
    assert await guest.promoted_disks() == guest.disks()
    await guest.replicate()
    assert await guest.hosts["n1"].backend.chains(guest.uuid) == {
        sending.chain_for(guest.replica.node)
    }


async def test_replica_lost_while_the_vm_is_stopped_is_rebuilt(guest: Guest) -> None:
    guest.change(power=Power.STOPPED, stop_timeout_seconds=60)
    await guest.until(lambda: replication_plan.is_current(guest.vm, guest.replica))
    replica_node, lost = guest.hosts[guest.replica.node], guest.replica
    await replica_node.stop()
    shutil.rmtree(replica_node.layout.replicas)
    await replica_node.start()
    await guest.until(lambda: guest.replica.is_whole and guest.replica != lost)
    assert await guest.promoted_disks() == guest.disks()
