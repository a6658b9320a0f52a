"""Takes a backup of a VM on this node."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple
from weakref import WeakValueDictionary

import msgspec
import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.backups import contents, manifest, marks
from blixard.backups.catalog import damage_warning
from blixard.backups.disk_copy import DiskCopy
from blixard.backups.health import read_health
from blixard.backups.lease import Purpose
from blixard.backups.manifest import Body, Content, Manifest
from blixard.backups.packs import Damaged
from blixard.backups.together import each
from blixard.backups.verifying import Assessor
from blixard.backups.visit import Store, Visit
from blixard.hypervisor.contract.checkpoints import DiskReader, Reading
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.verify import Progress
from blixard.model.boot_state import BootState
from blixard.model.errors import BlixardError, Code
from blixard.model.quiesce import Quiesce
from blixard.model.record import VmRecord
from blixard.model.stored_spec import stored_spec
from blixard.model.vm import VmState
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.ports import BackupPorts

_log = structlog.get_logger(__name__)

SETBACKS_MAX = 30
"""Maximum number of interrupted passes that do not reduce the amount of dirty data."""
AGAIN_SECONDS = 0.5
GIVE_WAY_SECONDS = 0.5
"""How long reads in progress may continue once another operation needs the disks."""
_ROOT = ""

_taking: WeakValueDictionary[tuple[int, str, str], asyncio.Lock] = WeakValueDictionary()
"""One lock per VM and store, because concurrent backups would drop each other's checkpoints."""


class Taken(NamedTuple):
    """A completed backup and its warnings."""

    backup: VmBackup
    warnings: tuple[str, ...] = ()


class Moved(BlixardError):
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
    progress: Progress | None = None,
) -> Taken:
    """Back up a VM, unless the store already has that backup. Safe to cancel at any point.

    :param full: read all of the disks, and verify each chunk that is reused from the store.
    :raises BlixardError: `Moved`, among others.
    """
    stores = ports.stores
    store = stores.named(store)
    lock = _taking.setdefault((id(stores), store, uuid), asyncio.Lock())

    async def attempt(*, full: bool) -> Taken:
        async with stores.visit(store) as visit:
            taking = _Taking(ports, uuid, visit, progress or (lambda done, total: None))
            return await taking.run(backup_id, schedule, full=full)

    async with lock, stores.places[store]:
        try:
            taken = await attempt(full=full)
        except Damaged as found:
            _log.warning(
                "backup found damaged data, restarting as a full backup",
                store=store,
                error=str(found),
            )
            try:
                taken = await attempt(full=True)
            except Damaged as error:
                message = f"backup store {store} {error}: check the store's disks, and try again"
                raise BlixardError(Code.FAILED_PRECONDITION, message, field="store") from error
    warnings = await _after_backup(ports, store, taken.backup)
    return Taken(replace(taken.backup, store=store), (*taken.warnings, *warnings))


async def _after_backup(ports: BackupPorts, store: str, backup: VmBackup) -> tuple[str, ...]:
    """Update the damage marks, and free space. The backup is complete, whatever fails here."""
    stores, damaged = ports.stores, 0
    try:
        async with stores.visit(store) as visit:
            damaged = await visit.run(partial(_assess, uuid=backup.uuid))
            stores.health[store] = await visit.run(lambda at: read_health(at.directory))
            waiting = await visit.run(lambda at: marks.retired(at.directory))
        if waiting:  # the retired data may have been waiting for this backup to finish
            await stores.prune(store, tries=1)
    except BlixardError as error:
        _log.warning(
            "failed to clean up the backup store after a backup", store=store, error=str(error)
        )
    return (damage_warning(backup.name, damaged),) if damaged else ()


class _Moment(NamedTuple):
    """A VM's state at a checkpoint. `volumes` maps the UUIDs of the volumes read to their names."""

    vm: VmRecord
    at_ms: int
    checkpoint: str
    quiesced: bool
    boot_state: BootState
    volumes: dict[str, str]


