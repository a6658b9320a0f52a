"""Copies follow a VM through all that happens to it: hosts with the real loops, in one process."""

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
from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts, QuotaRecord
from blixard.model.record import VmRecord
from blixard.model.standby import Protect, StandbyRecord
from blixard.model.vm import DiskSpec, Power, VmState
from blixard.model.volume import MIB, VolumeRecord
from blixard.reconcile.replication import plan as replication_plan
from blixard.reconcile.replication import source_loop
from blixard.replication import sending
from blixard.replication.store import ReplicaStore
from blixard.services.views.replication import replication_status
from tests.support.clusters.in_process_hosts import Hosts

VOLUME = VolumeRecord(
    name="data", uuid="22222222-2222-2222-2222-222222222222", node="n1", size_mib=4
)


class Guest:
    """A protected VM on n1. Its interval is long: the tests say when a checkpoint is taken."""

    def __init__(self, hosts: Hosts, uuid: str, scratch: Path) -> None:
        self.hosts, self.uuid, self._scratch = hosts, uuid, scratch

    @property
    def vm(self) -> VmRecord:
        return self.hosts.state.vms[self.uuid]

    @property
    def copy(self) -> StandbyRecord:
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

    async def until(self, holds: Callable[[], object]) -> None:
        await self.hosts.until(lambda: bool(holds()))

    async def whole(self, count: int = 1) -> None:
        def holds() -> bool:
            copies = self.vm.kept_standbys
            new = [one for one in copies if one.is_whole and one.epoch == self.vm.permit_epoch]
            return len(new) == len(copies) == count

        await self.until(holds)

    async def renew(self) -> None:
        await self.hosts[self.vm.node].source_loop.send_last_changes(self.uuid)

    def disks(self, layout: Layout | None = None) -> list[tuple[int, dict[int, bytes]]]:
        layout = layout or self.hosts[self.vm.node].layout
        volumes = (self.hosts.state.volumes[disk.volume].uuid for disk in self.vm.spec.disks)
        paths = (layout.vm(self.uuid).disk, *map(layout.volume, volumes))
        return [(disk.size_bytes, disk.blocks()) for disk in map(content.DiskContent, paths)]

    async def recovered(self, node: str = "") -> list[tuple[int, dict[int, bytes]]]:
        """What would come of the holder's files if its host ended now."""
        host, layout = self.hosts[node or self.copy.node], Layout(self._scratch / "elsewhere")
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
    made = Guest(hosts, vm.uuid, tmp_path)
    await made.whole()
    made.write(0, b"a" * MIB)
    await made.renew()
    yield made
    monkeypatch.setattr(source_loop, "LAST_CHANGES_SECONDS", 0)
    await hosts.stop()


class Between:
    """Stands between a sender and a holder, and does `then` once `after` bytes have passed."""

    def __init__(self, guest: Guest, holder: str, after: int, then: str) -> None:
        self._holder, self._after, self._then = holder, after, then
        self._defects = guest.hosts[holder].defects
        self._ways = guest.hosts[holder].replica_transport
        self.reached = asyncio.Event()
        self._tasks: list[asyncio.Future[Any]] = []
        guest.hosts[guest.vm.node].replica_transport.tamper = self._put

    def _put(self, holder: str, sender: socket.socket) -> socket.socket:
        if holder != self._holder or self._tasks:
            return sender
        ours, theirs = socket.socketpair()
        ours.setblocking(False)
        sender.setblocking(False)
        self._tasks.append(
            spawn(self._carry(sender, ours), name="between", on_failure=self._defects.append)
        )
        return theirs

    async def _carry(self, sender: socket.socket, holder: socket.socket) -> None:
        loop = asyncio.get_running_loop()

        async def back() -> None:
            while data := await loop.sock_recv(holder, BLOCK_BYTES):
                await loop.sock_sendall(sender, data)

        with sender, holder:
            answers, passed = spawn(back(), name="answers", on_failure=lambda error: None), 0
            try:
                while data := await loop.sock_recv(sender, BLOCK_BYTES):
                    passed += len(data)
                    if passed > self._after and not self.reached.is_set():
                        self.reached.set()
                        if self._then == "cut":
                            return
                        if self._then == "freeze":
                            self._ways.admit = None
                            await answers
                        data = data[:-1] + bytes([data[-1] ^ 1])
                    await loop.sock_sendall(holder, data)
            except OSError:
                return
            finally:
                answers.cancel()
                await asyncio.gather(answers, return_exceptions=True)


