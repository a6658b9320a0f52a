"""Reads and writes the chunks of a store, with deduplication. Every function blocks."""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Collection, Mapping, Sequence
from itertools import groupby

from blixard.backups import marks
from blixard.backups.directory import Directory
from blixard.backups.index import Index
from blixard.backups.lease import Lease
from blixard.backups.pack_reader import PackReader
from blixard.backups.packs import Damaged, Entry, Pack

SPARE_BYTES = 8 << 20
"""Space that writers leave free, because deleting a backup needs some space first."""
_LOOK_AGAIN_SECONDS = 5.0


class Pieces:
    """One reader's or writer's view of the chunks in a store.

    A chunk is read from any pack that has it. A new chunk is deduplicated only against the packs in
    `sound`. Those packs were unmarked while the lease was held, so they stay until the lease ends.
    With `verify_reused` set, a chunk is also read and verified before it is reused.

    :param lease: None for read-only use.
    """

    def __init__(self, directory: Directory, index: Index, lease: Lease | None) -> None:
        self.directory, self.index, self._lease = directory, index, lease
        self.sizes: dict[str, int] = {}
        self.sound: set[str] = set()
        self.written_bytes = 0
        self.spare_bytes = SPARE_BYTES
        self._counted_on: set[str] = set()
        self._pack, self._packs_written = Pack(), 0
        self.verify_reused = False
        self.reader = PackReader(directory, self._distrust)
        self._ignored: set[str] = set()
        self._looked_in_vain = -_LOOK_AGAIN_SECONDS
        self.look()

    def close(self) -> None:
        """Close the packs. Chunks that were not flushed are lost."""
        self.reader.close()

    def look(self) -> None:
        """Rescan the packs and update the index."""
        directory = self.directory
        marked = marks.damaged(directory).union(*marks.retired(directory).values())
        known = self.index.packs()  # read first, so packs added meanwhile do not look deleted
        self.sizes = directory.packs()
        if gone := [pack for pack, size in known.items() if self.sizes.get(pack) != size]:
            self.index.forget(gone)
        for pack, size in list(self.sizes.items()):
            if known.get(pack) != size:
                try:
                    self.index.add(pack, size, directory.entries(pack))
                except FileNotFoundError:
                    del self.sizes[pack]
                except Damaged:
                    marks.note_damage(directory, pack)
                    marked.add(pack)
        self.sound = self.sizes.keys() - marked

    def ignore_packs_without_table(self) -> None:
        """Stop reading from packs whose table is damaged.

        This node's index may still know their chunks, but no other node could find them.
        """
        for pack in marks.damaged(self.directory) & self.sizes.keys():
            try:
                self.directory.entries(pack)
            except (Damaged, FileNotFoundError):
                self._ignored.add(pack)

    def lacking(self, digests: Sequence[bytes]) -> set[bytes]:
        """Return the digests of the chunks that cannot be reused from the store."""
        self.directory.tick()
        lacking = set(digests) - self._pack.entries.keys()
        for pack, entries in self._by_pack(self.sound, list(lacking)):
            wanted = [entry for entry in entries if entry.digest in lacking]
            if wanted and self._can_reuse(pack, wanted):
                lacking.difference_update(entry.digest for entry in wanted)
                self._counted_on.add(pack)
        return lacking

    def add(self, pieces: Mapping[bytes, bytes | memoryview]) -> None:
        """Add the chunks, keyed by digest, that the store lacks. They are durable after `flush`."""
        lacking = self.lacking(list(pieces))
        for digest, piece in pieces.items():
            if digest in lacking:
                self.put(digest, piece)

    def put(self, digest: bytes, piece: bytes | memoryview) -> None:
        """Add a chunk to the current pack, even if another pack has it."""
        if digest not in self._pack.entries:
            self._pack.add(digest, piece)
            if self._pack.full:
                self.flush()

    def flush(self) -> None:
        """Write the pack that is being filled."""
        assert self._lease is not None, "a writer holds a lease"
        if not self._pack.entries:
            return
        self.directory.tick()
        name, parts = f"{self._lease.token}-{self._packs_written:06x}", self._pack.parts()
        size, free = sum(map(len, parts)), self.directory.free_bytes()
        if free is not None and free < size + self.spare_bytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self._packs_written += 1
        self._lease.publish(self.directory.pack_path(name), parts)
        self.index.add(name, size, self._pack.entries.values())
        self.sizes[name] = size
        self.sound.add(name)
        self._counted_on.add(name)
        self.written_bytes += size
        self._pack = Pack()

    def drop_damaged(self) -> bool:
        """Stop relying on packs marked as damaged meanwhile; return whether any was relied on."""
        self.sound -= marks.damaged(self.directory)
        lost = self._counted_on - self.sound
        self._counted_on -= lost
        return bool(lost)

    def check_there(self) -> None:
        """Raise FileNotFoundError if a pack that is relied on was removed by hand."""
        for pack in self._counted_on:
            self.directory.tick()
            self.directory.pack_path(pack).lstat()

    def get(self, digest: bytes) -> bytes:
        """Return one chunk. :raises Damaged:"""
        found = self.read([digest])
        if not found:
            raise Damaged("has chunks that are missing or damaged")
        return found[digest]

    def read(self, digests: Sequence[bytes]) -> dict[bytes, bytes]:
        """Return the requested chunks that can be read, each verified."""
        found = {
            digest: self._pack.piece(digest) for digest in digests if digest in self._pack.entries
        }
        found |= self.read_from(self.sizes, [digest for digest in digests if digest not in found])
        rest = [digest for digest in digests if digest not in found]
        waited = time.monotonic() - self._looked_in_vain >= _LOOK_AGAIN_SECONDS
        # Without a lease, pruning can move chunks to other packs.
        if rest and self._lease is None and waited:
            self.look()
            found |= self.read_from(self.sizes, rest)
            if any(digest not in found for digest in rest):
                self._looked_in_vain = time.monotonic()
        return found

    def read_from(self, among: Collection[str], digests: Sequence[bytes]) -> dict[bytes, bytes]:
        """Return the requested chunks that can be read from the packs in `among`."""
        found: dict[bytes, bytes] = {}
        for pack, entries in self._by_pack(among, digests):
            wanted = [entry for entry in entries if entry.digest not in found]
            found |= self.reader.read(pack, wanted)
        return found

    def _by_pack(
        self, among: Collection[str], digests: Sequence[bytes]
    ) -> list[tuple[str, list[Entry]]]:
        """Group the chunks' entries by pack: intact packs first, entries in file order."""
        places = sorted(
            (pack not in self.sound, pack, entry.offset, entry)
            for pack, entry in self.index.find(digests)
            if pack in among and pack not in self._ignored
        )
        groups = groupby(places, key=lambda place: place[1])
        return [(pack, [place[3] for place in group]) for pack, group in groups]

    def _can_reuse(self, pack: str, entries: Sequence[Entry]) -> bool:
        own = self._lease is not None and pack.startswith(self._lease.token)
        if self.verify_reused and not own and len(self.reader.read(pack, entries)) < len(entries):
            self._distrust(pack)
        return pack in self.sound

    def _distrust(self, pack: str) -> None:
        self.sound.discard(pack)
