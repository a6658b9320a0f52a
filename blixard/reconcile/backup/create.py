"""Takes a backup of a VM on this node.

A backup store keeps deduplicated chunks in pack files, and one manifest for each backup.

A checkpoint is a point in time of a VM's disks, from which a dirty bitmap tracks changes.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import NamedTuple
from weakref import WeakValueDictionary

import msgspec
import structlog
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.backups import contents, hints, manifest, marks
from blixard.backups.catalog import damage_warning
from blixard.backups.concurrency import run_concurrently
from blixard.backups.disk_copy import DiskCopy, drop_interrupted_reads
from blixard.backups.findings import add_finding
from blixard.backups.health import read_health
from blixard.backups.lease import LeasePurpose
from blixard.backups.manifest import Manifest, ManifestBody, StoredContent
from blixard.backups.packs import CorruptDataError
from blixard.backups.raw_file import RawFile
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.backups.verifying import DamageAssessor
from blixard.hypervisor.bulk.budget import JobKind, current_job
from blixard.hypervisor.contract.checkpoints import CheckpointExport, DiskReader
from blixard.hypervisor.host.layout import volume_uuid
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.verify import ProgressListener
from blixard.model.backup_findings import Finding, verdict_of
from blixard.model.data_version import UNVERSIONED, DataVersion, version_after
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState
from blixard.model.quiesce import Quiesce
from blixard.model.replicated.records import EMPTY_BASE, VmRecord
from blixard.model.replicated.rollbacks import Ages
from blixard.model.replicated.secret import user_data_of
from blixard.model.replicated.stored_spec import stored_spec
from blixard.model.vm import VmState
from blixard.model.vm_backup import VmBackup, oldest_first
from blixard.reconcile.backup.lost_disks import refresh_lost_disks
from blixard.reconcile.backup.ports import BackupPorts
from blixard.reconcile.backup.rollback_check import read_ages
from blixard.state.activities import node_activities, vm_activities
from blixard.state.activities.kinds import REMOTE_READS, Action, Effect, NodeAction
from blixard.state.backup.findings import recorded_findings, source_finding
from blixard.state.pools import disks as pools
from blixard.state.vm.firmware_state import (
    missing_parts,
    require_firmware,
)
from blixard.state.vm.lost_disks import require_no_loss, require_recorded_volumes

_log = structlog.get_logger(__name__)

INTERRUPTIONS_MAX = 30
"""How often the reading of the disks may be interrupted before the backup fails.

After an interruption, a new pass continues from a new checkpoint. A pass that reduces the amount of
unread data does not count toward this limit.
"""
RETRY_SECONDS = 0.5
PREEMPT_GRACE_SECONDS = 0.5
"""How long reads in progress may continue once another operation needs the disks."""
_ROOT_DISK = ""

_backup_locks: WeakValueDictionary[tuple[int, str, str], asyncio.Lock] = WeakValueDictionary()
"""One lock per VM and store, because concurrent backups would drop each other's checkpoints."""


class BackupResult(NamedTuple):
    """A completed backup and its warnings."""

    backup: VmBackup
    warnings: tuple[str, ...] = ()


class VmMigratedError(BlixardError):
    """The VM has moved to `node`, where the backup must be taken."""

    def __init__(self, vm: VmRecord) -> None:
        message = f"VM {vm.name} has migrated to {vm.node}: try again"
        super().__init__(Code.UNAVAILABLE, message, retry_after=0.1)
        self.node = vm.node


