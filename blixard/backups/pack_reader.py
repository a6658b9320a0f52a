"""Reads and verifies chunks in packs, and marks damaged packs. Every function blocks."""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence

from blixard.backups import marks, packs
from blixard.backups.directory import Directory
from blixard.backups.packs import Damaged, Entry
from blixard.backups.store_io.path import StoreFile

GONE = {errno.ENOENT, errno.ESTALE}
"""The errors for a pack that another node has removed."""

_OPEN_MAX = 16
_BATCH = 64
"""Chunks in one request to the IO process: 4 MiB at most."""


class PackReader:
    """Keeps the most recently opened packs open until `close`.

    :param on_damage: called with the name of each pack that turns out to be damaged.
    """

    def __init__(
        self, directory: Directory, on_damage: Callable[[str], None] = lambda pack: None
    ) -> None:
        self._directory, self._on_damage = directory, on_damage
        self._open: dict[str, StoreFile] = {}
        self.read_bytes = 0

    def close(self) -> None:
        """Close all packs."""
        while self._open:
            self._open.popitem()[1].close()

    def read(self, pack: str, entries: Sequence[Entry]) -> dict[bytes, bytes]:
        """Return the chunks by digest. Missing and damaged chunks are omitted."""
        found: dict[bytes, bytes] = {}
        for start in range(0, len(entries), _BATCH):
            batch = entries[start : start + _BATCH]
            try:
                found |= self._read_checked(pack, batch)
            except (OSError, Damaged):  # find out which chunks are affected
                for entry in batch:
                    found |= self._read_piece(pack, entry)
        return found

    def verify(self, pack: str) -> None:
        """Read a pack's table and all of its chunks."""
        try:
            entries = self._directory.entries(pack)
        except Damaged:
            self._mark(pack)
        except OSError as error:
            if error.errno not in GONE:
                raise
        else:
            for start in range(0, len(entries), _BATCH):  # unpacked, a pack can be gigabytes
                self.read(pack, entries[start : start + _BATCH])

    def _read_piece(self, pack: str, entry: Entry) -> dict[bytes, bytes]:
        try:
            return self._directory.retrying(lambda: self._read_checked(pack, [entry]))
        except OSError as error:
            if error.errno not in GONE:
                raise
        except Damaged:
            self._mark(pack)
        return {}

    def _mark(self, pack: str) -> None:
        marks.note_damage(self._directory, pack)
        self._on_damage(pack)

    def _read_checked(self, pack: str, entries: Sequence[Entry]) -> dict[bytes, bytes]:
        self._directory.tick()
        file = self._file(pack)
        try:
            stored = file.read_ranges([(entry.offset, entry.length) for entry in entries])
        except OSError:
            self._open.pop(pack).close()  # an error can stick to a descriptor
            raise
        self.read_bytes += sum(map(len, stored))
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