class _Taking:
    def __init__(self, ports: BackupPorts, uuid: str, visit: Visit, progress: Progress) -> None:
        self._ports, self._uuid, self._visit, self._progress = ports, uuid, visit, progress
        self._disks: dict[str, DiskCopy] = {}
        self._since = self._freeze_problem = ""
        self._read_bytes = self._total_bytes = 0

    async def run(self, backup_id: str, schedule: str, *, full: bool) -> Taken:
        visit = self._visit
        existing, last = await visit.run(partial(_earlier, uuid=self._uuid, backup_id=backup_id))
        if existing is not None:
            return Taken(existing)
        vm = await self._at_rest()
        await visit.run(lambda store: store.take_lease(Purpose.WRITE))
        if full:
            await visit.run(_verify_reused)
        if last is not None and last.image.sha256 != vm.image_sha256:
            last = None
        image = await self._image(vm, None if last is None else last.image)
        if last is not None and not full and await visit.run(partial(_has_disks, body=last)):
            had = {_ROOT: last.root} | {volume.uuid: volume.content for volume in last.volumes}
            self._disks = {key: DiskCopy(content) for key, content in had.items()}
            self._since = last.checkpoint
        moment = await self._read_disks(await visit.run(lambda store: store.directory.id))
        if moment.vm.image_sha256 != image.sha256:
            message = f"VM {vm.name} was restored during the backup: try again"
            raise BlixardError(Code.CONFLICT, message)
        backup = self._summary(moment, backup_id, schedule)
        backup = await visit.run(partial(self._publish, backup=backup, moment=moment, image=image))
        left_out = {disk.volume for disk in moment.vm.spec.disks} - set(backup.volumes)
        return Taken(
            backup,
            tuple(
                f"volume {name} is not in the backup: the volume is not attached to the guest yet"
                for name in sorted(left_out)
            )
            + ((self._freeze_problem,) if self._freeze_problem else ()),
        )

    async def _at_rest(self) -> VmRecord:
        """Wait until the VM is created and not migrating. :raises BlixardError: if it is gone."""
        async for _ in self._ports.watch():
            vm = self._record()
            if vm.moving is UNSET and vm.report.state is not VmState.CREATING:
                return vm
        raise BlixardError(Code.UNAVAILABLE, "this node is stopping", retry_after=1.0)

    def _record(self) -> VmRecord:
        vm = self._ports.state().vms.get(self._uuid)
        if vm is None or vm.deleting:
            raise BlixardError(Code.NOT_FOUND, "the VM was deleted before its backup completed")
        if vm.node != self._ports.node:
            raise Moved(vm)
        return vm

    async def _image(self, vm: VmRecord, last: manifest.Image | None) -> manifest.Image:
        known = self._ports.stores.images
        content = known.get(vm.image_sha256) if last is None else last.content
        if content is None or not await self._visit.run(partial(_has, contents_=[content])):
            content = await self._read_image(vm)
        known[vm.image_sha256] = content
        state = self._ports.state()
        record = state.image_by_content(vm.image_sha256)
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

    async def _read_image(self, vm: VmRecord) -> Content:
        async with self._ports.images.hold(vm.image_sha256) as path:
            with storage_errors(path.parent, f"read image {vm.image}"):
                copy = await in_thread(partial(contents.FileCopy, path))
            while copy.done_bytes < copy.size_bytes:
                await self._visit.run(lambda store: copy.step(store.pieces))
                self._progress(copy.done_bytes, copy.size_bytes)
        if copy.sha256.hexdigest() != vm.image_sha256:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"image {vm.image} is damaged on {vm.node}, so a backup that includes it could "
                f"not be restored: run 'blixard image verify {vm.image}'",
            )
        return Content(copy.size_bytes, copy.lists)

    async def _read_disks(self, store_id: str) -> _Moment:
        """Read from successive checkpoints until a pass ends with no dirty blocks left."""
        setbacks, previous_left, why = 0, None, ""
        while setbacks < SETBACKS_MAX:
            before = await self._at_rest()
            try:
                async with self._ports.hypervisor().checkpoint(
                    self._uuid,
                    chain=f"backup-{store_id}",
                    since=self._since,
                    quiesce=before.spec.quiesce_backups is Quiesce.AUTO,
                ) as reading:
                    self._freeze_problem = reading.freeze_problem
                    moment = await self._read(reading)
                if moment is not None:
                    return moment
                why = "the guest writes faster than the backup store can accept the data"
            except BlixardError as error:
                now = self._record()
                changed = now.moving is not UNSET or now.restoring is not UNSET
                if error.code is not Code.CONFLICT and not changed and now.epoch == before.epoch:
                    raise
                why = error.message
                await asyncio.sleep(AGAIN_SECONDS)
            left = self._owed_bytes()
            setbacks += previous_left is not None and left >= previous_left
            previous_left = left
        message = (
            f"the backup of VM {self._record().name} was interrupted too often to complete: {why}"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message)

    async def _read(self, reading: Reading) -> _Moment | None:
        """Copy the dirty blocks at a checkpoint. Return None if another operation interrupts."""
        vm, at_ms, state = self._record(), self._ports.now_ms(), self._ports.state()
        read = {Path(path).stem: reader for path, reader in reading.volumes.items()}
        attached = (state.volumes[disk.volume] for disk in vm.spec.disks)
        volumes = {volume.uuid: volume.name for volume in attached if volume.uuid in read}
        readers = {_ROOT: reading.root} | {uuid: read[uuid] for uuid in volumes}
        self._disks = {key: self._disks.get(key) or DiskCopy(None) for key in readers}
        for key, reader in readers.items():
            self._disks[key].begin(reader)
            await asyncio.sleep(0)
        self._since = reading.checkpoint
        self._total_bytes = self._read_bytes + self._owed_bytes()
        self._count(0)
        await self._pay(readers, reading)
        if any(disk.places for disk in self._disks.values()):
            return None
        return _Moment(vm, at_ms, reading.checkpoint, reading.quiesced, reading.boot_state, volumes)

    async def _pay(self, readers: dict[str, DiskReader], reading: Reading) -> None:
        async def pay(job: tuple[str, int]) -> None:
            if not reading.wanted.is_set():
                key, place = job
                await self._disks[key].pay(place, readers[key], self._visit, self._count)

        async def wanted() -> None:
            await reading.wanted.wait()
            await asyncio.sleep(GIVE_WAY_SECONDS)

        jobs = [(key, place) for key, disk in self._disks.items() for place in disk.places]
        await each(jobs, pay, until=wanted)

    def _owed_bytes(self) -> int:
        return sum(disk.owed_bytes for disk in self._disks.values())

    def _count(self, read_bytes: int) -> None:
        self._read_bytes += read_bytes
        self._progress(self._read_bytes, self._total_bytes)

    def _summary(self, moment: _Moment, backup_id: str, schedule: str) -> VmBackup:
        vm = moment.vm
        return VmBackup(
            id=backup_id,
            name=vm.name,
            uuid=vm.uuid,
            tenant=vm.owner,
            node=vm.node,
            labels=vm.spec.labels,
            created_at_ms=moment.at_ms,
            image=vm.image,
            volumes=tuple(moment.volumes.values()),
            size_bytes=sum(disk.content.size_bytes for disk in self._disks.values()),
            read_bytes=self._read_bytes,
            incremental=self._disks[_ROOT].incremental,
            quiesced=moment.quiesced,
            schedule=schedule,
            cluster_id=self._ports.state().cluster_id,
        )

    def _publish(
        self, store: Store, backup: VmBackup, moment: _Moment, image: manifest.Image
    ) -> VmBackup:
        """Write the last pack and then the manifest. Blocking."""
        vm, pieces = moment.vm, store.pieces
        disks = tuple(disk for disk in vm.spec.disks if disk.volume in backup.volumes)
        spec = replace(vm.spec, user_data="", disks=disks)
        discs = {"cdrom": vm.cdrom_sha256, "drivers": vm.drivers_sha256}
        body = Body(
            spec=msgspec.json.decode(msgspec.json.encode(stored_spec(spec))),
            user_data=vm.sealed_user_data or None,
            discs={drive: sha256 for drive, sha256 in discs.items() if sha256 is not UNSET},
            checkpoint=moment.checkpoint,
            image=image,
            root=self._disks[_ROOT].content,
            volumes=tuple(
                manifest.Volume(name, uuid, self._disks[uuid].content)
                for uuid, name in moment.volumes.items()
            ),
            variables=contents.of_bytes(pieces, moment.boot_state.variables),
            tpm=contents.of_bytes(pieces, moment.boot_state.tpm),
        )
        while pieces.drop_damaged():
            for _, content in body.contents():
                contents.rewrite_lacking(pieces, content)
        pieces.flush()
        pieces.check_there()
        own_bytes = len(manifest.written(Manifest(backup, body)))
        backup = replace(backup, written_bytes=pieces.written_bytes + own_bytes)
        path = store.directory.manifest_path(manifest.label_of(backup))
        assert store.lease is not None
        store.tick()
        store.lease.publish(path, [manifest.written(Manifest(backup, body))])
        return backup


