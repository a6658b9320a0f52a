"""Rebuilds a chunk index that disagrees with the tables in the packs. Every function blocks.

SQLite has no checksums, so a damaged index can make intact chunks appear to be lost.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import structlog

from blixard.backups.directory import StoreDirectory
from blixard.backups.index import ChunkIndex
from blixard.backups.pack_reader import PACK_REMOVED_ERRORS
from blixard.backups.packs import CorruptDataError, PackEntry

_log = structlog.get_logger(__name__)


class IndexRepair:
    """Checks the index of one job whenever that job cannot read a chunk."""

    def __init__(self, directory: StoreDirectory, index: ChunkIndex) -> None:
        self._directory, self._index = directory, index
        self._has_searched_all_packs = False

    def rebuild_if_wrong(self, unreadable: set[bytes], pack_sizes: Mapping[str, int]) -> bool:
        """Return whether the index was wrong about these chunks, and has been rebuilt."""
        index = self._index
        if index.is_temporary or not self._is_wrong(unreadable, pack_sizes):
            return False
        _log.warning("rebuilding the corrupt index of a backup store", store=self._directory.name)
        index.reset()
        index.add_packs(
            pack_sizes, lambda pack: self._read_table(pack) or index.entries_before_reset(pack)
        )
        return True

    def _is_wrong(self, digests: set[bytes], packs: Collection[str]) -> bool:
        indexed: dict[str, set[PackEntry]] = {}
        unindexed = set(digests)
        for pack, entry in self._index.find(list(digests)):
            indexed.setdefault(pack, set()).add(entry)
            unindexed.discard(entry.digest)
        # A lost pack makes many reads fail, so a job reads the tables of all packs only once.
        searches_all = bool(unindexed) and not self._has_searched_all_packs
        self._has_searched_all_packs |= searches_all
        return any(
            {entry for entry in table if entry.digest in digests} != indexed.get(pack, set())
            for pack in (packs if searches_all else indexed)
            if pack in packs and (table := self._read_table(pack))
        )

    def _read_table(self, pack: str) -> list[PackEntry] | None:
        try:
            return self._directory.read_pack_table(pack)
        except CorruptDataError:
            return None
        except OSError as error:
            if error.errno not in PACK_REMOVED_ERRORS:
                raise
            return None
