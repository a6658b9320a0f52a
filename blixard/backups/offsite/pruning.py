"""Deletes the packs of a bucket that no backup needs. Every function blocks.

A pack is first *retired*, so that new backups do not use it. After a grace period, a later run
deletes the pack if every needed chunk of it is also in a pack that is not retired. A node that has
lost its turn but is still copying therefore never finds that a pack vanishes under a new manifest.

A pack that is mostly unused is retired too, but not repacked, because that would download the pack.
The next backup that needs chunks of the pack uploads them again from the source store.
"""

from __future__ import annotations

import os
import time
from typing import NamedTuple

from blixard.backups import manifest, marks
from blixard.backups.chunks import ChunkStore
from blixard.backups.offsite.bucket import delete_unless_locked
from blixard.backups.packs import CorruptDataError
from blixard.model.errors import BlixardError, Code

GRACE_SECONDS = 86400.0
UNUSED_BYTES_MIN = 1 << 20
"""A pack that is still needed is retired if more than half of it, and this much, is unused."""
_BATCH_LISTS = 256


class BucketPruneResult(NamedTuple):
    """The size of the deleted packs, and whether every chunk of every backup is in some pack."""

    freed_bytes: int
    is_complete: bool


def block_list_names(backup: manifest.Manifest) -> list[str]:
    """Return the digests of a backup's block lists, in the order of its disks."""
    contents = (content for _, content in backup.body.contents())
    names = (name for content in contents for _, name in sorted(content.lists.items()))
    return list(dict.fromkeys(names))


def prune_bucket(chunks: ChunkStore) -> BucketPruneResult:
    """Delete the retired packs whose grace period has ended, and retire further packs.

    :raises BlixardError: if a backup is unreadable, so that the needed chunks are unknown.
    """
    directory = chunks.directory
    retired = marks.retired_packs(directory)
    # Decide which grace periods have ended before listing the backups. Every manifest that uses
    # one of those packs is then in the list, however long this run takes.
    ended = [token for token in retired if _has_grace_ended(chunks, token)]
    _mark_needed_chunks(chunks)
    is_complete = chunks.index.has_all_needed(chunks.pack_sizes)
    freed_bytes = sum(_delete_retired(chunks, token, retired[token]) for token in ended)
    needed = chunks.index.needed_bytes(chunks.intact_packs)
    if unused := [
        pack
        for pack in sorted(chunks.pack_sizes.keys() - set[str]().union(*retired.values()))
        if pack not in needed
        or chunks.pack_sizes[pack] - needed[pack] > max(needed[pack], UNUSED_BYTES_MIN)
    ]:
        mark = directory.work / f"retired-{os.urandom(8).hex()}"
        mark.create(["\n".join(unused).encode()])
    return BucketPruneResult(freed_bytes, is_complete)


def _has_grace_ended(chunks: ChunkStore, token: str) -> bool:
    # The two clocks are close enough, because an S3 server refuses the requests of a client whose
    # clock is wrong by more than 15 minutes.
    retired_at = (chunks.directory.work / f"retired-{token}").lstat().st_mtime
    return time.time() - retired_at >= GRACE_SECONDS


def _mark_needed_chunks(chunks: ChunkStore) -> None:
    labels = chunks.directory.labels()
    chunks.rescan()  # after the listing, so that it finds the packs of every listed backup
    scanned: set[str] = set()
    for label in labels:
        try:
            names = block_list_names(chunks.directory.read_manifest(label))
            _mark_lists(chunks, [bytes.fromhex(name) for name in names if name not in scanned])
        except FileNotFoundError:
            continue  # deleted meanwhile
        except CorruptDataError as error:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"cannot free space while backup {label.id} of {label.name} is unreadable, because "
                "the chunks that it needs are unknown: check it with 'blixard vm backup verify "
                f"--store {chunks.directory.name}', and delete it if the next run cannot repair it",
            ) from error
        scanned.update(names)


def _mark_lists(chunks: ChunkStore, digests: list[bytes]) -> None:
    for start in range(0, len(digests), _BATCH_LISTS):
        batch = digests[start : start + _BATCH_LISTS]
        block_lists = chunks.read(batch)
        if len(block_lists) < len(batch):
            raise CorruptDataError("has chunks that are missing or damaged")
        for digest, block_list in block_lists.items():
            chunks.index.mark_needed([digest, *manifest.referenced_chunks(block_list)])


def _delete_retired(chunks: ChunkStore, token: str, packs: set[str]) -> int:
    directory, freed_bytes = chunks.directory, 0
    damaged = marks.damaged_packs(directory)
    for pack in sorted(packs & chunks.pack_sizes.keys()):
        if _is_unneeded(chunks, pack) and delete_unless_locked(directory.pack_path(pack)):
            freed_bytes += chunks.pack_sizes.pop(pack)
            if pack in damaged:
                marks.damage_path(directory, pack).unlink(missing_ok=True)
    if packs.isdisjoint(chunks.pack_sizes):
        (directory.work / f"retired-{token}").unlink(missing_ok=True)
    return freed_bytes


def _is_unneeded(chunks: ChunkStore, pack: str) -> bool:
    """Return whether the intact packs have every needed chunk of a retired pack."""
    try:
        entries = chunks.directory.read_pack_table(pack)
    except FileNotFoundError:
        return True
    except CorruptDataError:  # the pack's content is unknown
        return chunks.index.has_all_needed(chunks.intact_packs)
    return not chunks.missing(list(chunks.index.filter_needed([entry.digest for entry in entries])))