async def take_backup(
    ports: BackupPorts,
    uuid: str,
    *,
    store: str,
    backup_id: str,
    full: bool = False,
    schedule: str = "",
    progress: ProgressListener = lambda done_bytes, total_bytes: None,
) -> BackupResult:
    """Back up a VM, unless the store already has that backup. Safe to cancel at any point.

    :param full: read all of the disks, and verify each chunk that is reused from the store.
    :raises BlixardError: if the backup fails; `VmMigratedError` if the VM has left this node.
    """
    stores, store = ports.stores, ports.stores.resolve_directory(store)
    lock = _backup_locks.setdefault((id(stores), store, uuid), asyncio.Lock())

    async def attempt(*, full: bool) -> BackupResult:
        async with ports.bulk.job(JobKind.BACKUP), stores.open_store(store) as handle:
            job = _BackupJob(ports, uuid, handle, progress)
            return await job.run(backup_id, schedule, full=full)

    # Wait before taking a backup slot, so that other VMs can use the slot meanwhile.
    await _wait_for_local_image(ports, uuid)
    async with lock, stores.backup_slots[store]:
        try:
            result = await attempt(full=full)
        except CorruptDataError as found:
            _log.warning(
                "backup found damaged data, restarting as a full backup",
                store=store,
                error=str(found),
            )
            try:
                result = await attempt(full=True)
            except CorruptDataError as error:
                message = f"backup store {store} {error}: check the store's disks, and try again"
                raise BlixardError(Code.FAILED_PRECONDITION, message, field="store") from error
    warnings = await _after_backup(ports, store, result.backup)
    return BackupResult(replace(result.backup, store=store), (*result.warnings, *warnings))


async def _wait_for_local_image(ports: BackupPorts, uuid: str) -> None:
    """Wait while the guest reads its base image over NBD instead of from a local file.

    A guest does so while the node is still fetching the image. The wait also ends if the VM was
    deleted or has left this node. The caller handles those cases.
    """
    async for _ in ports.watch():
        vm = ports.state().vms.get(uuid)
        if vm is None or vm.deleting or vm.node != ports.node:
            return
        if not vm_activities.wait_reason(ports.state(), vm, Action.BACK_UP, only=REMOTE_READS):
            return


async def _after_backup(ports: BackupPorts, store: str, backup: VmBackup) -> tuple[str, ...]:
    """Update the store's record of damaged data, free unused space, and return any warnings.

    An error here is only logged, because the backup is already complete.
    """
    stores, damaged = ports.stores, 0
    try:
        async with stores.open_store(store) as handle:
            damaged = await handle.run(partial(_count_damaged, uuid=backup.uuid))
            stores.health[store] = await handle.run(lambda opened: read_health(opened.directory))
            retired_packs = await handle.run(lambda opened: marks.retired_packs(opened.directory))
        # Pruning marks unused pack files as retired, but deletes them only after the backups that
        # were running at that time have ended. This backup may be one of those, so prune again.
        # A schedule does that once, after its last backup.
        paused = node_activities.blocker(ports.state(), ports.node, NodeAction.CLEAN_UP)
        if retired_packs and not backup.schedule and not paused:
            await stores.prune(store, tries=1)
    except BlixardError as error:
        _log.warning(
            "failed to clean up the backup store after a backup", store=store, error=str(error)
        )
    return (damage_warning(backup.name, damaged),) if damaged else ()


class _CheckpointState(NamedTuple):
    """A VM's state at a checkpoint. `volumes` has the name of each backed-up volume, by UUID."""

    vm: VmRecord
    at_ms: int
    log_position: DataVersion
    checkpoint: str
    quiesced: bool
    boot_state: BootState
    volumes: dict[str, str]


