"""Frees the chunks that no backup needs, while other nodes may write. Every function blocks.

A pack is removed in two steps. First its needed chunks are copied and the pack is retired, so that
backups that start later do not reuse it. When all earlier backups have ended, the chunks that they
came to need are copied too, and the pack is removed. Neither side waits for the other.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Collection
from typing import NamedTuple

from blixard.backups import lease as leases
from blixard.backups import manifest, marks
from blixard.backups.chunks import ChunkStore
from blixard.backups.directory import StoreDirectory
from blixard.backups.lease import Lease, LeasePurpose
from blixard.backups.manifest import BackupLabel
from blixard.backups.packs import CorruptDataError

NEEDED_PERCENT = 75
"""A pack with a smaller share of needed data is repacked."""
_BATCH_CHUNKS = 256
_ROUND_BYTES = 1 << 30
"""Amount of data that is copied in one round, before the old packs are removed."""


class PruneResult(NamedTuple):
    """The bytes freed, and the bytes that cannot be freed until running backups end.

    `blocker` is the reason why pruning was incomplete, or ''.
    """

    freed_bytes: int = 0
    waiting_bytes: int = 0
    blocker: str = ""


class _UnreadableBackupError(Exception):
    """A backup is unreadable, so the chunks that it needs are unknown."""


class Pruner:
    """One pruning run. The caller must hold the only PRUNE lease."""

    def __init__(self, directory: StoreDirectory, chunks: ChunkStore, lease: Lease) -> None:
        self._directory, self._chunks, self._lease = directory, chunks, lease
        self._scanned_labels: set[BackupLabel] = set()
        self._scanned_lists: set[str] = set()
        self._removed_bytes = self._waiting_bytes = 0
        chunks.reserve_bytes = 0

    def run(self) -> PruneResult:
        """Free all space that can be freed now."""
        hindrance = ""
        try:
            writers = self._lease.other_leases(LeasePurpose.WRITE)
            self._mark_needed_chunks()
            for packs in self._plan_rounds(writers):
                self._retire(packs)
                self._remove_retired()
        except _UnreadableBackupError as unknown:
            hindrance = (
                f"cannot free space while backup {unknown} is unreadable, because the chunks that "
                "it needs are unknown: delete the backup, or restore its files"
            )
        except OSError as error:
            if error.errno not in {errno.ENOSPC, errno.EDQUOT}:
                raise
            hindrance = "the store is too full to repack partly used packs: delete more backups"
        freed = max(0, self._removed_bytes - self._chunks.written_bytes)
        return PruneResult(freed, self._waiting_bytes, hindrance)

    def _mark_needed_chunks(self) -> None:
        """Note the chunks needed by the backups that have not been scanned yet."""
        labels = set(self._directory.labels()) - self._scanned_labels
        self._chunks.rescan()  # after listing: a backup's packs exist before its manifest
        for label in sorted(labels):
            try:
                for _, content in self._directory.read_manifest(label).body.contents():
                    for name in set(content.lists.values()) - self._scanned_lists:
                        digest = bytes.fromhex(name)
                        needs = manifest.referenced_chunks(self._chunks.get(digest))
                        self._chunks.index.mark_needed([digest, *needs])
                        self._scanned_lists.add(name)
            except FileNotFoundError:
                continue  # deleted meanwhile
            except CorruptDataError as error:
                if self._directory.manifest_path(label).exists():
                    raise _UnreadableBackupError(f"{label.id} of {label.name}") from error
            self._scanned_labels.add(label)

    def _plan_rounds(self, writers: Collection[str]) -> list[list[str]]:
        """Group the packs to remove into rounds, starting with packs that need no copying."""
        sizes = self._chunks.pack_sizes
        needed = self._chunks.index.needed_bytes(self._chunks.intact_packs)
        retired = set[str]().union(*marks.retired_packs(self._directory).values())
        rounds: list[list[str]] = [[]]
        copied = _ROUND_BYTES
        for pack in sorted(sizes.keys() - retired, key=lambda name: (needed.get(name, 0), name)):
            keeps = needed.get(pack, 0)
            if leases.is_written_under(pack, writers) or (
                keeps and not self._should_repack(pack, keeps)
            ):
                continue
            if keeps and copied >= _ROUND_BYTES:
                rounds.append([])
                copied = 0
            rounds[-1].append(pack)
            copied += keeps
        return rounds

    def _should_repack(self, pack: str, needed_bytes: int) -> bool:
        if needed_bytes * 100 >= self._chunks.pack_sizes[pack] * NEEDED_PERCENT:
            return False
        try:  # with small chunks, the table is a large part of the file
            holds = sum(entry.length for entry in self._directory.read_pack_table(pack))
        except CorruptDataError:
            return True
        return needed_bytes * 100 < holds * NEEDED_PERCENT

    def _retire(self, packs: list[str]) -> None:
        self._chunks.intact_packs -= set(packs)
        saved = [pack for pack in packs if self._copy_needed_chunks(pack)]
        self._chunks.flush()
        if saved:
            marks.retire(self._directory, self._lease, os.urandom(8).hex(), saved)

    def _remove_retired(self) -> None:
        directory, lease, sizes = self._directory, self._lease, self._chunks.pack_sizes
        retired = marks.retired_packs(directory)
        writers = lease.other_leases(LeasePurpose.WRITE)
        ripe = [
            token for token in retired if marks.have_writers_ended(directory, lease, token, writers)
        ]
        waiting = (pack for token in retired.keys() - ripe for pack in retired[token])
        self._waiting_bytes = sum(sizes.get(pack, 0) for pack in waiting)
        if ripe:
            self._mark_needed_chunks()
        for token in ripe:
            saved = [pack for pack in sorted(retired[token]) if self._copy_needed_chunks(pack)]
            self._chunks.flush()
            for pack in saved:
                lease.remove(directory.pack_path(pack))
                lease.remove(marks.damage_path(directory, pack))
                self._removed_bytes += self._chunks.pack_sizes.pop(pack, 0)
            marks.remove_retirement(directory, lease, token)

    def _copy_needed_chunks(self, pack: str) -> bool:
        """Copy a pack's needed chunks to intact packs; return whether the pack can be removed."""
        pieces = self._chunks
        try:
            entries = self._directory.read_pack_table(pack)
        except FileNotFoundError:
            return True
        except CorruptDataError:
            return pieces.index.has_all_needed(
                pieces.intact_packs
            )  # the pack's contents are unknown
        needed = pieces.index.filter_needed([entry.digest for entry in entries])
        entries = [entry for entry in entries if entry.digest in needed]
        whole = True
        for at in range(0, len(entries), _BATCH_CHUNKS):
            some = entries[at : at + _BATCH_CHUNKS]
            elsewhere = pieces.read_from(pieces.intact_packs, [entry.digest for entry in some])
            wanted = [entry for entry in some if entry.digest not in elsewhere]
            found = pieces.reader.read(pack, wanted)
            for digest, piece in found.items():
                pieces.put(digest, piece)
            if any(entry.digest not in found for entry in wanted):
                whole = False  # keep the pack: a later backup may supply the chunk again
        return whole
