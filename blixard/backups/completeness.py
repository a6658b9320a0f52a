"""Confirms that a VM's backups have all their chunks, without scanning the store. Blocking."""

from __future__ import annotations

import sqlite3
from collections.abc import Collection, Sequence
from contextlib import closing, suppress

from blixard.backups import marks
from blixard.backups.chunks import ChunkStore
from blixard.backups.index import ChunkIndex
from blixard.backups.manifest import BackupLabel
from blixard.backups.packs import CorruptDataError
from blixard.backups.references import References, added_chunks
from blixard.backups.store_handle import OpenStore


def complete_backups(
    store: OpenStore, labels: Collection[BackupLabel], best: Collection[BackupLabel]
) -> set[BackupLabel]:
    """Return backups whose chunks are all in packs that exist and are not marked as damaged.

    The other backups may be restorable too, which `DamageAssessor` can tell.

    :param best: the backups whose manifests and block lists are read even if they are cached. If
        one of those is incomplete, the result is empty.
    """
    with (
        suppress(CorruptDataError, FileNotFoundError, sqlite3.DatabaseError),
        closing(ChunkIndex(store.index_path, store.heartbeat)) as index,
        closing(_UnscannedChunks(store.directory, index, None)) as chunks,
    ):
        for label in best:
            body = store.directory.read_manifest(label).body
            for digests in added_chunks(body, None, chunks.read_lists):
                chunks.require(digests)
        references = References(store.directory, store.cache, chunks.read_lists)
        # Checking all packs at once is much faster, but does not tell which backups lack a chunk.
        with index.marking_needed() as mark:
            walked = references.walk(labels, mark)
        if not chunks.has_one_of_each(index.locate_needed()):
            walked = references.walk(labels, chunks.require)
        return walked.complete
    return set()


class _UnscannedChunks(ChunkStore):
    """Looks only at the packs in which the index expects the requested chunks."""

    def rescan(self) -> None:
        self._seen_packs = marks.damaged_packs(self.directory)
        self._has_scanned = False

    def require(self, digests: bytes) -> None:
        """Raise CorruptDataError unless each chunk is in an intact pack."""
        if self.has_one_of_each(self.index.locate(digests)):
            return
        if not self._has_scanned:  # another node may have written or moved the chunks
            self._has_scanned = True
            super().rescan()
            if self.has_one_of_each(self.index.locate(digests)):
                return
        raise CorruptDataError("has chunks that are missing or damaged")

    def read_lists(self, digests: Sequence[bytes]) -> dict[bytes, bytes]:
        """Return the block lists that can be read."""
        self.require(b"".join(digests))
        return self.read_from(self.intact_packs, digests)

    def has_one_of_each(self, holders: Collection[tuple[str, ...]]) -> bool:
        """Return whether each group of packs has an intact pack."""
        unseen = set[str]().union(*holders) - self._seen_packs
        self._seen_packs |= unseen
        for pack, size in self.directory.pack_sizes(unseen).items():
            if size == self.index.pack_size(pack):
                self.pack_sizes[pack] = size
                self.intact_packs.add(pack)
        return not any(map(self.intact_packs.isdisjoint, holders))
