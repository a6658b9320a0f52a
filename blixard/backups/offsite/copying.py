"""Copies backups from a store to a bucket, and locks them there.

The copy works on chunks and not on files, because pruning the store moves chunks to new packs,
which a copy of files would upload again. Two rules hold at every moment:

- A manifest is written only after all of its chunks are in the bucket.
- A manifest is locked until a given time only after all of its packs are.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Collection, Iterable
from functools import partial

from blixard.backups import manifest
from blixard.backups.chunks import ChunkStore
from blixard.backups.directory import MARKER
from blixard.backups.manifest import BackupLabel
from blixard.backups.offsite.bucket import BucketWriter
from blixard.backups.offsite.pruning import GRACE_SECONDS, block_list_names
from blixard.backups.packs import CorruptDataError, StoredChunk
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.backups.store_io.protocol import BucketError
from blixard.model.errors import BlixardError, Code

_BATCH_CHUNKS = 64
_RESCAN_SECONDS = GRACE_SECONDS / 24
"""The maximum age of the scan on which a new manifest relies. It must be far below the grace period
of pruning, so that every pack that was usable at the scan still exists."""
_ATTEMPTS = 3


class BucketTarget:
    """The bucket's side of one run. Every method blocks, and runs in the thread of the bucket.

    :param known_locks: when the lock of each pack ends, as far as earlier runs have found out.
        The run updates the mapping.
    """

    def __init__(
        self, bucket: OpenStore, writer: BucketWriter, known_locks: dict[str, int]
    ) -> None:
        self.directory, self.writer, self._known_locks = bucket.directory, writer, known_locks
        self._scanned_at = time.time()
        self.chunks = bucket.open_chunks(writer)
        for pack in known_locks.keys() - self.chunks.pack_sizes.keys():
            del known_locks[pack]
        self._packs_by_list: dict[str, tuple[str, ...]] = {}

    def lock_marker(self) -> None:
        """Lock the store's marker file, and thereby check that the bucket supports object lock."""
        if not self.writer.lock_until:
            return
        marker = self.directory.path / MARKER
        try:
            self.writer.extend_locks([marker])
            is_locked = self.writer.locks([marker])[0] >= self.writer.lock_until
            problem = "" if is_locked else "the server ignores the lock"
        except BucketError as error:
            problem = str(error.strerror)
        if problem:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"cannot use object lock in bucket {self.directory.name} ({problem}): use a "
                "bucket that was created with object lock, or set lock_days to 0",
            )

    def with_short_lock(self, labels: Collection[BackupLabel]) -> list[BackupLabel]:
        """Return the backups whose lock must be extended."""
        if not self.writer.lock_until:
            return []
        locks = self.writer.locks(map(self.directory.manifest_path, labels))
        pairs = zip(labels, locks, strict=True)
        return [label for label, until in pairs if until < self.writer.lock_until]

    def has_list(self, name: str) -> bool:
        """Return whether this run has found a block list and all of its chunks in the bucket."""
        return name in self._packs_by_list

    def note_list(self, name: str, digests: Iterable[bytes]) -> None:
        """Record the packs that hold a block list and its chunks.

        :raises CorruptDataError: if a chunk is in no pack.
        """
        # A TiB has 65,536 block lists, so their entries share the packs' names.
        self._packs_by_list[name] = tuple(map(sys.intern, self.chunks.packs_of(list(digests))))

    def note_stored_backup(self, label: BackupLabel) -> list[str]:
        """Record the packs of a backup from the bucket's own data, and return its block lists.

        :raises CorruptDataError: if the backup is damaged.
        """
        lists = block_list_names(self.directory.read_manifest(label))
        for name in lists:
            if not self.has_list(name):
                self.note_list(name, _with_referenced(self.chunks, name))
        return lists

    def commit(self, label: BackupLabel, lists: Iterable[str], new_manifest: bytes | None) -> bool:
        """Lock a backup's packs, and then write or lock its manifest.

        :returns: False if a pack is no longer usable, so that the chunks must be copied again.
        """
        packs = set[str]().union(*(self._packs_by_list[name] for name in lists))
        self.chunks.flush()
        self.writer.wait()
        self._lock_packs(packs)
        path = self.directory.manifest_path(label)
        if new_manifest is None:
            self.writer.extend_locks([path])
            return True
        if not self._are_still_usable(packs):
            return False
        self.writer.publish(path, [new_manifest])
        self.writer.wait()
        # The process may have been frozen between the check and the upload.
        return self._are_still_usable(packs)

    def _lock_packs(self, packs: set[str]) -> None:
        until, known = self.writer.lock_until, self._known_locks
        unlocked = sorted(pack for pack in packs if known.get(pack, 0) < until)
        older = (pack for pack in unlocked if not pack.startswith(self.writer.token))
        self.writer.extend_locks(map(self.directory.pack_path, older))
        known.update(dict.fromkeys(unlocked, until))

    def _are_still_usable(self, packs: set[str]) -> bool:
        if abs(time.time() - self._scanned_at) >= _RESCAN_SECONDS:
            self._scanned_at = time.time()
            self.chunks.rescan()
        if packs <= self.chunks.intact_packs:
            return True
        self._packs_by_list.clear()
        return False