class _BackupJob:
    def __init__(
        self, ports: BackupPorts, uuid: str, handle: StoreHandle, progress: ProgressListener
    ) -> None:
        self._ports, self._uuid, self._handle, self._progress = ports, uuid, handle, progress
        self._disks: dict[str, DiskCopy] = {}
        self._base_checkpoint = self._freeze_problem = ""
        self._read_bytes = self._total_bytes = 0

    async def run(self, backup_id: str, schedule: str, *, full: bool) -> BackupResult:
        handle = self._handle
        recent = await handle.run(partial(_recent_backups, uuid=self._uuid, backup_id=backup_id))
        if existing := [backup for backup in recent if backup.id == backup_id]:
            return BackupResult(existing[0])
        last = await handle.run(partial(_newest_readable_body, backups=recent))
        vm = await self._wait_until_settled()
        await self._require_newest(recent)
        await handle.run(lambda store: store.take_lease(LeasePurpose.WRITE))
        if full:
            await handle.run(_enable_reuse_verification)
        if last is not None and last.image.sha256 != vm.image_sha256:
            last = None
        image = await self._image_entry(vm, None if last is None else last.image)
        if last is not None and not full and await handle.run(partial(_has_disks, body=last)):
            self._disks = {key: DiskCopy(content) for key, content in _disk_contents(last).items()}
            self._base_checkpoint = last.checkpoint_name
        captured = await self._read_disks(await handle.run(lambda store: store.directory.id))
        if captured.vm.image_sha256 != image.sha256:
            message = f"VM {vm.name} was restored during the backup: try again"
            raise BlixardError(Code.CONFLICT, message)
        backup = self._summary(captured, backup_id, schedule)
        backup = replace(backup, version=self._version(captured, recent))
        ages = await self._mark_disks(captured, recent, last)
        captured = captured._replace(checkpoint=manifest.join_checkpoint(captured.checkpoint, ages))
        doubts = await self._record_source(captured, backup)
        backup = await handle.run(
            partial(self._publish, backup=backup, captured=captured, image=image)
        )
        left_out = {disk.volume for disk in captured.vm.spec.disks if disk.is_backed_up}
        left_out -= set(backup.volumes)
        return BackupResult(
            backup,
            tuple(
                f"volume {name} is not in the backup: the volume is not attached to the guest yet"
                for name in sorted(left_out)
            )
            + ((self._freeze_problem,) if self._freeze_problem else ())
            + doubts,
        )

    async def _require_newest(self, recent: Sequence[VmBackup]) -> None:
        """Refuse a backup of rolled-back disks, which would rank above the newer backups."""
        captures = self._ports.captures()
        if unrecorded := captures.unrecorded(self._uuid, recent):
            ages = await self._handle.run(partial(read_ages, backups=unrecorded))
            captures.note_backups(self._uuid, ages)
        await captures.require_newest(self._uuid, "backed up")

    async def _mark_disks(
        self, captured: _CheckpointState, recent: Sequence[VmBackup], last: ManifestBody | None
    ) -> Ages | UnsetType:
        previous = _disk_contents(last) if last else {}
        changes = {
            key or self._uuid: disk.content != previous.get(key) and (disk.incremental or None)
            for key, disk in self._disks.items()
        }
        # The clock may have gone back since this node's earlier backups.
        earlier = (backup.created_at_ms for backup in recent if backup.node == self._ports.node)
        at_ms = max((captured.at_ms, *earlier))
        try:
            return await self._ports.captures().mark(
                captured.vm, at_ms, changes, last.ages() if last else UNSET, is_backup=True
            )
        except BlixardError as error:
            if error.code is not Code.CONFLICT:  # A VM that has left needs no markers here.
                raise
            return {}

    async def _record_source(self, captured: _CheckpointState, backup: VmBackup) -> tuple[str, ...]:
        """Record any doubt about the disks before the backup becomes visible, and return a warning.

        A damaged disk is still backed up, because it has the only copy of the newest data.
        """
        state = self._ports.state()
        vms = (captured.vm, state.vms.get(self._uuid, captured.vm))
        findings: set[Finding] = set(
            filter(None, (source_finding(vm, captured.at_ms) for vm in vms))
        )
        # The verification may have passed while the disks were read.
        if (verdict := verdict_of(findings | recorded_findings(state, backup))).is_good:
            return ()

        def write(store: OpenStore) -> None:
            for finding in findings:
                add_finding(store.directory, manifest.label_of(backup), finding)

        await self._handle.run(write)
        return (
            f"backup {backup.id} {verdict.phrase}, so a restore without an ID prefers an earlier "
            f"backup: see 'blixard vm recovery-points {backup.name}'",
        )

    async def _wait_until_settled(self) -> VmRecord:
        """Wait until the VM is created, has its image, and neither migrates nor moves a disk.

        Also wait for the changes that were requested so far, such as the attach of a volume.

        :raises BlixardError: if the VM was deleted or has left this node, or if a pool is missing.
        """
        async for _ in self._ports.watch():
            await self._ports.pending_changes().wait(self._current_vm())
            vm = self._current_vm()
            require_no_loss(vm, "backed up")
            is_created = vm.report.state is not VmState.CREATING
            state = self._ports.state()
            if reason := pools.node_blocker(state, vm, vm.node):
                raise BlixardError(Code.UNAVAILABLE, reason)
            if is_created and not vm_activities.wait_reason(state, vm, Action.BACK_UP):
                return vm
        raise BlixardError(Code.UNAVAILABLE, "this node is stopping", retry_after=1.0)

    def _current_vm(self) -> VmRecord:
        vm = self._ports.state().vms.get(self._uuid)
        if vm is None or vm.deleting:
            raise BlixardError(Code.NOT_FOUND, "the VM was deleted before its backup completed")
        if vm.node != self._ports.node:
            raise VmMigratedError(vm)
        return vm

    async def _image_entry(self, vm: VmRecord, previous: manifest.Image | None) -> manifest.Image:
        cached_images, key = self._ports.stores.images, (self._handle.name, vm.image_sha256)
        content = cached_images.get(key) if previous is None else previous.content
        if content is None or not await self._handle.run(
            partial(_has_contents, contents_=[content])
        ):
            content = await self._read_image(vm)
        cached_images[key] = content
        state = self._ports.state()
        record = state.image_by_content(vm.image_sha256) if vm.image else EMPTY_BASE
        name, _, version = vm.image.partition(":")
        named = state.images.get(vm.image)
        return manifest.Image(
            name=name,
            version=version,
            sha256=vm.image_sha256,
            format=vm.image_format,
            virtual_size_bytes=vm.disk_bytes if record is None else record.virtual_size_bytes,
            metadata={} if named is None else named.metadata,
            content=content,
        )

    async def _read_image(self, vm: VmRecord) -> StoredContent:
        async with self._ports.images.hold(vm.image_sha256) as path:
            with storage_errors(path.parent, f"read image {vm.image}"):
                file = await RawFile.open(path, os.O_RDONLY)
                with closing(file), file.lend() as lent:
                    file_backup = contents.FileBackup(lent, file.size_bytes)
                    while file_backup.done_bytes < file.size_bytes:
                        done_bytes = file_backup.done_bytes
                        await self._handle.run(lambda store: file_backup.step(store.chunks))
                        await current_job().advance(file_backup.done_bytes - done_bytes)
                        self._progress(file_backup.done_bytes, file.size_bytes)
        if file_backup.sha256 != vm.image_sha256:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"image {vm.image} is damaged on {vm.node}, so a backup that includes it could "
                f"not be restored: run 'blixard image verify {vm.image}'",
            )
        return StoredContent(file_backup.size_bytes, file_backup.lists)

    async def _read_disks(self, store_id: str) -> _CheckpointState:
        """Read from successive checkpoints until a pass ends with no dirty blocks left."""
        interruptions, previous_left, why = 0, None, ""
        while interruptions < INTERRUPTIONS_MAX:
            before = await self._wait_until_settled()
            try:
                async with self._ports.hypervisor().checkpoint(
                    self._uuid,
                    chain=f"backup-{store_id}",
                    since=self._base_checkpoint,
                    quiesce=before.spec.quiesce_backups is Quiesce.AUTO,
                ) as export:
                    require_firmware(before, missing_parts(before, export.boot_state), "backed up")
                    self._freeze_problem = export.freeze_problem
                    captured = await self._read_checkpoint(export)
                if captured is not None:
                    return captured
                why = "the guest writes faster than the backup store can accept the data"
            except BlixardError as error:
                current_vm = self._current_vm()
                changed = vm_activities.has_effect(
                    current_vm, Effect.RELOCATES, Effect.DISCARDS_DISKS
                )
                if (
                    error.code is not Code.CONFLICT
                    and not changed
                    and current_vm.epoch == before.epoch
                ):
                    await refresh_lost_disks(self._ports, current_vm)
                    require_no_loss(self._current_vm(), "backed up")
                    raise
                why = error.message
                await asyncio.sleep(RETRY_SECONDS)
            await drop_interrupted_reads(self._handle)
            left = self._dirty_bytes()
            interruptions += previous_left is not None and left >= previous_left
            previous_left = left
        message = (
            f"the backup of VM {self._current_vm().name} was interrupted too often to complete: "
            f"{why}"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message)

    async def _read_checkpoint(self, export: CheckpointExport) -> _CheckpointState | None:
        """Copy the dirty blocks at a checkpoint. Return None if another operation interrupts."""
        vm, at_ms, state = self._current_vm(), self._ports.now_ms(), self._ports.state()
        if vm.restoring:  # The record describes the restored disks, but these are the old disks.
            raise BlixardError(Code.CONFLICT, f"VM {vm.name} is being restored")
        position = self._ports.log_position()
        volume_readers = {volume_uuid(path): reader for path, reader in export.volumes.items()}
        require_recorded_volumes(state, vm, volume_readers.keys())
        attached = (state.volumes[disk.volume] for disk in vm.spec.disks if disk.is_backed_up)
        volumes = {volume.uuid: volume.name for volume in attached if volume.uuid in volume_readers}
        readers = {_ROOT_DISK: export.root} | {uuid: volume_readers[uuid] for uuid in volumes}
        self._disks = {key: self._disks.get(key) or DiskCopy(None) for key in readers}
        image = state.image_by_content(vm.image_sha256) if vm.image else EMPTY_BASE
        for key, reader in readers.items():
            base_bytes = reader.size_bytes if image is None else image.virtual_size_bytes
            self._disks[key].add_changes(reader, base_bytes)
            await asyncio.sleep(0)
        self._base_checkpoint = export.checkpoint
        for uuid in volume_readers.keys() - volumes.keys():
            await volume_readers[uuid].keep_only(())  # Its writes then need no scratch space.
        for key, reader in readers.items():
            await reader.keep_only(await asyncio.to_thread(self._disks[key].dirty_extents))
        self._total_bytes = self._read_bytes + self._dirty_bytes()
        self._add_progress(0)
        await self._copy_dirty(readers, export)
        if any(disk.dirty_lists for disk in self._disks.values()):
            return None
        return _CheckpointState(
            vm, at_ms, position, export.checkpoint, export.quiesced, export.boot_state, volumes
        )

    async def _copy_dirty(self, readers: dict[str, DiskReader], export: CheckpointExport) -> None:
        async def copy_span(job: tuple[str, int]) -> None:
            if not export.stop_requested.is_set():
                key, list_index = job
                await self._disks[key].copy_dirty(
                    list_index, readers[key], self._handle, self._add_progress
                )

        async def wait_for_preemption() -> None:
            await export.stop_requested.wait()
            await asyncio.sleep(PREEMPT_GRACE_SECONDS)

        jobs = [
            (key, list_index)
            for key, disk in self._disks.items()
            for list_index in disk.dirty_lists
        ]
        await run_concurrently(jobs, copy_span, until=wait_for_preemption)

    def _dirty_bytes(self) -> int:
        return sum(disk.dirty_bytes for disk in self._disks.values())

    def _add_progress(self, read_bytes: int) -> None:
        self._read_bytes += read_bytes
        self._progress(self._read_bytes, self._total_bytes)

    def _version(
        self, captured: _CheckpointState, recent: Sequence[VmBackup]
    ) -> DataVersion | UnsetType:
        state = self._ports.state()
        own = (backup for backup in recent if backup.cluster_id == state.cluster_id)
        previous = max((backup.version or UNVERSIONED for backup in own), default=UNVERSIONED)
        return version_after(previous, captured.log_position)

    def _summary(self, captured: _CheckpointState, backup_id: str, schedule: str) -> VmBackup:
        vm = captured.vm
        return VmBackup(
            id=backup_id,
            name=vm.name,
            uuid=vm.uuid,
            tenant=vm.owner,
            node=vm.node,
            labels=vm.spec.labels,
            created_at_ms=captured.at_ms,
            image=vm.image,
            volumes=tuple(captured.volumes.values()),
            size_bytes=sum(disk.content.size_bytes for disk in self._disks.values()),
            read_bytes=self._read_bytes,
            incremental=self._disks[_ROOT_DISK].incremental,
            quiesced=captured.quiesced,
            schedule=schedule,
            cluster_id=self._ports.state().cluster_id,
        )

    def _publish(
        self, store: OpenStore, backup: VmBackup, captured: _CheckpointState, image: manifest.Image
    ) -> VmBackup:
        """Write the last pack and then the manifest, which makes the backup visible. Blocking."""
        vm, chunks, cipher = captured.vm, store.chunks, store.directory.cipher
        disks = tuple(d for d in vm.spec.disks if d.volume in backup.volumes or not d.is_backed_up)
        spec = replace(vm.spec, user_data="", disks=disks)
        discs = {"cdrom": vm.cdrom_sha256, "drivers": vm.drivers_sha256}
        layout = {manifest.LAYOUT_KEY: msgspec.to_builtins(vm.layout)} if vm.layout else {}
        body = ManifestBody(
            spec=msgspec.json.decode(msgspec.json.encode(stored_spec(spec))) | layout,
            user_data=vm.sealed_user_data or None,
            discs={drive: sha256 for drive, sha256 in discs.items() if sha256 is not UNSET},
            checkpoint=captured.checkpoint,
            image=image,
            root=self._disks[_ROOT_DISK].content,
            volumes=tuple(
                manifest.Volume(name, uuid, self._disks[uuid].content)
                for uuid, name in captured.volumes.items()
            ),
            variables=contents.store_bytes(chunks, captured.boot_state.variables),
            tpm=contents.store_bytes(chunks, captured.boot_state.tpm),
        )
        if cipher.key_id and body.user_data is not None:
            text = self._ports.secrets().open(body.user_data, user_data_of(vm.uuid))
            body = replace(body, user_data=None, user_data_text=text)
        while chunks.drop_damaged():
            for _, content in body.contents():
                contents.rewrite_from_damaged_packs(chunks, content)
        chunks.flush()
        chunks.check_reused_packs_exist()
        manifest_bytes = len(manifest.encode_manifest(Manifest(backup, body), cipher))
        backup = replace(backup, written_bytes=chunks.written_bytes + manifest_bytes)
        path = store.directory.manifest_path(manifest.label_of(backup))
        assert store.lease is not None
        store.heartbeat_or_abort()
        store.lease.publish(path, [manifest.encode_manifest(Manifest(backup, body), cipher)])
        try:
            hints.write_hint(
                store.directory, store.lease, manifest.label_of(backup), chunks.used_packs()
            )
        except (OSError, BlixardError) as error:  # The backup is complete without its hint.
            _log.warning("failed to write the hint of a backup", store=store.name, error=str(error))
        return backup


