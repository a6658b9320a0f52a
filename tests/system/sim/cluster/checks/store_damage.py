"""Damages packs, and tracks which backups need the damaged chunks."""

from __future__ import annotations

from pathlib import Path
from random import Random

import msgspec
import zstandard

from blixard.backups import manifest, packs
from blixard.backups.cipher import PLAIN


class StoreDamage:
    """`backups` has the IDs of the backups that may be damaged. Any other backup must be intact."""

    def __init__(self, store: Path) -> None:
        self.backups: set[str] = set()
        self._store = store
        self._tables: dict[Path, list[packs.PackEntry]] = {}
        self._chunks: dict[bytes, bytes] = {}
        self._damaged: dict[Path, set[bytes]] = {}
        self._needed: dict[str, set[bytes]] = {}

    def read_packs(self) -> list[Path]:
        """Return the store's packs, and remember the content of each before it is damaged."""
        found = sorted(self._store.glob("packs/*/*"))
        for pack in (pack for pack in found if pack not in self._tables):
            data, end = pack.read_bytes(), -packs.TRAILER.size
            length = packs.table_bytes(data[end:], len(data), PLAIN)
            self._tables[pack] = packs.table_entries(data[end - length : end], PLAIN)
            for digest, offset, size, is_compressed in self._tables[pack]:
                if digest not in self._chunks:
                    chunk = data[offset : offset + size]
                    self._chunks[digest] = zstandard.decompress(chunk) if is_compressed else chunk
        return found

    def flip_bit(self, pack: Path, random: Random) -> None:
        """Damage one chunk. A bit in the pack's header or table affects all its chunks."""
        data, table = bytearray(pack.read_bytes()), self._tables[pack]
        data[offset := random.randrange(len(data) // 2)] ^= 1
        pack.write_bytes(data)
        hit = [entry for entry in table if 0 <= offset - entry.offset < entry.length]
        digests = {entry.digest for entry in hit or table}
        self._damaged.setdefault(pack, set()).update(digests)
        self.backups.update(key for key, needed in self._needed.items() if needed & digests)

    def add_backup(self, backup_id: str, file: Path) -> None:
        """A new backup can reuse a chunk whose damage nobody had noticed."""
        present = self.read_packs()
        body = msgspec.json.decode(file.read_bytes().splitlines()[2], type=manifest.ManifestBody)
        lists = {bytes.fromhex(key) for _, disk in body.contents() for key in disk.lists.values()}
        needed = lists.union(*(manifest.referenced_chunks(self._chunks[key]) for key in lists))
        self._needed[backup_id] = needed
        stored = {entry.digest for pack in present for entry in self._tables[pack]}
        for pack, digests in self._damaged.items():
            if needed & (digests if pack in present else digests - stored):
                self.backups.add(backup_id)
