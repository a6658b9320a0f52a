"""Copies backups from a store to a bucket, and locks them there.

The copy works on chunks and not on files, because pruning the store moves chunks to new packs,
which a copy of files would upload again. Two rules hold at every moment:

- A manifest is written only after all of its chunks are in the bucket.
- A manifest is locked until a given time only after all of its packs are.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from blixard.backups import hints, marks
from blixard.backups.directory import MARKER
from blixard.backups.manifest import BackupLabel, ManifestBody
from blixard.backups.offsite.bucket import BucketWriter, UnlockedFiles
from blixard.backups.offsite.pruning import GRACE_SECONDS
from blixard.backups.offsite.source import Source
from blixard.backups.packs import DIGEST_BYTES, CorruptDataError, PackEntry
from blixard.backups.references import References, added_chunks
from blixard.backups.store_handle import OpenStore
from blixard.backups.store_io.protocol import BucketError
from blixard.backups.store_io.tasks import (
    AttachBuffer,
    TakeChunks,
)
from blixard.model.errors import BlixardError, Code

_BATCH_CHUNKS = 256
_RESCAN_SECONDS = GRACE_SECONDS / 24
"""The maximum age of the scan on which a new manifest relies. It must be far below the grace period
of pruning, so that every pack that was usable at the scan still exists."""
_ATTEMPTS = 3


class CopiedBackup(NamedTuple):
    """A backup whose chunks are all in some of `packs`, which are locked until `lock_until`."""

    label: BackupLabel
    packs: tuple[str, ...]
    lock_until: int


class BackupCopier:
    """Writes to the bucket for one run. Every method blocks, and runs in the bucket's thread.

    Both stores must have the same key, because chunks are copied in their stored form.

    :param last_copied: the backup of each VM that this node has copied last, by the VM's UUID. Only
        the differences from that backup are looked up. The copier updates the mapping.
    :param on_copied: called with the size of each batch of copied chunks.
    """

    def __init__(
        self,
        bucket: OpenStore,
        writer: BucketWriter,
        source: Source,
        last_copied: dict[str, CopiedBackup],
        on_copied: Callable[[int], None],
    ) -> None:
        self.directory, self.writer, self._source = bucket.directory, writer, source
        self._last_copied, self._on_copied = last_copied, on_copied
        self._scanned_at = time.time()
        self.chunks = bucket.open_chunks(writer)
        self.has_rescanned = False
        self.references = References(self.directory, bucket.cache, self._read_lists)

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
        locks = self.writer.locks(map(self.directory.manifest_path, labels), self.writer.lock_until)
        pairs = zip(labels, locks, strict=True)
        return [label for label, until in pairs if until < self.writer.lock_until]

    def copy(self, label: BackupLabel, *, is_new: bool) -> bool:
        """Upload the chunks of a backup that no intact pack has, and lock the backup's packs.

        :param is_new: whether the bucket also lacks the manifest.
        :returns: False if the backup is not in the source store.
        :raises CorruptDataError: if the backup in the source store is damaged.
        :raises SourceUnavailableError: if the source store fails.
        """
        try:
            if (found := self._source.run(partial(_read_backup, label=label))) is None:
                return False
            for _ in range(_ATTEMPTS):
                if self._try_copy(label, found[0], found[1] if is_new else None):
                    return True
        except CorruptDataError:
            if self._source.run(lambda store: store.directory.manifest_path(label).exists()):
                raise
            return False  # deleted meanwhile
        raise BlixardError(
            Code.UNAVAILABLE,
            f"another process keeps removing new packs from bucket {self.directory.name}: let only "
            "one cluster copy to each prefix of a bucket",
        )

    def repair(self, labels: Iterable[BackupLabel]) -> dict[BackupLabel, CorruptDataError]:
        """Upload the chunks that these backups have lost, and return the incomplete backups."""
        damaged = marks.damaged_packs(self.directory)

        def is_usable(pack: str) -> bool:
            return pack in self.chunks.pack_sizes and pack not in damaged

        walked = self.references.walk(labels, partial(self._replenish, set(), is_usable))
        self._finish_packs(())
        return walked.failed

    def extend_locks(self, labels: Iterable[BackupLabel]) -> dict[BackupLabel, CorruptDataError]:
        """Extend the locks of backups, and return the backups that are incomplete.

        Chunks in retired packs are uploaded again if possible, so that those packs' locks can end.
        """
        packs: set[str] = set()
        walked = self.references.walk(labels, partial(self._replenish, packs, self._is_intact))
        self._finish_packs(packs)
        self.writer.extend_locks(map(self.directory.manifest_path, walked.complete))
        return walked.failed

    def _try_copy(self, label: BackupLabel, body: ManifestBody, manifest: bytes | None) -> bool:
        """Return False if a pack is no longer usable, so that its chunks must be copied again."""
        base, packs = self._base_for(label)
        for digests in added_chunks(body, base, self._source.read):
            absent = self._note_packs(packs, self._is_intact, digests)
            if not self._upload(absent, self._source.read_stored):
                raise CorruptDataError("has chunks that are missing or damaged")
            packs |= self.chunks.packs_of(absent)
        self._finish_packs(packs)
        hints.write_hint(self.directory, UnlockedFiles(), label, packs)
        if not self._are_still_usable(packs):
            return False
        if manifest is not None:
            self.directory.heartbeat()
            self.writer.publish(self.directory.manifest_path(label), [manifest])
            self.writer.wait()
        self._last_copied[label.uuid] = CopiedBackup(label, tuple(packs), self.writer.lock_until)
        # The process may have been frozen between the check and the upload.
        return self._are_still_usable(packs)

    def _base_for(self, label: BackupLabel) -> tuple[ManifestBody | None, set[str]]:
        base = self._last_copied.get(label.uuid)
        # The new backup may not need all packs of the base, so their locks must not be extended.
        if (
            base is not None
            and base.lock_until == self.writer.lock_until
            and self.chunks.intact_packs.issuperset(base.packs)
        ):
            with suppress(CorruptDataError):
                if found := self._source.run(partial(_read_backup, label=base.label)):
                    return found[0], set(base.packs)
        return None, set()

    def _replenish(self, packs: set[str], is_usable: Callable[[str], bool], digests: bytes) -> None:
        """Add the packs of the chunks to `packs`, after uploading what no usable pack has.

        :raises CorruptDataError: if a chunk is neither in the source store nor in any pack.
        """
        if absent := self._note_packs(packs, is_usable, digests):
            self._upload(absent, partial(self._source.read_if_present, self._source.read_stored))
            packs |= self.chunks.packs_of(absent)

    def _note_packs(
        self, packs: set[str], is_usable: Callable[[str], bool], digests: bytes
    ) -> list[bytes]:
        """Add a usable pack for each chunk to `packs`, and return the chunks that have none."""
        absent: list[int] = []
        for holders, offsets in self.chunks.index.locate(digests).items():
            if pack := min(filter(is_usable, holders), default=""):
                packs.add(pack)
            else:
                absent += offsets
        # Keep the order of the disk, so that a restore reads each pack sequentially.
        return list(dict.fromkeys(digests[at : at + DIGEST_BYTES] for at in sorted(absent)))

    def _upload(
        self, digests: list[bytes], read: Callable[[list[bytes]], dict[bytes, PackEntry]]
    ) -> bool:
        """Copy chunks from the source store, and return whether all of them could be read."""
        missing = self.chunks.missing(digests)
        wanted = [digest for digest in digests if digest in missing]
        for start in range(0, len(wanted), _BATCH_CHUNKS):
            batch = wanted[start : start + _BATCH_CHUNKS]
            found = read(batch)
            entries = [found[digest] for digest in batch if digest in found]
            self.directory.pipeline.attach(AttachBuffer(), self._source.buffer)
            self.directory.pipeline.run(TakeChunks(entries))
            self.chunks.writer.add_held((entry.digest, entry.length) for entry in entries)
            self._on_copied(sum(entry.length for entry in entries))
            missing.difference_update(found)
        return not missing

    def _read_lists(self, digests: Sequence[bytes]) -> dict[bytes, bytes]:
        """Prefer the source store, whose block lists are identical and cost no download."""
        found = self._source.read_if_present(self._source.read, digests)
        if remaining := [digest for digest in digests if digest not in found]:
            if not self.chunks.writer.unflushed.keys().isdisjoint(remaining):
                self._finish_packs(())  # A pack can be read only after its upload.
            found |= self.chunks.read(remaining)
        return found

    def _finish_packs(self, packs: Iterable[str]) -> None:
        """Complete the uploads, and lock those of `packs` that earlier runs have uploaded."""
        self.chunks.flush()
        self.writer.wait()
        until, known = self.writer.lock_until, self.writer.known_locks
        unlocked = [pack for pack in packs if known.get(pack, 0) < until]
        known.update((pack, until) for pack in unlocked if pack.startswith(self.writer.token))
        self.writer.extend_locks(map(self.directory.pack_path, sorted(unlocked)))

    def _is_intact(self, pack: str) -> bool:
        return pack in self.chunks.intact_packs

    def _are_still_usable(self, packs: set[str]) -> bool:
        if abs(time.time() - self._scanned_at) >= _RESCAN_SECONDS:
            self._scanned_at, self.has_rescanned = time.time(), True
            self.chunks.rescan()
        return packs <= self.chunks.intact_packs


def _read_backup(store: OpenStore, label: BackupLabel) -> tuple[ManifestBody, bytes] | None:
    """Return the body of a backup's manifest, and the manifest's file."""
    try:
        body = store.directory.read_manifest(label).body
        with store.directory.manifest_path(label).open() as file:
            return body, file.read(0, file.size)
    except FileNotFoundError:
        return None
