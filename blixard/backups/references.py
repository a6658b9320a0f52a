"""Finds the chunks that backups need, without reading each backup completely. Blocking.

Successive backups of a VM share most chunks. The chunks of all its backups are those of the newest
backup, plus the difference between each older backup and its *base*, the next newer backup. The
node caches each difference. A new or deleted backup therefore affects only its neighbours.

Digests are passed in batches, each as one byte string.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import count
from typing import NamedTuple

from blixard.backups.cache import CacheKey, StoreCache
from blixard.backups.directory import StoreDirectory
from blixard.backups.manifest import LIST_BLOCKS, UNWRITTEN, ZEROS, BackupLabel, ManifestBody
from blixard.backups.packs import DIGEST_BYTES, CorruptDataError

ReadLists = Callable[[Sequence[bytes]], Mapping[bytes, bytes]]
"""Returns the requested block lists that can be read, each verified against its digest."""

_BATCH_LISTS = 64
_BLOCK_LIST = struct.Struct(f"{DIGEST_BYTES}s" * LIST_BLOCKS)
_EMPTY_LIST = UNWRITTEN * LIST_BLOCKS
_NO_CHUNK = frozenset({UNWRITTEN, ZEROS})


def added_chunks(body: ManifestBody, base: ManifestBody | None, read: ReadLists) -> Iterator[bytes]:
    """Yield the chunks of a backup, except those that `base` has at the same position.

    Each batch starts with its block lists, and continues with their data in the order of the disk.

    :raises CorruptDataError: if a block list of `body` is missing or damaged.
    """
    base_lists = {} if base is None else {disk: content.lists for disk, content in base.contents()}
    for disk, content in body.contents():
        lists, old_lists = content.lists, base_lists.get(disk, {})
        changed = [at for at in sorted(lists) if lists[at] != old_lists.get(at)]
        for start in range(0, len(changed), _BATCH_LISTS):
            pairs = {
                bytes.fromhex(lists[at]): bytes.fromhex(old_lists.get(at, ""))
                for at in changed[start : start + _BATCH_LISTS]
            }
            found = read(list({*pairs, *pairs.values()} - {b""}))
            data = (_changed_entries(found.get(new), found.get(old)) for new, old in pairs.items())
            yield b"".join((*pairs, *data))


def _changed_entries(new: bytes | None, old: bytes | None) -> bytes:
    if new is None:
        raise CorruptDataError("has chunks that are missing or damaged")
    if len(new) != _BLOCK_LIST.size:
        raise CorruptDataError("has an invalid block list")
    if old is None or len(old) != _BLOCK_LIST.size:
        old = _EMPTY_LIST
    pairs = zip(_BLOCK_LIST.unpack(new), _BLOCK_LIST.unpack(old), strict=True)
    return b"".join([entry for entry, other in pairs if entry != other and entry not in _NO_CHUNK])


class WalkResult(NamedTuple):
    """The backups whose chunks were all visited, and the error of each other existing backup."""

    complete: set[BackupLabel]
    failed: dict[BackupLabel, CorruptDataError]


class References:
    """The chunks that the backups of one store need."""

    def __init__(self, directory: StoreDirectory, cache: StoreCache, read: ReadLists) -> None:
        self._directory, self._cache, self._read = directory, cache, read
        # A backup's manifest is needed again as the base of the next backup.
        self._body = lru_cache(maxsize=2)(lambda label: directory.read_manifest(label).body)

    def walk(self, labels: Iterable[BackupLabel], visit: Callable[[bytes], None]) -> WalkResult:
        """Pass every chunk of these backups to `visit` at least once.

        :param visit: may raise CorruptDataError to fail the backups that need one of the chunks.
        """
        stamps, result = self._directory.manifest_stamps(labels), WalkResult(set(), {})
        bases: dict[str, BackupLabel] = {}
        for label in sorted(stamps, key=lambda label: (label.uuid, label.id), reverse=True):
            try:
                for digests in self._difference(label, bases.get(label.uuid), stamps):
                    self._directory.heartbeat()
                    visit(digests)
            except (CorruptDataError, FileNotFoundError) as error:
                if not self._directory.manifest_path(label).exists():
                    continue  # deleted meanwhile
                if not isinstance(error, CorruptDataError):
                    raise
                result.failed[label] = CorruptDataError(str(error))  # without the frames' data
            else:
                result.complete.add(label)
                bases[label.uuid] = label
        self._body.cache_clear()
        return result

    def _difference(
        self, label: BackupLabel, base: BackupLabel | None, stamps: Mapping[BackupLabel, str]
    ) -> Iterator[bytes]:
        # The entries without a base are large, so each VM has only one set of them.
        name = label.uuid if base is None else f"{label.uuid}/{label.id}/{base.id}"
        sources = {each: stamps[each] for each in (label, base) if each is not None}

        def key(number: int) -> CacheKey:
            return CacheKey(f"chunks/{name}/{number}", sources)

        # An empty entry ends the batches, so that a lost entry cannot be mistaken for the end.
        numbers = count()
        while cached := self._cache.get(key(next(numbers))):
            yield cached
        if cached is not None:
            return
        base_body = None
        with suppress(CorruptDataError, FileNotFoundError):
            base_body = None if base is None else self._body(base)
        if base is not None and base_body is None:
            yield from added_chunks(self._body(label), None, self._read)
            return
        numbers = count()
        for digests in added_chunks(self._body(label), base_body, self._read):
            self._cache.put((key(next(numbers)), digests))
            yield digests
        self._cache.put((key(next(numbers)), b""))
