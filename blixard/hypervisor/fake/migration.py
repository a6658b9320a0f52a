"""Simulates migration between fake backends in the same process.

The target backend registers itself under the path of the migration's control socket, and the source
looks it up there. No socket is connected. Each stage is a fault injection point, such as
``send:disks``. At ``send:answered``, the target has the complete guest but the source does not know
that yet. At ``send:teardown``, the source has reported that the guest has left. If a failure is
injected at an earlier stage, ``Faults.state_after_failed_migration`` decides the guest's state on
the source.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import ACTIVE_STATES, Domain, DomainState
from blixard.hypervisor.contract.migration import (
    MigrationLimits,
    MigrationProgress,
    MigrationSockets,
    MigrationStage,
    NativeEndpoint,
    TargetLayout,
    already_running_error,
)
from blixard.hypervisor.contract.qemu import QemuSurvey
from blixard.hypervisor.fake import volumes as fake_volumes
from blixard.hypervisor.fake.changes import copy_changes
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.fake.overlay import with_base
from blixard.hypervisor.fake.snapshot_files import StoredSnapshot
from blixard.hypervisor.fake.store import DomainRecord
from blixard.hypervisor.host.check import check_domain, check_uuid
from blixard.hypervisor.host.domain_dir import incoming_domain, prepare_storage, remove_storage
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.host.layout import VmFiles, is_shared
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.model.errors import BlixardError, Code

REASON_MIGRATING = "migrating to another host"
REASON_ARRIVED = "arrived from another host"
BYTES_PER_SECOND = 100 * 1024 * 1024
"""The migration speed to report, in bytes per second."""

_targets_by_socket: dict[str, FakeMigration] = {}


class FakeMigration(FakeDomains):
    """The migration methods of `FakeBackend`, for both the source and the target."""

    async def receive(
        self,
        domain: Domain,
        volume_bytes: Mapping[str, int],
        sockets: MigrationSockets,
        *,
        live: bool = True,
    ) -> TargetLayout:
        check_domain(domain, self._networks.names)
        self._begin_call("receive", domain.uuid)
        await self._serial.run(domain.uuid, self._receive(domain, volume_bytes))
        self._incoming[domain.uuid] = domain
        _targets_by_socket[sockets.control] = self
        return TargetLayout(
            name=domain.name,
            directory=domain.directory,
            base_path=domain.overlay.base_path,
            base_format=domain.overlay.base_format,
            owner="",
            volumes={disk.name: disk.path for disk in domain.disks},
            live=live,
        )

    async def send(
        self,
        uuid: str,
        layout: TargetLayout,
        sockets: MigrationSockets,
        *,
        limits: MigrationLimits,
        on_progress: Callable[[MigrationProgress], None],
        native: NativeEndpoint | None = None,
        on_left: Callable[[], None] = lambda: None,
    ) -> bool:
        self._begin_call("send", check_uuid(uuid))
        self._aborted_migrations.discard(uuid)
        self._migration_limits[uuid] = limits
        target = _targets_by_socket.get(sockets.control)
        if target is None or uuid not in target._incoming:
            raise BlixardError(Code.UNAVAILABLE, "no target is ready to receive the migration")
        send_live = partial(self._send_live, layout=layout, on_left=on_left)
        send = send_live if layout.live else self._send_offline
        sending = self._serial.run(uuid, send(uuid, target, on_progress))
        task = asyncio.get_running_loop().create_task(sending)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            self._aborted_migrations.add(uuid)
            await run_uninterrupted(_wait(task))
            raise

    async def set_migration_limits(self, uuid: str, limits: MigrationLimits) -> None:
        self._begin_call("set_pace", check_uuid(uuid))
        if uuid in self._migration_limits:
            self._migration_limits[uuid] = limits

    async def abort_migration(self, uuid: str) -> bool:
        self._begin_call("stop_sending", check_uuid(uuid))
        record = self._records.get(uuid)
        if record is None or uuid not in self._migration_limits:
            return False
        self._aborted_migrations.add(uuid)
        return True

    async def reclaim_guest(self, uuid: str) -> bool:
        self._begin_call("recall", check_uuid(uuid))
        return await self._serial.run(uuid, self._reclaim_guest(uuid))

    async def has_arrived(self, uuid: str, *, persist: bool = True) -> bool:
        self._begin_call("has_arrived", check_uuid(uuid))
        record = self._records.get(uuid)
        return record is not None and record.reason == REASON_ARRIVED

    async def live_migration_blocker(self, uuid: str) -> str:
        self._begin_call("why_not_live", check_uuid(uuid))
        self._require_record(uuid)
        return self.faults.live_migration_blocker(uuid)

    async def guest_vhost_features(self, uuid: str) -> int:
        self._begin_call("guest_vhost_features", check_uuid(uuid))
        if self._require_record(uuid).state not in (DomainState.RUNNING, DomainState.PAUSED):
            return 0
        return self.faults.vhost_features

    async def survey_qemu(self) -> QemuSurvey:
        outdated = {
            uuid: record.boots
            for uuid, record in self._records.items()
            if record.state in (DomainState.RUNNING, DomainState.PAUSED)
            and self.faults.runs_old_qemu(uuid)
        }
        return QemuSurvey(self.faults.qemu_upgrades, outdated)

    async def guest_qemu_version(self, uuid: str) -> int | None:
        self._begin_call("guest_qemu_version", check_uuid(uuid))
        if self._require_record(uuid).state not in (DomainState.RUNNING, DomainState.PAUSED):
            return None
        return 7 if self.faults.runs_old_qemu(uuid) else 10

    async def _receive(self, domain: Domain, volume_bytes: Mapping[str, int]) -> None:
        if (existing := self._records.get(domain.uuid)) is not None:
            if existing.state is DomainState.RUNNING:
                raise already_running_error(domain.uuid)
            await asyncio.to_thread(self._store.remove, domain.uuid)
            del self._records[domain.uuid]
        await asyncio.to_thread(self._snapshot_files.remove_all, domain.uuid)
        await remove_storage(domain.directory)
        domain = await asyncio.to_thread(incoming_domain, domain)
        async with prepare_storage(domain, self._create_root_disk):
            for disk in domain.disks:
                if not is_rbd(path := Path(disk.path)):
                    size_bytes = volume_bytes[disk.name]
                    await asyncio.to_thread(fake_volumes.create_volume, path, size_bytes)

    async def _send_live(
        self,
        uuid: str,
        target: FakeMigration,
        on_progress: Callable[[MigrationProgress], None],
        *,
        layout: TargetLayout,
        on_left: Callable[[], None],
    ) -> bool:
        record = self._require_record(uuid)
        if record.state not in ACTIVE_STATES:
            del self._migration_limits[uuid]
            raise BlixardError(Code.FAILED_PRECONDITION, f"{record.domain.name} is not running")
        expected = target._incoming[uuid]
        try:
            await self.reader_lock.end(uuid, "the guest is migrating to another host")
            if snapshots := await self._snapshots_to_send(record):
                await target._accept_snapshots(snapshots, expected)
                for domain in (expected, record.domain):
                    note = VmFiles(Path(domain.directory)).snapshot_note
                    await asyncio.to_thread(write_private, note, b"")
            for stage in (MigrationStage.STARTING, MigrationStage.DISKS, MigrationStage.MEMORY):
                on_progress(
                    MigrationProgress(
                        stage=stage,
                        bytes_total=record.disk_bytes,
                        bytes_per_second=BYTES_PER_SECOND,
                    )
                )
                await asyncio.sleep(self._stage_seconds)
                self._inject_fault(f"send:{stage.value}", uuid)
                if uuid in self._aborted_migrations:
                    return False
            while not self._migration_limits[uuid].downtime_ms:
                await asyncio.sleep(self._stage_seconds or 0.01)
                self._inject_fault("send:waiting", uuid)
                if uuid in self._aborted_migrations:
                    return False
            await self._switch_over(record, target, expected, on_progress)
        except BlixardError:
            await self._apply_failure_state(uuid)
            raise
        finally:
            del self._migration_limits[uuid]
        await self._tear_down(uuid, on_left)
        return True

    async def _snapshots_to_send(self, record: DomainRecord) -> Mapping[str, StoredSnapshot]:
        if await asyncio.to_thread(VmFiles(Path(record.domain.directory)).snapshot_note.exists):
            message = f"the snapshots of {record.domain.name} have not been restored"
            raise BlixardError(Code.FAILED_PRECONDITION, message)
        return await asyncio.to_thread(self._snapshot_files.load, record.domain.uuid)

    async def _accept_snapshots(
        self, snapshots: Mapping[str, StoredSnapshot], domain: Domain
    ) -> None:
        for snapshot in snapshots.values():
            relocated = relocate_snapshot(snapshot, domain)
            await asyncio.to_thread(self._snapshot_files.save, domain.uuid, relocated)

    async def _tear_down(self, uuid: str, on_left: Callable[[], None]) -> None:
        """Remove the domain of a guest that has left. A fault leaves a crashed domain behind."""
        on_left()
        try:
            self._inject_fault("send:teardown", uuid)
        except BlixardError:
            record = self._require_record(uuid)
            await self._save(replace(record, state=DomainState.FAILED, reason="crashed"))
            raise
        await asyncio.to_thread(self._snapshot_files.remove_all, uuid)
        await asyncio.to_thread(self._store.remove, uuid)
        del self._records[uuid]
        self._end_console(uuid)

    async def _switch_over(
        self,
        record: DomainRecord,
        target: FakeMigration,
        expected: Domain,
        on_progress: Callable[[MigrationProgress], None],
    ) -> None:
        uuid, total = record.domain.uuid, record.disk_bytes
        paused = replace(record, state=DomainState.PAUSED, reason=REASON_MIGRATING)
        if record.state is DomainState.RUNNING:
            await self._save(paused)
        on_progress(
            MigrationProgress(stage=MigrationStage.SWITCHING, bytes_done=total, bytes_total=total)
        )
        await asyncio.sleep(self._stage_seconds)
        self._inject_fault("send:switching", uuid)
        await target._serial.run(uuid, target._accept_live(record, expected))
        await asyncio.sleep(self._stage_seconds)
        self._inject_fault("send:answered", uuid)

    async def _apply_failure_state(self, uuid: str) -> None:
        """Simulate the hypervisor's automatic handling of a guest after a failed migration."""
        record, state = self._require_record(uuid), self.faults.state_after_failed_migration(uuid)
        if state is DomainState.FAILED:
            await self._save(replace(record, state=state, reason="crashed", checkpoints={}))
        elif record.reason == REASON_MIGRATING and state is DomainState.RUNNING:
            await self._save(replace(record, state=state, reason=""))

    async def _accept_live(self, record: DomainRecord, domain: Domain) -> None:
        """Create the migrated guest on the target, paused, with the source's state and disks."""
        self._inject_fault("take_over", domain.uuid)
        if self._incoming.get(domain.uuid) is not domain:
            raise BlixardError(Code.UNAVAILABLE, "the target is no longer receiving the migration")
        del self._incoming[domain.uuid]
        booted = record.booted or record.domain
        running = replace(domain, vcpus=booted.vcpus, memory_mib=booted.memory_mib)
        record = await asyncio.to_thread(_transfer_disks, record, domain)
        await self._save(
            replace(
                record,
                domain=domain,
                booted=replace(running, revision=booted.revision),
                state=DomainState.PAUSED,
                reason=REASON_ARRIVED,
            )
        )

    async def _send_offline(
        self, uuid: str, target: FakeMigration, on_progress: Callable[[MigrationProgress], None]
    ) -> bool:
        """Migrate a stopped domain and its snapshots to the target (offline migration)."""
        try:
            record = self._require_record(uuid)
            if record.state in ACTIVE_STATES:
                raise BlixardError(Code.FAILED_PRECONDITION, f"{record.domain.name} is running")
            await self.reader_lock.end(uuid, "the domain is migrating to another host")
            total = record.disk_bytes
            on_progress(
                MigrationProgress(stage=MigrationStage.DISKS, bytes_done=0, bytes_total=total)
            )
            await asyncio.sleep(0)
            self._inject_fault("send:disks", uuid)
            if uuid in self._aborted_migrations:
                return False
            await target._accept_offline(record, await self._snapshots_to_send(record))
            self._inject_fault("send:answered", uuid)
            on_progress(
                MigrationProgress(stage=MigrationStage.DISKS, bytes_done=total, bytes_total=total)
            )
        finally:
            del self._migration_limits[uuid]
        await asyncio.to_thread(self._snapshot_files.remove_all, uuid)
        await asyncio.to_thread(self._store.remove, uuid)
        del self._records[uuid]
        return True

    async def _accept_offline(
        self, record: DomainRecord, snapshots: Mapping[str, StoredSnapshot]
    ) -> None:
        domain = self._incoming.pop(record.domain.uuid)
        record = await asyncio.to_thread(_transfer_disks, record, domain)
        await self._accept_snapshots(snapshots, domain)
        await self._save(replace(record, domain=domain, booted=None, reason=REASON_ARRIVED))

    async def _reclaim_guest(self, uuid: str) -> bool:
        record = self._records.get(uuid)
        if record is None:
            return False
        if record.reason == REASON_MIGRATING:
            await self._save(replace(record, state=DomainState.RUNNING, reason=""))
        return True


