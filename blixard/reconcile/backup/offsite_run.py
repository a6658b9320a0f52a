"""Performs one run of an off-site copy: repair, copy, lock, apply the retention, and prune.

Every step can be repeated, so a run that was interrupted needs no recovery. The next run reuses
the packs that were already uploaded.

Without the source store, the bucket may be the only copy. The run then still extends the locks, and
deletes no backup.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from blixard.backups import marks
from blixard.backups.findings import remove_orphaned_findings
from blixard.backups.health import read_health
from blixard.backups.manifest import BackupLabel
from blixard.backups.offsite import cluster_state
from blixard.backups.offsite.bucket import BucketWriter, delete_unless_locked
from blixard.backups.offsite.copying import BackupCopier, CopiedBackup
from blixard.backups.offsite.last_check import (
    LastCheck,
    fingerprint,
    read_last_check,
    save_last_check,
)
from blixard.backups.offsite.pruning import prune_bucket
from blixard.backups.offsite.releases import Releases
from blixard.backups.offsite.source import Source, SourceUnavailableError
from blixard.backups.packs import CorruptDataError
from blixard.backups.pins import pinned_ids
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.images.blobs.verify import ProgressListener
from blixard.model.errors import BlixardError, Code
from blixard.model.offsite import OffsiteCopySpec, OffsiteResult
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.schedule import Retention
from blixard.model.vm_backup import IDS_MAX, VmBackup, backup_id
from blixard.model.volume import MIB
from blixard.reconcile.backup.offsite_retention import BucketRetention
from blixard.reconcile.backup.ports import BackupPorts
from blixard.reconcile.outcomes import raise_if_refused
from blixard.scheduler.backup.offsite import lock_until, retained_ids
from blixard.state.descriptions.history import for_backup
from blixard.state.nodes.state_backup import pack
from blixard.state.replication.recovery_points import needs_recovery
from blixard.state.vm.live_copy import backups_in_use

PRUNE_INTERVAL_MS = 6 * 3_600_000
"""The minimum time between two prunings of a bucket, each of which goes through its index."""
_INCOMPLETE = "an off-site run found that its manifest or its chunks are missing or damaged"
_BEST = Retention(last=1)
"""Keeps only the newest backup, the last good backup and the last backup that passed a drill."""

ProtectedIds = Callable[[Sequence[VmBackup]], Awaitable[set[str]]]
"""Returns the IDs of the backups whose deletion a policy forbids."""


@dataclass
class BucketMemory:
    """What a node remembers of its earlier runs, only to save requests."""

    store_id: str = ""
    locks: dict[str, int] = field(default_factory=dict)
    last_copied: dict[str, CopiedBackup] = field(default_factory=dict)


async def run_offsite_copy(
    ports: BackupPorts,
    spec: OffsiteCopySpec,
    memory: BucketMemory,
    progress: ProgressListener,
    protected_ids: ProtectedIds,
) -> OffsiteResult:
    """Bring a bucket up to date with its store.

    :raises BlixardError: if the run fails, or if some backups could not be copied or locked.
    """
    stores = ports.stores
    if spec.name not in stores.buckets:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"node {ports.node} has no bucket {spec.name}: add it to the setting backup.buckets",
        )
    async with AsyncExitStack() as stack:
        bucket = await stack.enter_async_context(stores.open_store(spec.name))
        directory = await bucket.run(lambda store: store.directory)
        try:
            name = stores.resolve_directory(spec.store)
            handle = await stack.enter_async_context(stores.open_store(name))
            source_key = await handle.run(lambda store: store.directory.cipher.key_id)
            problem = key_problem(spec, source_key, directory.cipher.key_id)
            source = Source(problem or handle, directory.heartbeat)
        except BlixardError as error:
            source = Source(error.message, directory.heartbeat)
        run = await bucket.run(partial(_Run, ports, spec, memory, source, progress=progress))
        result = await run.perform(bucket, protected_ids)
        stores.health[spec.name] = await bucket.run(lambda store: read_health(store.directory))
    if problems := run.problems():
        raise BlixardError(Code.FAILED_PRECONDITION, "; ".join(problems))
    return result


def key_problem(spec: OffsiteCopySpec, source_key: str, bucket_key: str) -> str:
    """Return why the keys of the store and the bucket do not allow the copy, or ''.

    Each key is given by its ID, which is '' for a store that is not encrypted.
    """
    if source_key != bucket_key:
        return (
            f"store {spec.store} has key {source_key or 'none'}, but bucket {spec.name} has key "
            f"{bucket_key or 'none'}: give both the same entry in the setting backup.keys, and "
            "initialize the bucket with a new prefix"
        )
    if spec.cluster_state and not bucket_key:
        return (
            f"the cluster state is copied only to an encrypted bucket, and {spec.name} is not "
            "encrypted: use an encrypted store, or turn cluster_state off"
        )
    return ""


class _Run:
    """One run. The constructor and the synchronous steps block, and run in the bucket's thread."""

    def __init__(
        self,
        ports: BackupPorts,
        spec: OffsiteCopySpec,
        memory: BucketMemory,
        source: Source,
        bucket: OpenStore,
        *,
        progress: ProgressListener,
    ) -> None:
        self._ports, self._spec, self._source, self._progress = ports, spec, source, progress
        self._bucket, self._directory = bucket, bucket.directory
        self._retention = BucketRetention(spec.keep)
        # List the backups before scanning the packs, so that the scan finds all of their chunks.
        self._available: set[BackupLabel] = set()
        with suppress(SourceUnavailableError):
            self._available = source.run(_intact_labels)
            source.run(partial(self._retention.read_source, labels=self._available))
        self._stored = set(self._directory.labels())
        self._releases = Releases(self._directory, ports.secrets())
        self._retention.read_bucket(bucket, self._stored)
        self._retention.add_drills(ports.state(), spec.name)
        self._damaged = marks.damaged_backups(self._directory) & self._stored
        if memory.store_id != self._directory.id:  # the bucket file names another bucket
            memory.store_id, memory.locks, memory.last_copied = self._directory.id, {}, {}
        until = lock_until(spec.lock_days, ports.now_ms())
        self._writer = BucketWriter(bucket.path, until, spec.rate_mib * MIB, memory.locks)
        self._copier = BackupCopier(bucket, self._writer, source, memory.last_copied, self._report)
        self._copier.lock_marker()
        self._last_check = read_last_check(bucket.cache)
        self._incomplete: dict[BackupLabel, CorruptDataError] = {}
        self._problems: list[str] = []
        self._copied_bytes = self._estimated_bytes = 0

    async def perform(self, handle: StoreHandle, protected_ids: ProtectedIds) -> OffsiteResult:
        copied_count = await handle.run(lambda _: self._copy_and_lock())
        deleted_count = freed_bytes = 0
        if not self._source.problem:
            deleted_count = await self._delete_expired(handle, protected_ids)
            freed_bytes = await handle.run(lambda _: self._prune(has_deleted=bool(deleted_count)))
        self._progress(self._writer.uploaded_bytes, self._writer.uploaded_bytes)
        return OffsiteResult(
            backups=len(self._stored),
            copied_backups=copied_count,
            deleted_backups=deleted_count,
            uploaded_bytes=self._writer.uploaded_bytes,
            freed_bytes=freed_bytes,
            locked_until_ms=self._writer.lock_until * 1000,
        )

    def problems(self) -> list[str]:
        """Return what the run has failed to do."""
        problems = [self._source.problem] if self._source.problem else []
        if problems and self._writer.lock_until:
            when = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(self._writer.lock_until))
            problems.append(f"the kept backups in the bucket are locked until {when}")
        problems += (
            _damage_problem(label, self._spec.name, error)
            for label, error in self._incomplete.items()
            if label in self._stored
        )
        return problems + self._problems

    def _copy_and_lock(self) -> int:
        """Return the number of copied backups."""
        if self._spec.cluster_state and self._directory.cipher.key_id:
            self._back_up_state()
        if self._last_check.fingerprint != self._fingerprint():
            self._last_check = LastCheck(pruned_at_ms=self._last_check.pruned_at_ms)
            self._repair()
        wanted = self._retained(self._available | self._stored, self._damaged - self._available)
        existing, new = wanted & self._stored, wanted - self._stored
        self._estimated_bytes = self._copied_bytes + self._retention.estimated_bytes(new)
        # Findings go first, so that a bad backup never appears in the bucket as a good backup.
        self._retention.upload_findings(self._bucket, self._writer, wanted | self._stored)
        with suppress(SourceUnavailableError):
            # Copy the newest backups first, because they matter most if the run is cut short.
            for label in sorted(new, key=lambda label: label.id, reverse=True):
                self._copy(label)
            for label in sorted(existing & self._damaged & self._available):
                self._copy_again(label)
        # A backup that could not be copied does not displace the backups that the bucket has.
        self._renew_locks(self._retained(self._stored, self._damaged), new)
        # A drill may have ended while the backups were being copied.
        self._retention.add_drills(self._ports.state(), self._spec.name)
        self._retention.upload_findings(self._bucket, self._writer, self._stored)
        return len(new & self._stored)

    def _back_up_state(self) -> None:
        position = self._ports.log_position()  # first, because the log advances in another thread
        state, now_ms = for_backup(self._ports.state(), position), self._ports.now_ms()
        directory, writer = self._directory, self._writer
        label = cluster_state.StateBackupLabel(state.cluster_id, backup_id(now_ms, writer.token))
        cluster_state.write_state_backup(directory, writer, label, pack(state))
        # The backups of another cluster may be all that is left of that cluster.
        paths = {
            other.id: cluster_state.state_backup_path(directory, other)
            for other in cluster_state.list_state_backups(directory)
            if other.cluster_id == label.cluster_id
        }
        kept = retained_ids(paths, self._spec.keep, now_ms) | {label.id}
        writer.extend_locks(path for id_, path in paths.items() if id_ in kept)
        if self._source.problem:
            return
        expired = [path for id_, path in paths.items() if id_ not in kept]
        for path, until in zip(expired, writer.locks(expired, time.time()), strict=True):
            if until <= time.time():
                delete_unless_locked(path)

    def _repair(self) -> None:
        """Replace lost chunks, and update the marks that runs have set."""
        self._note_incomplete(self._copier.repair(self._stored))
        for label in self._damaged - self._incomplete.keys():
            if marks.backup_damage(self._directory, label) == _INCOMPLETE:
                marks.set_backup_damage(self._directory, label, "")
                self._damaged.remove(label)

    def _copy(self, label: BackupLabel) -> None:
        try:
            if self._copier.copy(label, is_new=True):
                self._stored.add(label)
        except CorruptDataError as error:
            self._problems.append(_damage_problem(label, self._spec.store, error))

    def _copy_again(self, label: BackupLabel) -> None:
        """Repair a backup that is marked as damaged, and remove its mark."""
        try:
            if self._copier.copy(label, is_new=False):
                self._directory.read_manifest(label)  # raises if the damage is in the manifest
                marks.set_backup_damage(self._directory, label, "")
                self._damaged.remove(label)
                self._incomplete.pop(label, None)
        except CorruptDataError as error:
            self._incomplete[label] = error

    def _renew_locks(self, kept: set[BackupLabel], new: set[BackupLabel]) -> None:
        if short := self._copier.with_short_lock(kept - new):
            self._retention.lock_findings(self._bucket, self._writer, short)
            # Pass all kept backups of each VM, whose differences are already cached.
            uuids = {label.uuid for label in short}
            self._note_incomplete(self._copier.extend_locks(b for b in kept if b.uuid in uuids))

    def _note_incomplete(self, errors: dict[BackupLabel, CorruptDataError]) -> None:
        """Mark backups as damaged, so that they displace no intact backup."""
        self._incomplete |= errors
        for label in errors.keys() - self._damaged:
            marks.set_backup_damage(self._directory, label, _INCOMPLETE)
            self._damaged.add(label)

    def _report(self, copied_bytes: int) -> None:
        self._copied_bytes += copied_bytes
        is_known = self._copied_bytes <= self._estimated_bytes
        self._progress(self._copied_bytes, self._estimated_bytes if is_known else None)

    async def _delete_expired(self, handle: StoreHandle, protected_ids: ProtectedIds) -> int:
        """Delete the backups that are not kept, locked or protected, and return their number."""
        deletable = await handle.run(self._find_deletable)
        deleted: set[BackupLabel] = set()
        for (name, tenant), expired in sorted(deletable.items()):
            protected = await protected_ids(list(map(self._retention.confirmed_backup, expired)))
            labels = [label for label in expired if label.id not in protected]
            for start in range(0, len(labels), IDS_MAX):
                batch = labels[start : start + IDS_MAX]
                note = NoteVmBackups(
                    action="deleted",
                    store=self._spec.name,
                    name=name,
                    tenant=tenant,
                    backups=tuple(label.id for label in batch),
                )
                # The proposal also proves that this node is still part of the quorum.
                raise_if_refused(await self._ports.propose(note))
                deleted |= await handle.run(partial(_delete_manifests, labels=batch))
        if deleted:
            self._stored -= deleted
            await handle.run(lambda store: remove_orphaned_findings(store.directory, deleted))
        # While the source store has a released backup, the mark prevents another copy.
        await handle.run(lambda _: self._releases.keep_only(self._available | self._stored))
        return len(deleted)

    def _find_deletable(self, store: OpenStore) -> dict[tuple[str, str], list[BackupLabel]]:
        """Return the expired backups without a lock, by VM name and tenant. Blocking."""
        damaged = marks.damaged_backups(store.directory) | self._damaged
        tenants: dict[BackupLabel, str] = {}
        cluster_id, now = self._ports.state().cluster_id, time.time()
        # The backups of another cluster may be all that is left of that cluster.
        owned = {each for each in self._stored if self._retention.cluster_of(each) == cluster_id}
        kept = self._retained(owned, damaged)
        if self._incomplete:  # only the index says so, and the missing packs may come back
            kept |= self._retained(owned, damaged - self._incomplete.keys())
        owned |= self._releases.labels & self._stored
        expired = sorted(owned - kept)
        if expired:
            in_use = pinned_ids(store.directory) | backups_in_use(self._ports.state(), store.name)
            expired = [label for label in expired if label.id not in in_use]
        locks = self._writer.locks(map(store.directory.manifest_path, expired), now)
        unlocked = {each for each, until in zip(expired, locks, strict=True) if until <= now}
        # Do not rely on the cache for the backups to delete, or for the best backups that remain.
        uuids = {label.uuid for label in unlocked}
        related = {label for label in owned if label.uuid in uuids}
        while unread := (unlocked | self._retained(related, damaged, _BEST)) - tenants.keys():
            tenants |= self._retention.confirmed_tenants(store, unread)
        deletable: dict[tuple[str, str], list[BackupLabel]] = {}
        for label in sorted(unlocked - self._retained(related, damaged)):
            # Weeks can pass after a release, and the backup may now be the VM's best copy.
            if label in self._releases.labels and needs_recovery(self._ports.state(), label.uuid):
                continue
            if self._retention.cluster_of(label) == cluster_id or label in self._releases.labels:
                deletable.setdefault((label.name, tenants[label]), []).append(label)
        return deletable

    def _prune(self, *, has_deleted: bool) -> int:
        """Prune the bucket if that can free or retire a pack, and record the bucket's content."""
        check, chunks, now_ms = self._last_check, self._copier.chunks, self._ports.now_ms()
        # New packs may hold the last needed chunks of a retired or damaged pack.
        has_marked_packs = len(chunks.intact_packs) < len(chunks.pack_sizes)
        if has_deleted or (chunks.written_bytes and (has_marked_packs or self._problems)):
            check = replace(check, prune_at=0.0)
        # A later scan may have missed a pack that the first scan has seen.
        is_complete, freed_bytes = not self._copier.has_rescanned, 0
        has_work = check.prune_at is not None and check.prune_at <= time.time()
        if has_work and abs(now_ms - check.pruned_at_ms) >= PRUNE_INTERVAL_MS:
            freed_bytes, is_complete, next_at = prune_bucket(
                chunks, self._copier.references, self._writer
            )
            check = LastCheck(prune_at=next_at, pruned_at_ms=now_ms)
            if not is_complete and not self._incomplete:
                self._repair()
        is_complete &= self._stored.isdisjoint(self._incomplete)
        check = replace(check, fingerprint=self._fingerprint() if is_complete else "")
        save_last_check(self._bucket.cache, check)
        return freed_bytes

    def _fingerprint(self) -> str:
        """Name a damaged backup twice, so that new damage changes the result."""
        damaged = self._stored & (self._damaged | self._retention.unreadable)
        return fingerprint([*self._stored, *damaged], self._copier.chunks)

    def _retained(
        self,
        labels: Iterable[BackupLabel],
        damaged: Collection[BackupLabel],
        keep: Retention | None = None,
    ) -> set[BackupLabel]:
        ports, labels = self._ports, set(labels) - self._releases.labels
        return self._retention.retained(labels, damaged, ports.state(), ports.now_ms(), keep)


def _damage_problem(label: BackupLabel, store: str, error: CorruptDataError) -> str:
    return (
        f"backup {label.id} of {label.name} in {store} {error}: run 'blixard vm backup verify "
        f"--store {store}', and delete the backup if it stays damaged"
    )


def _intact_labels(store: OpenStore) -> set[BackupLabel]:
    return set(store.directory.labels()) - marks.damaged_backups(store.directory)


def _delete_manifests(store: OpenStore, labels: Iterable[BackupLabel]) -> set[BackupLabel]:
    deleted = set()
    for label in labels:
        store.heartbeat_or_abort()
        if delete_unless_locked(store.directory.manifest_path(label)):
            marks.set_backup_damage(store.directory, label, "")
            deleted.add(label)
    return deleted