def _recent_backups(store: OpenStore, uuid: str, backup_id: str) -> list[VmBackup]:
    """Return the VM's last few backups, and any backup with `backup_id`, oldest first. Blocking."""
    directory = store.directory
    heads: list[VmBackup] = []
    for label in reversed(directory.labels(uuid)):
        # IDs sort by the time of the request, but only to the second. The newest backup is
        # therefore among the last few, though not necessarily the last.
        if len(heads) < 8 or label.id == backup_id:
            with suppress(CorruptDataError, FileNotFoundError):
                heads.append(directory.read_head(label).backup)
    return oldest_first(heads)


def _newest_readable_body(store: OpenStore, backups: Sequence[VmBackup]) -> ManifestBody | None:
    for backup in reversed(backups):
        with suppress(CorruptDataError, FileNotFoundError):
            return store.directory.read_manifest(manifest.label_of(backup)).body
    return None


def _enable_reuse_verification(store: OpenStore) -> None:
    store.chunks.verify_reused = True


def _count_damaged(store: OpenStore, uuid: str) -> int:
    """Count a VM's damaged backups.

    The count is computed again after each backup, because a backup can find or repair damage.
    """
    health = read_health(store.directory)
    if not health.damaged_packs and all(label.uuid != uuid for label in health.damaged_backups):
        return 0
    labels = store.directory.labels(uuid)
    assessor = DamageAssessor(store.chunks)
    return sum(bool(assessor.check(label)) for label in labels)


def _has_contents(store: OpenStore, contents_: Iterable[StoredContent]) -> bool:
    return all(contents.is_reusable(store.chunks, content) for content in contents_)


def _disk_contents(body: ManifestBody) -> dict[str, StoredContent]:
    return {_ROOT_DISK: body.root} | {volume.uuid: volume.content for volume in body.volumes}


def _has_disks(store: OpenStore, body: ManifestBody) -> bool:
    return _has_contents(store, (body.root, *(volume.content for volume in body.volumes)))
