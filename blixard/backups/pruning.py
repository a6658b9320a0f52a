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
from blixard.backups.directory import Directory
from blixard.backups.lease import Lease, Purpose
from blixard.backups.manifest import Label
from blixard.backups.packs import Damaged
from blixard.backups.pieces import Pieces

NEEDED_PERCENT = 75
"""A pack with a smaller share of needed data is repacked."""
_AT_ONCE = 256
_ROUND_BYTES = 1 << 30
"""Amount of data that is copied in one round, before the old packs are removed."""


class Freed(NamedTuple):
    """The bytes freed, and the bytes that cannot be freed until running backups end.

    `hindrance` is the reason why pruning was incomplete, or ''.
    """

    freed_bytes: int = 0
    waiting_bytes: int = 0
    hindrance: str = ""


class _Unknown(Exception):
    """A backup is unreadable, so the chunks that it needs are unknown."""


class Pruning:
    """One pruning run. The caller must hold the only PRUNE lease."""

    def __init__(self, directory: Directory, pieces: Pieces, lease: Lease) -> None:
        self._directory, self._pieces, self._lease = directory, pieces, lease
        self._labels: set[Label] = set()
        self._lists: set[str] = set()
        self._removed_bytes = self._waiting_bytes = 0
        pieces.spare_bytes = 0

    def run(self) -> Freed:
        """Free all space that can be freed now."""
        hindrance = ""
        try:
            writers = self._lease.others(Purpose.WRITE)
            self._note_needs()
            for packs in self._rounds(writers):
                self._retire(packs)
                self._remove_ripe()
        except _Unknown as unknown:
            hindrance = (
                f"cannot free space while backup {unknown} is unreadable, because the chunks that "
                "it needs are unknown: delete the backup, or restore its files"
            )
        except OSError as error:
            if error.errno not in {errno.ENOSPC, errno.EDQUOT}:
                raise
            hindrance = "the store is too full to repack partly used packs: delete more backups"
        freed = max(0, self._removed_bytes - self._pieces.written_bytes)
        return Freed(freed, self._waiting_bytes, hindrance)

    def _note_needs(self) -> None:
        """Note the chunks needed by the backups that have not been scanned yet."""
        labels = set(self._directory.labels()) - self._labels
        self._pieces.look()  # after listing: a backup's packs exist before its manifest
        for label in sorted(labels):
            try:
                for _, content in self._directory.manifest(label).body.contents():
                    for name in set(content.lists.values()) - self._lists:
                        digest = bytes.fromhex(name)
                        needs = manifest.pieces_in(self._pieces.get(digest))
                        self._pieces.index.note([digest, *needs])
                        self._lists.add(name)
            except FileNotFoundError:
                continue  # deleted meanwhile
            except Damaged as error:
                if self._directory.manifest_path(label).exists():
                    raise _Unknown(f"{label.id} of {label.name}") from error
            self._labels.add(label)

    def _rounds(self, writers: Collection[str]) -> list[list[str]]:
        """Group the packs to remove into rounds, starting with packs that need no copying."""
        sizes = self._pieces.sizes
        needed = self._pieces.index.noted_bytes(self._pieces.sound)
        retired = set[str]().union(*marks.retired(self._directory).values())
        rounds: list[list[str]] = [[]]
        copied = _ROUND_BYTES
        for pack in sorted(sizes.keys() - retired, key=lambda name: (needed.get(name, 0), name)):
            keeps = needed.get(pack, 0)
            if leases.wrote(pack, writers) or (keeps and not self._is_wasteful(pack, keeps)):
                continue
            if keeps and copied >= _ROUND_BYTES:
                rounds.append([])
                copied = 0
            rounds[-1].append(pack)
            copied += keeps
        return rounds

    def _is_wasteful(self, pack: str, keeps: int) -> bool:
        if keeps * 100 >= self._pieces.sizes[pack] * NEEDED_PERCENT:
            return False
        try:  # with small chunks, the table is a large part of the file
            holds = sum(entry.length for entry in self._directory.entries(pack))
        except Damaged:
            return True
        return keeps * 100 < holds * NEEDED_PERCENT

    def _retire(self, packs: list[str]) -> None:
        self._pieces.sound -= set(packs)
        saved = [pack for pack in packs if self._save(pack)]
        self._pieces.flush()
        if saved:
            marks.retire(self._directory, self._lease, os.urandom(8).hex(), saved)

    def _remove_ripe(self) -> None:
        directory, lease, sizes = self._directory, self._lease, self._pieces.sizes
        retired = marks.retired(directory)
        writers = lease.others(Purpose.WRITE)
        ripe = [token for token in retired if marks.is_ripe(directory, lease, token, writers)]
        waiting = (pack for token in retired.keys() - ripe for pack in retired[token])
        self._waiting_bytes = sum(sizes.get(pack, 0) for pack in waiting)
        if ripe:
            self._note_needs()
        for token in ripe:
            saved = [pack for pack in sorted(retired[token]) if self._save(pack)]
            self._pieces.flush()
            for pack in saved:
                lease.remove(directory.pack_path(pack))
                lease.remove(marks.damage_path(directory, pack))
                self._removed_bytes += self._pieces.sizes.pop(pack, 0)
            marks.lift(directory, lease, token)

    def _save(self, pack: str) -> bool:
        """Copy a pack's needed chunks to intact packs; return whether the pack can be removed."""
        pieces = self._pieces
        try:
            entries = self._directory.entries(pack)
        except FileNotFoundError:
            return True
        except Damaged:
            return pieces.index.lacks_none(pieces.sound)  # the pack's contents are unknown
        needed = pieces.index.noted([entry.digest for entry in entries])
        entries = [entry for entry in entries if entry.digest in needed]
        whole = True
        for at in range(0, len(entries), _AT_ONCE):
            some = entries[at : at + _AT_ONCE]
            elsewhere = pieces.read_from(pieces.sound, [entry.digest for entry in some])
            wanted = [entry for entry in some if entry.digest not in elsewhere]
            found = pieces.reader.read(pack, wanted)
            for digest, piece in found.items():
                pieces.put(digest, piece)
            if any(entry.digest not in found for entry in wanted):
                whole = False  # keep the pack: a later backup may supply the chunk again
        return whole