async def test_only_changes_are_sent_and_no_zeros(guest: Guest) -> None:
    guest.write(8 * MIB, b"b" * (2 * MIB))
    guest.write(0, bytes(4 * MIB))
    await guest.renew()
    assert 2 * MIB < guest.sent[-1][0] < 2.01 * MIB
    before = guest.copy
    await guest.renew()
    assert guest.sent[-1][0] < 1024
    assert guest.copy.checkpoint != before.checkpoint
    assert await guest.recovered() == guest.disks()


async def test_each_interval_has_one_command_for_all_holders(guest: Guest) -> None:
    guest.change(spec={"protect": Protect(copies=2, every_seconds=1)})
    await guest.whole(2)
    await guest.renew()
    guest.write(MIB, b"b" * MIB)
    first, attempts = guest.hosts.log.applied.value, len(guest.sent)
    await guest.until(lambda: guest.hosts.log.applied.value == first + 2)
    assert len(guest.sent) - attempts >= 4
    assert await guest.recovered("n2") == await guest.recovered("n3") == guest.disks()


async def test_a_stop_sends_the_last_changes_first_and_then_nothing(guest: Guest) -> None:
    guest.write(MIB, b"last words")
    guest.change(power=Power.STOPPED, stop_timeout_seconds=60)
    await guest.until(lambda: guest.vm.state is VmState.STOPPED)
    told = guest.copy
    await guest.until(lambda: replication_plan.is_current(guest.vm, guest.copy))
    assert told.checkpoint
    assert guest.sent[-1][0] < 1024 < guest.sent[-2][0]
    attempts = len(guest.sent)
    await guest.renew()
    await guest.hosts["n1"].stop()
    await guest.hosts["n1"].start()
    await asyncio.sleep(0)
    await guest.renew()
    assert len(guest.sent) == attempts
    seen = replication_status(guest.vm, guest.hosts.state, told.taken_at_ms + 10**10)
    assert seen is not None
    assert (seen.age_seconds, seen.late) == (0, False)
    assert await guest.recovered() == guest.disks()


async def test_the_replica_of_a_stopped_vm_is_late_while_its_node_is_silent(guest: Guest) -> None:
    guest.change(power=Power.STOPPED, stop_timeout_seconds=60)
    await guest.until(lambda: replication_plan.is_current(guest.vm, guest.copy))
    for silent, age in ((True, 5), (False, 0)):
        guest.hosts.commit(c.NoteSilence(node=guest.copy.node, silent=silent))
        seen = replication_status(guest.vm, guest.hosts.state, guest.copy.taken_at_ms + 5000)
        assert seen is not None
        assert (seen.late, seen.age_seconds) == (silent, age)


async def test_a_daemon_that_stops_sends_the_last_changes_and_goes_on_with_its_chain(
    guest: Guest,
) -> None:
    guest.write(MIB, b"last words")
    await guest.hosts["n1"].stop()
    assert await guest.recovered() == guest.disks()
    before = guest.copy
    await guest.hosts["n1"].start()
    await guest.until(lambda: guest.copy != before)
    assert guest.sent[-1][0] < 1024


async def test_a_host_that_goes_down_sends_what_its_guest_writes_as_it_shuts_down(
    guest: Guest,
) -> None:
    host = guest.hosts["n1"]

    def writes_and_heeds(_uuid: str) -> bool:
        guest.write(MIB, b"last words")
        return False

    host.faults.ignores_power_button = writes_and_heeds
    await host.vms.close()
    await host.source_loop.shut_guests_down()
    assert await host.domain_state(guest.uuid) is DomainState.STOPPED
    await host.source_loop.close()
    assert await guest.recovered() == guest.disks()
    assert guest.vm.state is VmState.RUNNING, "else it would stay off after the boot"


