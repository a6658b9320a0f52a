"""Frees the chunks that no backup needs, even while other nodes write. Every function blocks.

Chunks are stored in immutable pack files, so freeing a chunk means removing its pack. That takes
two steps. First the pack's needed chunks are copied to a new pack, and the old pack is marked as
retired. A backup that starts later does not reuse a retired pack. Backups that were already running
may still reuse its chunks. When those backups have ended, the chunks that they reused are copied
too, and the pack is removed.

Backups never wait for pruning, and pruning never waits for backups: a later run removes the packs
that could not be removed yet.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from blixard.backups import hints, marks, pins
from blixard.backups import lease as leases
from blixard.backups.cache import StoreCache
from blixard.backups.chunks import ChunkStore
from blixard.backups.lease import Lease, LeasePurpose
from blixard.backups.manifest import BackupLabel
from blixard.backups.packs import CorruptDataError
from blixard.backups.references import References, WalkResult

NEEDED_PERCENT = 75
"""If less than this percentage of a pack is needed, its needed chunks move to a new pack."""
_ROUND_BYTES = 1 << 30
"""Amount of data that is copied in one round, before the old packs are removed."""
_FULL_ERRORS = {errno.ENOSPC, errno.EDQUOT}


class PruneResult(NamedTuple):
    """The bytes freed, and the bytes that cannot be freed until running backups end.

    `blocker` is the reason why pruning was incomplete, or ''.
    """

    freed_bytes: int = 0
    waiting_bytes: int = 0
    blocker: str = ""


class _UnreadableBackupError(Exception):
    """A backup is unreadable, so the chunks that it needs are unknown."""


@contextmanager
def _ignoring_full_store() -> Iterator[None]:
    """Skip the upkeep of hints if there is no space for it, because freeing space matters more."""
    try:
        yield
    except OSError as error:
        if error.errno not in _FULL_ERRORS:
            raise


class Pruner:
    """One pruning run. The caller must hold a PRUNE lease, and no other job may hold one."""

    def __init__(self, chunks: ChunkStore, cache: StoreCache, lease: Lease) -> None:
        self._directory, self._chunks, self._lease = chunks.directory, chunks, lease
        self._scanned_labels: set[BackupLabel] = set()
        self._references = References(chunks.directory, cache, chunks.read)
        self._removed_bytes = self._waiting_bytes = 0
        self._replacements: dict[str, set[str]] = {}
        """The packs that have the needed chunks of each pack that was copied in this round."""
        chunks.writer.reserve_bytes = 0

    def run(self) -> PruneResult:
        """Free all space that can be freed now."""
        blocker = ""
        try:
            writers = self._lease.other_leases(LeasePurpose.WRITE)
            # A request follows its deletions, so the listing of the backups reflects them.
            requests = marks.prune_requests(self._directory)
            announcements = pins.deletion_announcements(self._directory)
            labels = self._directory.labels()
            # Rescan the packs after listing the backups. A backup's packs are written before its
            # manifest, so the rescan finds the packs of every listed backup.
            self._chunks.rescan()
            self._mark_needed_chunks(labels)
            for packs in self._plan_rounds(writers):
                self._retire(packs)
                self._remove_retired()
            for request in requests:
                self._lease.remove(self._directory.work / request)
            # A killed deletion leaves its announcement behind.
            for path, label in announcements.items():
                if label not in labels:
                    self._lease.remove(path)
        except _UnreadableBackupError as unknown:
            blocker = (
                f"cannot free space while backup {unknown} is unreadable, because the chunks that "
                "it needs are unknown: delete the backup, or restore its files"
            )
        except OSError as error:
            if error.errno not in _FULL_ERRORS:
                raise
            blocker = "the store is too full to repack partly used packs: delete more backups"
        with _ignoring_full_store():
            hints.remove_orphaned_hints(self._directory, self._lease)
            hints.apply_moves(self._directory, self._lease, hints.move_tokens(self._directory))
        freed = max(0, self._removed_bytes - self._chunks.written_bytes)
        return PruneResult(freed, self._waiting_bytes, blocker)

    def _mark_new_backups(self) -> None:
        """Mark the chunks of the backups that have appeared since the last listing."""
        chunks, labels = self._chunks, set(self._directory.labels()) - self._scanned_labels
        chunks.drop_damaged()
        # Each round calls this method, so list all packs only if a hint is missing or incomplete.
        if not all(map(chunks.scan_backup, labels)) or self._walk(labels).failed:
            chunks.rescan()
            self._mark_needed_chunks(labels - self._scanned_labels)

    def _mark_needed_chunks(self, labels: Collection[BackupLabel]) -> None:
        for label, error in self._walk(labels).failed.items():
            raise _UnreadableBackupError(f"{label.id} of {label.name}") from error

    def _walk(self, labels: Collection[BackupLabel]) -> WalkResult:
        with self._chunks.index.marking_needed() as mark:
            walked = self._references.walk(labels, mark)
        self._scanned_labels |= walked.complete
        return walked

    def _plan_rounds(self, writers: Collection[str]) -> list[list[str]]:
        """Group the packs to remove into rounds, starting with packs that need no copying."""
        sizes = self._chunks.pack_sizes
        needed = self._chunks.index.needed_bytes(self._chunks.intact_packs)
        retired = set[str]().union(*marks.retired_packs(self._directory).values())
        rounds: list[list[str]] = [[]]
        copied = _ROUND_BYTES
        unwanted = (
            (needed.get(pack, 0), pack)
            for pack in sizes
            if pack not in retired
            and (pack not in needed or self._should_repack(pack, needed[pack]))
            and not leases.is_written_under(pack, writers)
        )
        for needed_bytes, pack in sorted(unwanted):
            if needed_bytes and copied >= _ROUND_BYTES:
                rounds.append([])
                copied = 0
            rounds[-1].append(pack)
            copied += needed_bytes
        return rounds

    def _should_repack(self, pack: str, needed_bytes: int) -> bool:
        if needed_bytes * 100 >= self._chunks.pack_sizes[pack] * NEEDED_PERCENT:
            return False
        # Compare again with the size of the chunks alone, which excludes the pack's table of
        # chunks. If the chunks are small, the table is a large part of the file, and a fully used
        # pack would look underused.
        try:
            chunk_bytes = sum(entry.length for entry in self._directory.read_pack_table(pack))
        except CorruptDataError:
            return True
        return needed_bytes * 100 < chunk_bytes * NEEDED_PERCENT

    def _retire(self, packs: list[str]) -> None:
        self._chunks.intact_packs -= set(packs)
        removable = [pack for pack in packs if self._copy_needed_chunks(pack)]
        self._chunks.flush()
        if removable:
            marks.retire(self._directory, self._lease, os.urandom(8).hex(), removable)

    def _remove_retired(self) -> None:
        directory, lease, sizes = self._directory, self._lease, self._chunks.pack_sizes
        retired = marks.retired_packs(directory)
        writers = lease.other_leases(LeasePurpose.WRITE)
        ready_tokens = [
            token for token in retired if marks.have_writers_ended(directory, lease, token, writers)
        ]
        waiting = (pack for token in retired.keys() - ready_tokens for pack in retired[token])
        self._waiting_bytes = sum(sizes.get(pack, 0) for pack in waiting)
        if ready_tokens:
            self._mark_new_backups()
        for token in ready_tokens:
            self._replacements.clear()
            removable = [pack for pack in sorted(retired[token]) if self._copy_needed_chunks(pack)]
            self._chunks.flush()
            with _ignoring_full_store():
                hints.record_moves(directory, lease, self._replacements)
            for pack in removable:
                lease.remove(directory.pack_path(pack))
                lease.remove(marks.damage_path(directory, pack))
                self._removed_bytes += self._chunks.pack_sizes.pop(pack, 0)
            marks.remove_retirement(directory, lease, token)

    def _copy_needed_chunks(self, pack: str) -> bool:
        """Copy a pack's needed chunks to intact packs; return whether the pack can be removed."""
        chunks = self._chunks
        try:
            entries = self._directory.read_pack_table(pack)
        except FileNotFoundError:
            return True
        except CorruptDataError:
            # The pack's table is damaged, so its contents are unknown. The pack can be removed only
            # if the intact packs have every needed chunk.
            return chunks.has_all_needed()
        needed = chunks.index.filter_needed([entry.digest for entry in entries])
        # If a needed chunk is unreadable, the pack stays until a backup has stored the chunk again.
        if not chunks.repack(pack, [entry for entry in entries if entry.digest in needed]):
            return False
        self._replacements[pack] = chunks.packs_of(list(needed))
        return True
