"""Performs one run of an off-site copy: copy and lock, then apply the retention, then prune.

Every step can be repeated, so a run that was interrupted needs no recovery. The next run reuses
the packs that were already uploaded.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.backups import marks
from blixard.backups.findings import remove_orphaned_findings
from blixard.backups.health import read_health
from blixard.backups.manifest import BackupLabel
from blixard.backups.offsite import cluster_state
from blixard.backups.offsite.bucket import BucketWriter, delete_unless_locked
from blixard.backups.offsite.copying import BackupCopier, BucketTarget
from blixard.backups.offsite.pruning import prune_bucket
from blixard.backups.packs import CorruptDataError
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.model.errors import BlixardError, Code
from blixard.model.offsite import OffsiteCopySpec, OffsiteResult
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.vm_backup import IDS_MAX, backup_id
from blixard.model.volume import MIB
from blixard.reconcile.backup.offsite_retention import BackupOrigin, BucketRetention
from blixard.reconcile.backup.ports import BackupPorts
from blixard.reconcile.outcomes import raise_if_refused
from blixard.scheduler.backup.offsite import lock_until, retained_ids
from blixard.state.nodes.state_backup import pack

PRUNE_INTERVAL_MS = 6 * 3_600_000
"""The minimum time between two prunings of a bucket, each of which reads all block lists."""


@dataclass
class BucketMemory:
    """What a node remembers of its earlier runs, only to save requests."""

    store_id: str = ""
    pack_locks: dict[str, int] = field(default_factory=dict)
    pruned_at_ms: int = 0
    origins: dict[BackupLabel, BackupOrigin] = field(default_factory=dict)


async def run_offsite_copy(
    ports: BackupPorts, spec: OffsiteCopySpec, memory: BucketMemory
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
    async with (
        stores.open_store(stores.resolve_directory(spec.store)) as source,
        stores.open_store(spec.name) as bucket,
    ):
        source_key = await source.run(lambda store: store.directory.cipher.key_id)
        bucket_key = await bucket.run(lambda store: store.directory.cipher.key_id)
        if problem := key_problem(spec, source_key, bucket_key):
            raise BlixardError(Code.FAILED_PRECONDITION, problem)
        # List the backups before scanning the packs, so that the scan finds all of their chunks.
        available = await source.run(_intact_labels)
        stored = await bucket.run(lambda store: set(store.directory.labels()))
        memory.origins = {
            label: memory.origins[label] for label in memory.origins.keys() & (available | stored)
        }
        retention = BucketRetention(spec.keep, memory.origins)
        await source.run(partial(retention.read_source, labels=available))
        await bucket.run(partial(retention.read_bucket, labels=stored))
        retention.add_drills(ports.state(), spec.name)
        until = lock_until(spec.lock_days, ports.now_ms())
        target = await bucket.run(partial(_open_target, spec=spec, until=until, memory=memory))
        copier = BackupCopier(source, bucket, target)
        run = _Run(ports, spec, bucket, target, copier, stored, retention)
        result = await run.perform(available, memory)
        stores.health[spec.name] = await bucket.run(lambda store: read_health(store.directory))
    if run.problems:
        raise BlixardError(Code.FAILED_PRECONDITION, "; ".join(run.problems))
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
    def __init__(
        self,
        ports: BackupPorts,
        spec: OffsiteCopySpec,
        bucket: StoreHandle,
        target: BucketTarget,
        copier: BackupCopier,
        stored: set[BackupLabel],
        retention: BucketRetention,
    ) -> None:
        self._ports, self._spec, self._bucket = ports, spec, bucket
        self._target, self._copier, self._stored = target, copier, stored
        self._retention = retention
        self.problems: list[str] = []

    async def perform(self, available: set[BackupLabel], memory: BucketMemory) -> OffsiteResult:
        if self._spec.cluster_state:
            await self._back_up_state()
        damaged = await self._bucket.run(lambda store: marks.damaged_backups(store.directory))
        wanted = self._retained(available | self._stored, damaged - available)
        existing = wanted & self._stored
        # Findings go first, so that a bad backup never appears in the bucket as a good backup.
        await self._upload_findings(wanted | self._stored)
        # Copy the newest backups first, because they matter most if the run is cut short.
        for label in sorted(wanted - existing, key=lambda label: label.id, reverse=True):
            await self._copy(label)
        copied_count = len((wanted - existing) & self._stored)
        short = await self._bucket.run(lambda _: self._target.with_short_lock(existing))
        writer = self._target.writer
        await self._bucket.run(partial(self._retention.lock_findings, writer=writer, labels=short))
        for label in sorted({*short, *(existing & damaged & available)}):
            await self._renew(label, is_damaged=label in damaged)
        # A drill may have ended while the backups were being copied.
        self._retention.add_drills(self._ports.state(), self._spec.name)
        await self._upload_findings(self._stored)
        deleted_count = await self._delete_expired()
        freed_bytes = await self._prune(memory)
        return OffsiteResult(
            backups=len(self._stored),
            copied_backups=copied_count,
            deleted_backups=deleted_count,
            uploaded_bytes=writer.uploaded_bytes,
            freed_bytes=freed_bytes,
            locked_until_ms=writer.lock_until * 1000,
        )

    async def _upload_findings(self, labels: set[BackupLabel]) -> None:
        upload = partial(self._retention.upload_findings, writer=self._target.writer, labels=labels)
        await self._bucket.run(upload)

    async def _back_up_state(self) -> None:
        state, now_ms = self._ports.state(), self._ports.now_ms()
        content = await in_thread(partial(pack, state))
        label = cluster_state.StateBackupLabel(
            state.cluster_id, backup_id(now_ms, self._target.writer.token)
        )

        def write(store: OpenStore) -> None:
            directory, writer = store.directory, self._target.writer
            cluster_state.write_state_backup(directory, writer, label, content)
            # The backups of another cluster may be all that is left of that cluster.
            paths = {
                other.id: cluster_state.state_backup_path(directory, other)
                for other in cluster_state.list_state_backups(directory)
                if other.cluster_id == label.cluster_id
            }
            kept = retained_ids(paths, self._spec.keep, now_ms) | {label.id}
            writer.extend_locks(path for id_, path in paths.items() if id_ in kept)
            expired = [path for id_, path in paths.items() if id_ not in kept]
            for path, until in zip(expired, writer.locks(expired), strict=True):
                if until <= time.time():
                    delete_unless_locked(path)

        await self._bucket.run(write)

    async def _copy(self, label: BackupLabel) -> None:
        try:
            if await self._copier.copy(label, is_new=True):
                self._stored.add(label)
        except CorruptDataError as error:
            self._note_damage(label, self._spec.store, error)

    async def _renew(self, label: BackupLabel, *, is_damaged: bool) -> None:
        """Extend the lock of a stored backup, and repair it if the source store still has it."""
        try:
            is_complete = await self._copier.copy(label, is_new=False)
        except CorruptDataError:
            is_complete = False
        try:
            if not is_complete:
                await self._copier.extend_lock(label)
            elif is_damaged:
                await self._bucket.run(partial(_clear_damage, label=label))
        except CorruptDataError as error:
            self._note_damage(label, self._spec.name, error)

    def _note_damage(self, label: BackupLabel, store: str, error: CorruptDataError) -> None:
        self.problems.append(
            f"backup {label.id} of {label.name} in {store} {error}: run 'blixard vm backup verify "
            f"--store {store}', and delete the backup if it stays damaged"
        )

    async def _delete_expired(self) -> int:
        """Delete the backups that are neither kept nor locked, and return their number."""
        deletable = await self._bucket.run(self._find_deletable)
        deleted: set[BackupLabel] = set()
        for (name, tenant), labels in sorted(deletable.items()):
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
                deleted |= await self._bucket.run(partial(_delete_manifests, labels=batch))
        if deleted:
            self._stored -= deleted
            await self._bucket.run(lambda store: remove_orphaned_findings(store.directory, deleted))
        return len(deleted)

    def _find_deletable(self, store: OpenStore) -> dict[tuple[str, str], list[BackupLabel]]:
        """Return the expired backups without a lock, by VM name and tenant. Blocking."""
        damaged = marks.damaged_backups(store.directory)
        # The backups of another cluster may be all that is left of that cluster.
        cluster_id = self._ports.state().cluster_id
        owned = {each for each in self._stored if self._retention.cluster_of(each) == cluster_id}
        expired = sorted(owned - self._retained(owned, damaged))
        locks = self._target.writer.locks(map(store.directory.manifest_path, expired))
        unlocked = {
            each for each, until in zip(expired, locks, strict=True) if until <= time.time()
        }
        # An unreadable manifest must not displace a readable one.
        uuids = {label.uuid for label in unlocked}
        related = unlocked.union(
            label for label in owned.difference(expired) if label.uuid in uuids
        )
        tenants = {label: _read_tenant(store, label) for label in related}
        damaged |= {label for label, tenant in tenants.items() if tenant is None}
        deletable: dict[tuple[str, str], list[BackupLabel]] = {}
        for label in sorted(unlocked - self._retained(owned, damaged)):
            deletable.setdefault((label.name, tenants[label] or ""), []).append(label)
        return deletable

    async def _prune(self, memory: BucketMemory) -> int:
        now_ms = self._ports.now_ms()
        if abs(now_ms - memory.pruned_at_ms) < PRUNE_INTERVAL_MS:
            return 0
        pruned = await self._bucket.run(lambda store: prune_bucket(store.chunks))
        if pruned.is_complete:
            memory.pruned_at_ms = now_ms
        else:
            self.problems.append(
                f"packs are missing from bucket {self._spec.name}: run 'blixard vm backup verify "
                f"--store {self._spec.name}', so that the next run repairs the affected backups, "
                "and delete the backups that stay damaged"
            )
        return pruned.freed_bytes

    def _retained(
        self, labels: Iterable[BackupLabel], damaged: Collection[BackupLabel]
    ) -> set[BackupLabel]:
        return self._retention.retained(labels, damaged, self._ports.state(), self._ports.now_ms())


def _open_target(
    store: OpenStore, spec: OffsiteCopySpec, until: int, memory: BucketMemory
) -> BucketTarget:
    if memory.store_id != store.directory.id:  # the bucket file names another bucket
        memory.store_id, memory.pack_locks, memory.pruned_at_ms = store.directory.id, {}, 0
    writer = BucketWriter(store.path, until, spec.rate_mib * MIB)
    target = BucketTarget(store, writer, memory.pack_locks)
    target.lock_marker()
    return target


def _intact_labels(store: OpenStore) -> set[BackupLabel]:
    return set(store.directory.labels()) - marks.damaged_backups(store.directory)


def _clear_damage(store: OpenStore, label: BackupLabel) -> None:
    store.directory.read_manifest(label)  # raises if the damage is in the manifest
    marks.set_backup_damage(store.directory, label, "")


def _read_tenant(store: OpenStore, label: BackupLabel) -> str | None:
    try:
        return store.directory.read_head(label).backup.tenant
    except (CorruptDataError, FileNotFoundError):
        return None


def _delete_manifests(store: OpenStore, labels: Iterable[BackupLabel]) -> set[BackupLabel]:
    deleted = set()
    for label in labels:
        store.heartbeat_or_abort()
        if delete_unless_locked(store.directory.manifest_path(label)):
            marks.set_backup_damage(store.directory, label, "")
            deleted.add(label)
    return deleted
