"""Simulates migration between fake backends in the same process.

The target backend registers itself under the path of the migration's control socket, and the source
looks it up there. No socket is connected. Each stage is a fault injection point, such as
``send:disks``. At ``send:answered``, the target has the complete guest but the source does not know
that yet. After a failure, ``Faults.leaves`` decides the guest's state on the source.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import ON, Domain, DomainState
from blixard.hypervisor.contract.migration import Berth, Pace, Sent, Sockets, Stage, runs_here
from blixard.hypervisor.fake import volumes as fake_volumes
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.fake.overlay import make_placeholder
from blixard.hypervisor.fake.snapshot_files import Kept
from blixard.hypervisor.fake.store import Record
from blixard.hypervisor.host.check import check_domain, check_uuid
from blixard.hypervisor.host.domain_dir import prepared_storage, remove_storage
from blixard.hypervisor.host.keyed_queue import uninterrupted
from blixard.model.errors import BlixardError, Code

ON_ITS_WAY = "migrating to another host"
ARRIVED = "arrived from another host"
RATE = 100 * 1024 * 1024
"""The migration speed to report, in bytes per second."""

_receiving: dict[str, FakeMigration] = {}


class FakeMigration(FakeDomains):
    """The migration methods of `FakeBackend`, for both the source and the target."""

    async def receive(
        self,
        domain: Domain,
        volume_bytes: Mapping[str, int],
        sockets: Sockets,
        *,
        live: bool = True,
    ) -> Berth:
        check_domain(domain, self._networks.names)
        self._enter("receive", domain.uuid)
        await self._serial.run(domain.uuid, self._receive(domain, volume_bytes))
        self._expected[domain.uuid] = domain
        _receiving[sockets.control] = self
        return Berth(
            name=domain.name,
            directory=domain.directory,
            base_path=domain.overlay.base_path,
            owner="",
            volumes={disk.name: disk.path for disk in domain.disks},
            live=live,
        )

    async def send(
        self,
        uuid: str,
        berth: Berth,
        sockets: Sockets,
        *,
        pace: Pace,
        told: Callable[[Sent], None],
    ) -> bool:
        self._enter("send", check_uuid(uuid))
        self._ended.discard(uuid)
        self._paces[uuid] = pace
        target = _receiving.get(sockets.control)
        if target is None or uuid not in target._expected:
            raise BlixardError(Code.UNAVAILABLE, "no target is ready to receive the migration")
        send = self._send if berth.live else self._send_off
        sending = self._serial.run(uuid, send(uuid, target, told))
        task = asyncio.get_running_loop().create_task(sending)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            self._ended.add(uuid)
            await uninterrupted(_wait(task))
            raise

    async def set_pace(self, uuid: str, pace: Pace) -> None:
        self._enter("set_pace", check_uuid(uuid))
        if uuid in self._paces:
            self._paces[uuid] = pace

    async def stop_sending(self, uuid: str) -> bool:
        self._enter("stop_sending", check_uuid(uuid))
        record = self._records.get(uuid)
        if record is None or uuid not in self._paces:
            return False
        self._ended.add(uuid)
        return True

    async def recall(self, uuid: str) -> bool:
        self._enter("recall", check_uuid(uuid))
        return await self._serial.run(uuid, self._recall(uuid))

    async def has_arrived(self, uuid: str, *, persist: bool = True) -> bool:
        self._enter("has_arrived", check_uuid(uuid))
        record = self._records.get(uuid)
        return record is not None and record.reason == ARRIVED

    async def why_not_live(self, uuid: str) -> str:
        self._enter("why_not_live", check_uuid(uuid))
        record = self._record(uuid)
        kept = await asyncio.to_thread(self._snapshot_files.load, uuid)
        return f"{record.domain.name} has the snapshots {', '.join(kept)}" if kept else ""

    async def _receive(self, domain: Domain, volume_bytes: Mapping[str, int]) -> None:
        if (known := self._records.get(domain.uuid)) is not None:
            if known.state is DomainState.RUNNING:
                raise runs_here(domain.uuid)
            await asyncio.to_thread(self._store.remove, domain.uuid)
            del self._records[domain.uuid]
        await remove_storage(domain.directory)
        async with prepared_storage(domain, make_placeholder):
            for disk in domain.disks:
                path = Path(disk.path)
                await asyncio.to_thread(path.unlink, missing_ok=True)
                await asyncio.to_thread(fake_volumes.create_volume, path, volume_bytes[disk.name])

    async def _send(self, uuid: str, target: FakeMigration, told: Callable[[Sent], None]) -> bool:
        record = self._record(uuid)
        if record.state not in ON:
            del self._paces[uuid]
            raise BlixardError(Code.FAILED_PRECONDITION, f"{record.domain.name} is not running")
        expected = target._expected[uuid]
        try:
            await self.turns.end(uuid, "the guest is migrating to another host")
            for stage in (Stage.STARTING, Stage.DISKS, Stage.MEMORY):
                told(Sent(stage=stage, bytes_total=record.disk_bytes, bytes_per_second=RATE))
                await asyncio.sleep(self._stage_seconds)
                self._inject(f"send:{stage.value}", uuid)
                if uuid in self._ended:
                    return False
            while not self._paces[uuid].downtime_ms:
                await asyncio.sleep(self._stage_seconds or 0.01)
                self._inject("send:waiting", uuid)
                if uuid in self._ended:
                    return False
            return await self._switch(record, target, expected, told)
        except BlixardError:
            await self._leave(uuid)
            raise
        finally:
            del self._paces[uuid]

    async def _switch(
        self,
        record: Record,
        target: FakeMigration,
        expected: Domain,
        told: Callable[[Sent], None],
    ) -> bool:
        uuid, total = record.domain.uuid, record.disk_bytes
        standing = replace(record, state=DomainState.PAUSED, reason=ON_ITS_WAY)
        if record.state is DomainState.RUNNING:
            await self._save(standing)
        told(Sent(stage=Stage.SWITCHING, bytes_done=total, bytes_total=total))
        await asyncio.sleep(self._stage_seconds)
        self._inject("send:switching", uuid)
        await target._serial.run(uuid, target._take_over(record, expected))
        await asyncio.sleep(self._stage_seconds)
        self._inject("send:answered", uuid)
        await asyncio.to_thread(self._store.remove, uuid)
        del self._records[uuid]
        self._end_console(uuid)
        return True

    async def _leave(self, uuid: str) -> None:
        """Simulate the hypervisor's automatic handling of a guest after a failed migration."""
        record, state = self._record(uuid), self.faults.leaves(uuid)
        if state is DomainState.FAILED:
            await self._save(replace(record, state=state, reason="crashed", checkpoints={}))
        elif record.reason == ON_ITS_WAY and state is DomainState.RUNNING:
            await self._save(replace(record, state=state, reason=""))

    async def _take_over(self, record: Record, domain: Domain) -> None:
        """Create the migrated guest on the target, paused, with the source's state and disks."""
        self._inject("take_over", domain.uuid)
        if self._expected.get(domain.uuid) is not domain:
            raise BlixardError(Code.UNAVAILABLE, "the target is no longer receiving the migration")
        del self._expected[domain.uuid]
        booted = record.booted or record.domain
        running = replace(domain, vcpus=booted.vcpus, memory_mib=booted.memory_mib)
        await asyncio.to_thread(_copy_disks, record.domain, domain)
        await self._save(
            replace(
                record,
                domain=domain,
                booted=replace(running, revision=booted.revision),
                state=DomainState.PAUSED,
                reason=ARRIVED,
            )
        )

    async def _send_off(
        self, uuid: str, target: FakeMigration, told: Callable[[Sent], None]
    ) -> bool:
        """Migrate a stopped domain and its snapshots to the target (offline migration)."""
        try:
            record = self._record(uuid)
            if record.state in ON:
                raise BlixardError(Code.FAILED_PRECONDITION, f"{record.domain.name} is running")
            await self.turns.end(uuid, "the domain is migrating to another host")
            total = record.disk_bytes
            told(Sent(stage=Stage.DISKS, bytes_done=0, bytes_total=total))
            await asyncio.sleep(0)
            self._inject("send:disks", uuid)
            if uuid in self._ended:
                return False
            kept = await asyncio.to_thread(self._snapshot_files.load, uuid)
            await target._take_in(record, kept)
            self._inject("send:answered", uuid)
            told(Sent(stage=Stage.DISKS, bytes_done=total, bytes_total=total))
        finally:
            del self._paces[uuid]
        await asyncio.to_thread(self._snapshot_files.remove_all, uuid)
        await asyncio.to_thread(self._store.remove, uuid)
        del self._records[uuid]
        return True

    async def _take_in(self, record: Record, snapshots: Mapping[str, Kept]) -> None:
        domain = self._expected.pop(record.domain.uuid)
        await asyncio.to_thread(_copy_disks, record.domain, domain)
        for kept in snapshots.values():
            relocated = settled(kept, domain)
            await asyncio.to_thread(self._snapshot_files.save, domain.uuid, relocated)
        await self._save(replace(record, domain=domain, booted=None, reason=ARRIVED))

    async def _recall(self, uuid: str) -> bool:
        record = self._records.get(uuid)
        if record is None:
            return False
        if record.reason == ON_ITS_WAY:
            await self._save(replace(record, state=DomainState.RUNNING, reason=""))
        return True