async def test_a_guest_that_does_not_shut_down_holds_its_host_up_for_a_while_only(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(source_loop, "GUEST_SHUTDOWN_SECONDS", 0.05)
    host = guest.hosts["n1"]
    host.faults.ignores_power_button = lambda _uuid: True
    guest.write(MIB, b"so far")
    await host.vms.close()
    await host.source_loop.shut_guests_down()
    assert await host.domain_state(guest.uuid) is DomainState.RUNNING
    assert await guest.recovered() == guest.disks()


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_power_button_that_fails_keeps_no_other_guest_from_shutting_down(
    guest: Guest, monkeypatch: pytest.MonkeyPatch, hangs: bool
) -> None:
    host = guest.hosts["n1"]
    await guest.hosts.vm("second", disk_mib=64, protect=guest.vm.spec.protect)
    await guest.until(lambda: len(host.source_loop.guests_to_shut_down()) == 2)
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
    await host.vms.close()
    await host.source_loop.shut_guests_down()
    assert [await host.domain_state(one) for one in pressed] == [
        DomainState.RUNNING,
        DomainState.STOPPED,
    ]


@pytest.mark.parametrize("anew", [False, True])
async def test_after_a_cut_only_the_rest_is_sent(guest: Guest, anew: bool) -> None:
    holder, before = guest.hosts[guest.copy.node], guest.disks()
    guest.write(0, b"b" * (8 * MIB))
    guest.hosts["n1"].faults.loses_checkpoints = lambda uuid: anew
    Between(guest, holder.name, 5 * MIB + MIB // 2, "cut")
    admit = holder.replica_transport.admit

    async def once(*asked: Any) -> Any:
        holder.replica_transport.admit = None
        assert admit is not None
        return await admit(*asked)

    holder.replica_transport.admit = once
    await guest.renew()
    assert guest.copy.error
    assert await guest.recovered() == before
    guest.hosts["n1"].faults.loses_checkpoints = lambda uuid: False
    guest.write(0, b"c" * MIB)
    holder.replica_transport.admit = admit
    await guest.renew()
    assert not guest.copy.error
    assert 4 * MIB < max(count for count, whole in guest.sent if whole) < 4.1 * MIB
    assert await guest.recovered() == guest.disks()


async def test_data_that_changes_on_its_way_is_not_kept(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replication_plan, "RETRY_SECONDS", (3600,))
    before = guest.disks()
    guest.write(0, b"b" * (4 * MIB))
    Between(guest, guest.copy.node, MIB + MIB // 2, "flip")
    await guest.renew()
    assert guest.copy.error == "data from n1 was corrupted in transit"
    assert await guest.recovered() == before


async def test_a_frozen_holder_holds_up_no_other(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    guest.change(spec={"protect": Protect(copies=2, every_seconds=3600)})
    await guest.whole(2)
    monkeypatch.setattr(sending, "STALL_SECONDS", 0.3)
    monkeypatch.setattr(
        replication_plan, "RETRY_SECONDS", (600.0,)
    )  # a second try has another error
    frozen, other = (one.node for one in guest.vm.kept_standbys)
    before = guest.disks()
    guest.write(0, b"b" * (8 * MIB))
    between = Between(guest, frozen, MIB // 2, "freeze")
    await guest.renew()
    assert between.reached.is_set()
    assert guest.vm.kept_standbys[0].error == f"{frozen} has accepted no data for 0.3 seconds"
    assert await guest.recovered(other) == guest.disks()
    assert await guest.recovered(frozen) == before


async def test_a_full_holder_keeps_its_copy_and_says_so(guest: Guest) -> None:
    def full(call: str, uuid: str) -> BlixardError | None:
        why = "writing: No space left on device"
        return BlixardError(Code.RESOURCE_EXHAUSTED, why) if call == "write_disk:write" else None

    holder, before = guest.hosts[guest.copy.node], guest.disks()
    holder.faults.failure = full
    guest.write(0, b"b" * (4 * MIB))
    guest.hosts["n1"].faults.loses_checkpoints = lambda uuid: True
    await guest.renew()
    seen = replication_status(guest.vm, guest.hosts.state, guest.copy.taken_at_ms + 10**8)
    assert seen is not None
    assert seen.late
    assert seen.message.startswith(
        f"{holder.name}: its disk is full: writing: No space left on device"
    )
    admit, holder.replica_transport.admit = holder.replica_transport.admit, None
    async with holder.replicas.open_replica(guest.uuid):
        holder.faults.failure = lambda call, uuid: None
    assert await guest.recovered() == before
    holder.replica_transport.admit = admit
    await guest.renew()
    assert not guest.copy.error


async def test_a_copy_that_was_damaged_begins_anew(guest: Guest) -> None:
    (delta,) = guest.hosts[guest.copy.node].layout.replicas.glob("*/delta-*")
    delta.unlink()
    await guest.renew()
    assert guest.sent[-1][0] > MIB
    assert await guest.recovered() == guest.disks()


async def test_after_a_hard_end_all_is_sent_anew(guest: Guest) -> None:
    guest.write(2 * MIB, b"b" * MIB)
    await guest.hosts["n1"].backend.crash(guest.uuid)
    await guest.until(lambda: replication_plan.is_current(guest.vm, guest.copy))
    assert guest.sent[-1][0] > 2 * MIB
    assert await guest.recovered() == guest.disks()


async def test_copies_count_in_a_quota(guest: Guest) -> None:
    quota = QuotaRecord(tenant=guest.vm.owner, limits=Amounts(disk_mib=3 * 64))
    guest.hosts.commit(c.PutQuota(quota=quota))
    guest.change(spec={"protect": Protect(copies=2, every_seconds=3600)})
    spec = replace(guest.vm.spec, protect=Protect(copies=3, every_seconds=3600))
    more = c.ChangeVm(uuid=guest.uuid, expect_revision=guest.vm.revision, spec=spec)
    refused = guest.hosts.log.propose(more, "n1")
    assert refused.field == "spec.protect"
    assert refused.message.endswith("is 192: 192 used, 64 more asked")
    grown = replace(more, spec=replace(guest.vm.spec, disk_mib=65), disk_bytes=65 * MIB)
    assert guest.hosts.log.propose(grown, "n1").message.endswith("192 used, 3 more asked")


@pytest.mark.parametrize("to_holder", [False, True])
async def test_copies_follow_a_move(guest: Guest, to_holder: bool) -> None:
    holder = guest.copy.node
    target = holder if to_holder else ({"n2", "n3"} - {holder}).pop()
    guest.write(MIB, b"before the move")
    await guest.hosts.wait_finished(guest.hosts.migrate("web1", target))
    await guest.whole()
    assert (guest.copy.node == holder) is not to_holder
    assert (guest.sent[0][0] > MIB) is to_holder
    assert await guest.recovered() == guest.disks()
    admit = guest.hosts[guest.copy.node].replica_transport.admit
    assert admit is not None
    for peer, epoch in (("n1", 0), ("n1", 1), (target, 0)):
        with pytest.raises(BlixardError, match="does not hold the run permit"):
            await admit(peer, guest.uuid, epoch)


async def test_copies_follow_volumes_growth_and_a_new_name(guest: Guest) -> None:
    disks = (DiskSpec(volume="data", size_mib=4),)
    guest.change(spec={"disks": disks}, volumes=(VOLUME,))
    await guest.until(lambda: guest.copy.volumes == (VOLUME.uuid,))
    content.write(guest.hosts["n1"].layout.volume(VOLUME.uuid), MIB, b"on the volume")
    guest.change(spec={"disk_mib": 128}, disk_bytes=128 * MIB, new_name="shop")
    await guest.hosts["n1"].backend.grow_disk(guest.uuid, 128 * MIB)
    guest.write(100 * MIB, b"beyond the old end")
    await guest.renew()
    assert await guest.recovered() == guest.disks()
    guest.change(spec={"disks": ()})
    await guest.until(lambda: not guest.copy.volumes)
    assert len(list(guest.hosts[guest.copy.node].layout.replicas.glob("*/disk-*"))) == 1


@pytest.mark.parametrize("deleted", [False, True])
async def test_copies_go_when_they_are_not_wanted(guest: Guest, deleted: bool) -> None:
    holder = guest.hosts[guest.copy.node]
    if deleted:
        guest.hosts.commit(c.DeleteVm(uuid=guest.uuid, stop_force=True, stop_timeout_seconds=0))
    else:
        guest.change(spec={"protect": Protect()})
    await guest.until(lambda: not guest.hosts.state.replicas_by_node)
    assert deleted or not await guest.hosts["n1"].backend.chains(guest.uuid)
    async with asyncio.timeout(30):
        while await holder.replicas.uuids():
            await asyncio.sleep(0.01)  # nobody is told of it


async def test_a_silent_holder_is_replaced_before_its_copy_goes(guest: Guest) -> None:
    old, seen = guest.copy.node, []
    guest.hosts[old].replica_transport.admit = None
    guest.hosts.commit(c.NoteSilence(node=old, silent=True))  # in 1970, by this log's clock

    def replaced() -> bool:
        seen.append(any(one.is_whole for one in guest.vm.kept_standbys))
        return guest.vm.standby_on(old) is None

    await guest.until(replaced)
    assert all(seen)
    assert await guest.recovered() == guest.disks()
    await guest.renew()
    assert await guest.hosts["n1"].backend.chains(guest.uuid) == {
        sending.chain_for(guest.copy.node)
    }


async def test_a_copy_that_is_lost_while_the_vm_is_off_is_made_anew(guest: Guest) -> None:
    guest.change(power=Power.STOPPED, stop_timeout_seconds=60)
    await guest.until(lambda: replication_plan.is_current(guest.vm, guest.copy))
    holder, lost = guest.hosts[guest.copy.node], guest.copy
    await holder.stop()
    shutil.rmtree(holder.layout.replicas)
    await holder.start()
    await guest.until(lambda: guest.copy.is_whole and guest.copy != lost)
    assert await guest.recovered() == guest.disks()
