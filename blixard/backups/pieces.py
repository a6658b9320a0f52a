"""The pieces of a store, for one who reads or writes them. Everything here blocks."""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Collection, Mapping, Sequence
from itertools import groupby

from blixard.backups import marks, packs
from blixard.backups.directory import Directory
from blixard.backups.index import Index
from blixard.backups.lease import Lease
from blixard.backups.packs import Damaged, Entry, Pack
from blixard.backups.store_io.path import StoreFile

SPARE_BYTES = 8 << 20
"""Left free by who writes: to delete a backup takes some room first."""
_OPEN_MAX = 16
_READ_AT_ONCE = 64
"""Pieces in one request to the IO process: 4 MiB at most."""
_LOOK_AGAIN_SECONDS = 5.0
_GONE = {errno.ENOENT, errno.ESTALE}


class Pieces:
    """Pieces are read from any pack that has them. New ones are left out only where a pack of
    `sound` has them: those bore no mark at a time when the lease was there, and stay while it is.

    :param lease: None for who only reads.
    """

    def __init__(self, directory: Directory, index: Index, lease: Lease | None) -> None:
        self._directory, self.index, self._lease = directory, index, lease
        self.sizes: dict[str, int] = {}
        self.sound: set[str] = set()
        self.written_bytes = 0
        self.spare_bytes = SPARE_BYTES
        self._counted_on: set[str] = set()
        self._pack, self._packs_written = Pack(), 0
        self._open: dict[str, StoreFile] = {}
        self._looked_in_vain = -_LOOK_AGAIN_SECONDS
        self.look()

    def close(self) -> None:
        """What was not flushed is lost."""
        while self._open:
            self._open.popitem()[1].close()

    def look(self) -> None:
        """See which packs there are now."""
        directory = self._directory
        marked = marks.damaged(directory).union(*marks.retired(directory).values())
        known = self.index.packs()  # first: what others add meanwhile must not count as gone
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

    def lacking(self, digests: Sequence[bytes]) -> set[bytes]:
        """Those of them that cannot be counted on."""
        self._directory.tick()
        lacking = set(digests) - self._pack.entries.keys()
        for pack, entry in self.index.find(list(lacking)):
            if pack in self.sound and entry.digest in lacking:
                lacking.discard(entry.digest)
                self._counted_on.add(pack)
        return lacking

    def add(self, pieces: Mapping[bytes, bytes | memoryview]) -> None:
        """Take in those that are lacking, by their names. They are kept once `flush` is done."""
        lacking = self.lacking(list(pieces))
        for digest, piece in pieces.items():
            if digest in lacking:
                self.put(digest, piece)

    def put(self, digest: bytes, piece: bytes | memoryview) -> None:
        """Take one in, wherever else it may be."""
        if digest not in self._pack.entries:
            self._pack.add(digest, piece)
            if self._pack.full:
                self.flush()

    def flush(self) -> None:
        """Write the pack that is being filled."""
        assert self._lease is not None, "who writes has one"
        if not self._pack.entries:
            return
        self._directory.tick()
        name, parts = f"{self._lease.token}-{self._packs_written:06x}", self._pack.parts()
        size, free = sum(map(len, parts)), self._directory.free_bytes()
        if free is not None and free < size + self.spare_bytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self._packs_written += 1
        self._lease.publish(self._directory.pack_path(name), parts)
        self.index.add(name, size, self._pack.entries.values())
        self.sizes[name] = size
        self.sound.add(name)
        self._counted_on.add(name)
        self.written_bytes += size
        self._pack = Pack()

    def check_there(self) -> None:
        """:raises FileNotFoundError: where a pack that was counted on has been removed by hand."""
        for pack in self._counted_on:
            self._directory.tick()
            self._directory.pack_path(pack).lstat()

    def get(self, digest: bytes) -> bytes:
        """A piece. :raises Damaged:"""
        found = self.read([digest])
        if not found:
            raise Damaged("has pieces that are missing or damaged")
        return found[digest]

    def read(self, digests: Sequence[bytes]) -> dict[bytes, bytes]:
        """Those of them that can be read, each checked."""
        found = {one: self._pack.piece(one) for one in digests if one in self._pack.entries}
        found |= self.read_from(self.sizes, [one for one in digests if one not in found])
        rest = [one for one in digests if one not in found]
        waited = time.monotonic() - self._looked_in_vain >= _LOOK_AGAIN_SECONDS
        if rest and self._lease is None and waited:  # without a lease, pieces move to other packs
            self.look()
            found |= self.read_from(self.sizes, rest)
            if any(one not in found for one in rest):
                self._looked_in_vain = time.monotonic()
        return found

    def read_from(self, among: Collection[str], digests: Sequence[bytes]) -> dict[bytes, bytes]:
        """Those of them that can be read from these packs."""
        found: dict[bytes, bytes] = {}
        places = (place for place in self.index.find(digests) if place[0] in among)
        for pack, group in groupby(sorted(places, key=self._order), key=lambda place: place[0]):
            found |= self.read_pack(
                pack, [entry for _, entry in group if entry.digest not in found]
            )
        return found

    def read_pack(self, pack: str, entries: Sequence[Entry]) -> dict[bytes, bytes]:
        """Read pieces from one pack. Those that are gone or damaged are left out."""
        found: dict[bytes, bytes] = {}
        for start in range(0, len(entries), _READ_AT_ONCE):
            batch = entries[start : start + _READ_AT_ONCE]
            try:
                found |= self._read_checked(pack, batch)
            except (OSError, Damaged):  # find out which pieces are affected
                for entry in batch:
                    if (piece := self.piece_at(pack, entry)) is not None:
                        found[entry.digest] = piece
        return found

    def piece_at(self, pack: str, entry: Entry) -> bytes | None:
        """None where it is gone or damaged."""
        try:
            return self._read_checked(pack, [entry])[entry.digest]
        except OSError as error:
            if error.errno in _GONE:
                return None
            if error.errno != errno.EIO:
                raise
        except Damaged:
            pass
        marks.note_damage(self._directory, pack)
        self.sound.discard(pack)
        return None

    def _order(self, place: tuple[str, Entry]) -> tuple[bool, str, int]:
        return place[0] not in self.sound, place[0], place[1].offset

    def _read_checked(self, pack: str, entries: Sequence[Entry]) -> dict[bytes, bytes]:
        self._directory.tick()
        stored = self._file(pack).read_ranges([(entry.offset, entry.length) for entry in entries])
        return {
            entry.digest: packs.unpacked(entry, data)
            for entry, data in zip(entries, stored, strict=True)
        }

    def _file(self, pack: str) -> StoreFile:
        if pack not in self._open:
            if len(self._open) >= _OPEN_MAX:
                self._open.pop(next(iter(self._open))).close()
            self._open[pack] = self._directory.pack_path(pack).open()
        return self._open[pack]
