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
from contextlib import suppress
from typing import NamedTuple

from blixard.backups import hints, marks
from blixard.backups.chunks import ChunkStore
from blixard.backups.offsite.bucket import BucketWriter, UnlockedFiles, delete_unless_locked
from blixard.backups.packs import CorruptDataError
from blixard.backups.references import References
from blixard.backups.store_io.path import StorePath
from blixard.model.errors import BlixardError, Code

GRACE_SECONDS = 86400.0
UNUSED_BYTES_MIN = 1 << 20
"""A pack that is still needed is retired if more than half of it, and this much, is unused."""
OLD_MARKS_MAX = 4
"""More marks of packs that are still needed are merged, because each job reads every mark."""
MOVES_MAX = 8
"""The hints are updated only after more runs have moved chunks, which takes a request for each."""


class BucketPruneResult(NamedTuple):
    """The size of the deleted packs, and whether every chunk of every backup is in some pack.

    `next_at` is the Unix time at which a grace period or the lock of an unneeded pack ends.
    """

    freed_bytes: int
    is_complete: bool
    next_at: float | None


def prune_bucket(
    chunks: ChunkStore, references: References, writer: BucketWriter
) -> BucketPruneResult:
    """Delete the retired packs whose grace period has ended, and retire further packs.

    :raises BlixardError: if a backup is unreadable, so that the needed chunks are unknown.
    """
    retired = marks.retired_packs(chunks.directory)
    # Decide which grace periods have ended before listing the backups. Every manifest that uses
    # one of those packs is then in the list, however long this run takes. The two clocks are close
    # enough, because an S3 server refuses a client whose clock is wrong by more than 15 minutes.
    ends = {token: _mark(chunks, token).lstat().st_mtime + GRACE_SECONDS for token in retired}
    ended = {token: retired[token] for token in retired if ends[token] <= time.time()}
    _mark_needed_chunks(chunks, references)
    is_complete = chunks.index.has_all_needed(chunks.pack_sizes)
    freed_bytes, due = _delete_unneeded(chunks, writer, set[str]().union(*ended.values()))
    hints.remove_orphaned_hints(chunks.directory, UnlockedFiles())
    if len(tokens := hints.move_tokens(chunks.directory)) > MOVES_MAX:
        hints.apply_moves(chunks.directory, UnlockedFiles(), tokens)
    due += (ends[token] for token in retired if token not in ended)
    to_retire = _underused_packs(chunks).difference(*retired.values())
    remaining = {token: packs & chunks.pack_sizes.keys() for token, packs in ended.items()}
    if merges := sum(map(bool, remaining.values())) > OLD_MARKS_MAX:
        to_retire.update(*remaining.values())
    if to_retire:
        _mark(chunks, os.urandom(8).hex()).create(["\n".join(sorted(to_retire)).encode()])
        due.append(time.time() + GRACE_SECONDS)
    for token, packs in remaining.items():
        if merges or not packs:
            _mark(chunks, token).unlink(missing_ok=True)
    return BucketPruneResult(freed_bytes, is_complete, min(due, default=None))


def _mark(chunks: ChunkStore, token: str) -> StorePath:
    return chunks.directory.work / f"retired-{token}"


def _underused_packs(chunks: ChunkStore) -> set[str]:
    needed = chunks.index.needed_bytes(chunks.intact_packs)
    return {
        pack
        for pack, size in chunks.pack_sizes.items()
        if pack not in needed or size - needed[pack] > max(needed[pack], UNUSED_BYTES_MIN)
    }


def _mark_needed_chunks(chunks: ChunkStore, references: References) -> None:
    labels = chunks.directory.labels()
    chunks.rescan()  # after the listing, so that it finds the packs of every listed backup
    with chunks.index.marking_needed() as mark:
        unreadable = references.walk(labels, mark).failed
    for label, error in unreadable.items():
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"cannot free space while backup {label.id} of {label.name} is unreadable, because "
            "the chunks that it needs are unknown: check it with 'blixard vm backup verify "
            f"--store {chunks.directory.name}', and delete it if the next run cannot repair it",
        ) from error


def _delete_unneeded(
    chunks: ChunkStore, writer: BucketWriter, retired: set[str]
) -> tuple[int, list[float]]:
    """Return the bytes freed, and when the locks of the other unneeded packs end."""
    directory, freed_bytes, lock_ends = chunks.directory, 0, list[float]()
    if not retired:
        return freed_bytes, lock_ends
    indispensable = chunks.index.indispensable_packs(chunks.intact_packs)
    packs = sorted((retired & chunks.pack_sizes.keys()) - indispensable - chunks.intact_packs)
    damaged, now = marks.damaged_packs(directory), time.time()
    unneeded: dict[str, set[str]] = {}
    for pack, until in zip(packs, writer.locks(map(directory.pack_path, packs), now), strict=True):
        if until > now:
            lock_ends.append(until)
        elif (replacements := _replacements(chunks, pack)) is not None:
            unneeded[pack] = replacements
    hints.record_moves(directory, UnlockedFiles(), unneeded)
    for pack in unneeded:
        if delete_unless_locked(directory.pack_path(pack)):
            freed_bytes += chunks.pack_sizes.pop(pack)
            if pack in damaged:
                marks.damage_path(directory, pack).unlink(missing_ok=True)
        else:  # a lock in governance mode, whose end is not reported
            lock_ends.append(now + GRACE_SECONDS)
    return freed_bytes, lock_ends


def _replacements(chunks: ChunkStore, pack: str) -> set[str] | None:
    """Return the intact packs that have all needed chunks of a retired pack, or else None.

    The index only says where to look. The tables in the bucket decide.
    """
    try:
        entries = chunks.directory.read_pack_table(pack)
    except FileNotFoundError:
        return set()
    except CorruptDataError:  # the pack's content is unknown
        return set() if chunks.has_all_needed() else None
    needed = chunks.index.filter_needed([entry.digest for entry in entries])
    others: set[str] = set()
    with suppress(CorruptDataError, FileNotFoundError):
        others = chunks.packs_of(list(needed)) & chunks.intact_packs
        for other in others:
            needed -= {entry.digest for entry in chunks.directory.read_pack_table(other)}
    return None if needed else others