def _earlier(store: Store, uuid: str, backup_id: str) -> tuple[VmBackup | None, Body | None]:
    """Return the backup with that ID if it exists, else the newest readable body. Blocking."""
    directory = store.directory
    heads: list[VmBackup] = []
    for label in reversed([label for label in directory.labels() if label.uuid == uuid]):
        # IDs hold the request time to the second, so the newest backup is among the last few.
        if len(heads) < 8 or label.id == backup_id:
            with suppress(Damaged, FileNotFoundError):
                heads.append(directory.head(label).backup)
    if existing := [head for head in heads if head.id == backup_id]:
        return existing[0], None
    for backup in sorted(heads, key=lambda head: -head.created_at_ms):
        with suppress(Damaged, FileNotFoundError):
            return None, directory.manifest(manifest.label_of(backup)).body
    return None, None


def _verify_reused(store: Store) -> None:
    store.pieces.verify_reused = True


def _assess(store: Store, uuid: str) -> int:
    """Count a VM's damaged backups. A new backup may have found or repaired damage."""
    health = read_health(store.directory)
    if not health.damaged_packs and all(label.uuid != uuid for label in health.damaged_backups):
        return 0
    labels = [label for label in store.directory.labels() if label.uuid == uuid]
    assessor = Assessor(store.pieces)
    return sum(bool(assessor.check(label)) for label in labels)


def _has(store: Store, contents_: Iterable[Content]) -> bool:
    return all(contents.is_whole(store.pieces, content) for content in contents_)


def _has_disks(store: Store, body: Body) -> bool:
    return _has(store, (body.root, *(volume.content for volume in body.volumes)))