def relocate_snapshot(snapshot: StoredSnapshot, target: Domain) -> StoredSnapshot:
    """Return a snapshot with its paths rewritten for the domain on the target host. No I/O."""
    old = snapshot.record.domain
    volumes = {disk.name: disk.path for disk in target.disks}
    new_paths = {disk.path: volumes.get(disk.name, disk.path) for disk in old.disks}
    overlay = replace(old.overlay, path=target.overlay.path, base_path=target.overlay.base_path)
    domain = replace(
        old,
        name=target.name,
        directory=target.directory,
        overlay=overlay,
        seed=target.seed,
        console_log=target.console_log,
        disks=tuple(replace(disk, path=new_paths[disk.path]) for disk in old.disks),
        cdrom=target.cdrom,
        drivers=target.drivers,
    )
    booted = None if snapshot.record.booted is None else domain
    return replace(
        snapshot,
        record=replace(snapshot.record, domain=domain, booted=booted),
        overlay=with_base(snapshot.overlay, target.overlay.base_path),
        volumes={new_paths.get(path, path): text for path, text in snapshot.volumes.items()},
    )


async def _wait(task: asyncio.Task[bool]) -> None:
    await asyncio.wait({task})


def _transfer_disks(record: DomainRecord, target: Domain) -> DomainRecord:
    """Send the disks, or after `split_changes` only their changes. Return the record to store."""
    files = VmFiles(Path(record.domain.directory))
    variables = files.uefi_variables(secure_boot=record.domain.secure_boot)
    for path in filter(Path.exists, (variables, files.tpm_state, *files.snapshot_states())):
        write_private(Path(target.directory, path.name), path.read_bytes())
    if files.split_files():
        return copy_changes(record, target)
    with file_errors("sending the disks"):
        _copy_disks(record.domain, target)
    return record


def _copy_disks(source_domain: Domain, target_domain: Domain) -> None:
    if not is_shared(target_domain.overlay.path):
        _copy_guest_writes(Path(source_domain.overlay.path), Path(target_domain.overlay.path))
    sources = {disk.name: Path(disk.path) for disk in source_domain.disks}
    for disk in target_domain.disks:
        source = sources.get(disk.name)
        if source is not None and source.exists() and not is_shared(source):
            Path(disk.path).write_bytes(source.read_bytes())


def _copy_guest_writes(source: Path, copy: Path) -> None:
    """Copy a fake disk file except for its header line, which contains host-specific paths."""
    written = source.read_bytes().partition(b"\n")[2]
    header = copy.read_bytes().partition(b"\n")[0]
    copy.write_bytes(header + b"\n" + written)