def settled(kept: Kept, here: Domain) -> Kept:
    """Return a snapshot with its paths rewritten for the domain on the target host. No I/O."""
    old = kept.record.domain
    volumes = {disk.name: disk.path for disk in here.disks}
    moved = {disk.path: volumes.get(disk.name, disk.path) for disk in old.disks}
    overlay = replace(old.overlay, path=here.overlay.path, base_path=here.overlay.base_path)
    domain = replace(
        old,
        name=here.name,
        directory=here.directory,
        overlay=overlay,
        seed=here.seed,
        console_log=here.console_log,
        disks=tuple(replace(disk, path=moved[disk.path]) for disk in old.disks),
        cdrom=here.cdrom,
        drivers=here.drivers,
    )
    booted = None if kept.record.booted is None else domain
    line, _, written = kept.overlay.partition(b"\n")
    line = line.replace(old.overlay.base_path.encode(), here.overlay.base_path.encode())
    return replace(
        kept,
        record=replace(kept.record, domain=domain, booted=booted),
        overlay=line + b"\n" + written,
        volumes={moved.get(path, path): text for path, text in kept.volumes.items()},
    )


async def _wait(task: asyncio.Task[bool]) -> None:
    await asyncio.wait({task})


def _copy_disks(there: Domain, here: Domain) -> None:
    _copy_written(Path(there.overlay.path), Path(here.overlay.path))
    sources = {disk.name: Path(disk.path) for disk in there.disks}
    for disk in here.disks:
        if (source := sources.get(disk.name)) is not None and source.exists():
            Path(disk.path).write_bytes(source.read_bytes())


def _copy_written(source: Path, copy: Path) -> None:
    """Copy the guest's writes but not the first line, which contains host-specific paths."""
    written = source.read_bytes().partition(b"\n")[2]
    own = copy.read_bytes().partition(b"\n")[0]
    copy.write_bytes(own + b"\n" + written)