class BackupCopier:
    """Copies backups between two open stores. Each store works in its own thread.

    Both stores must have the same key, because chunks are copied in their stored form.
    """

    def __init__(self, source: StoreHandle, bucket: StoreHandle, target: BucketTarget) -> None:
        self._source, self._bucket, self._target = source, bucket, target

    async def copy(self, label: BackupLabel, *, is_new: bool) -> bool:
        """Upload the chunks of a backup that the bucket lacks, and lock the backup.

        :param is_new: whether the bucket also lacks the manifest.
        :returns: False if the backup is not in the source store.
        :raises CorruptDataError: if the backup in the source store is damaged.
        """
        try:
            if (found := await self._source.run(partial(_read_backup, label=label))) is None:
                return False
            await self._copy(label, found[0], found[1] if is_new else None)
        except CorruptDataError:
            if await self._source.run(lambda store: store.directory.manifest_path(label).exists()):
                raise
            return False  # deleted meanwhile
        return True

    async def extend_lock(self, label: BackupLabel) -> None:
        """Extend the lock of a backup that is only in the bucket.

        :raises CorruptDataError: if the backup is damaged.
        """
        target = self._target
        await self._bucket.run(
            lambda _: target.commit(label, target.note_stored_backup(label), None)
        )

    async def _copy(self, label: BackupLabel, lists: list[str], new_manifest: bytes | None) -> None:
        target = self._target
        for _ in range(_ATTEMPTS):
            # Concurrent lists would be interleaved in the packs, and a restore would then download
            # each pack several times. The uploads still overlap with the reads.
            for name in lists:
                if not target.has_list(name):
                    await self._copy_list(name)
            if await self._bucket.run(lambda _: target.commit(label, lists, new_manifest)):
                return
        raise BlixardError(
            Code.UNAVAILABLE,
            f"another process keeps removing new packs from bucket {self._bucket.name}: let only "
            "one cluster copy to each prefix of a bucket",
        )

    async def _copy_list(self, name: str) -> None:
        target = self._target
        digests = await self._source.run(lambda store: _with_referenced(store.chunks, name))
        missing = await self._bucket.run(lambda _: target.chunks.missing(digests))
        # Keep the order of the disk, so that a restore reads each pack sequentially.
        wanted = [digest for digest in dict.fromkeys(digests) if digest in missing]
        for start in range(0, len(wanted), _BATCH_CHUNKS):
            batch = wanted[start : start + _BATCH_CHUNKS]
            chunks = await self._source.run(partial(_read_chunks, digests=batch))
            await self._bucket.run(partial(_add_chunks, target=target, chunks=chunks))
        await self._bucket.run(lambda _: target.note_list(name, digests))


def _read_backup(store: OpenStore, label: BackupLabel) -> tuple[list[str], bytes] | None:
    """Return a backup's block lists and its manifest file."""
    try:
        lists = block_list_names(store.directory.read_manifest(label))
        with store.directory.manifest_path(label).open() as file:
            stored = file.read(0, file.size)
    except FileNotFoundError:
        return None
    return lists, stored


def _with_referenced(chunks: ChunkStore, name: str) -> list[bytes]:
    digest = bytes.fromhex(name)
    return [digest, *manifest.referenced_chunks(chunks.get(digest))]


def _read_chunks(store: OpenStore, digests: list[bytes]) -> dict[bytes, StoredChunk]:
    chunks = store.chunks.read_stored(digests)
    if len(chunks) < len(digests):
        raise CorruptDataError("has chunks that are missing or damaged")
    return {digest: chunks[digest] for digest in digests}


def _add_chunks(_: OpenStore, target: BucketTarget, chunks: dict[bytes, StoredChunk]) -> None:
    target.chunks.put_stored(chunks)
