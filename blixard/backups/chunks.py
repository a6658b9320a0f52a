"""Reads and writes the chunks of a backup store, with deduplication. Every function blocks.

A chunk is up to 64 KiB of data, named by its digest. Chunks are stored in pack files (packs). A
marker file can mark a pack as damaged, or as retired (about to be removed by pruning).
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Collection, Generator, Iterator, Mapping, Sequence
from functools import partial
from operator import attrgetter

from blixard.backups import hints, marks
from blixard.backups.directory import StoreDirectory
from blixard.backups.index import ChunkIndex
from blixard.backups.index_repair import IndexRepair
from blixard.backups.manifest import BackupLabel
from blixard.backups.pack_reader import (
    TO_DAEMON,
    VERIFY_ONLY,
    Batch,
    Destination,
    PackReader,
)
from blixard.backups.pack_writer import PackWriter, Publisher
from blixard.backups.packs import (
    DIGEST_BYTES,
    CorruptDataError,
    PackEntry,
)
from blixard.backups.store_io.tasks import (
    TASK_CHUNKS,
    EncodeChunks,
    Output,
)

_Groups = list[tuple[str, list[PackEntry]]]

_RESCAN_SECONDS = 5.0


class ChunkStore:
    """One reader's or writer's view of the chunks in a store.

    A chunk is read from any pack that has it. A new chunk is deduplicated only against the packs in
    `intact_packs`. Those are the packs that were neither damaged nor retired when the store was
    scanned. A writer takes a lease on the store before the scan, so that pruning keeps those packs
    until the lease ends. With `verify_reused` set, a chunk is also read and verified before it is
    reused.

    :param lease: None for read-only use.
    :param only_backup: the backup that a reader needs. Only the packs in that backup's hint are
        scanned, until a chunk is missing from them.
    """

    def __init__(
        self,
        directory: StoreDirectory,
        index: ChunkIndex,
        lease: Publisher | None,
        only_backup: BackupLabel | None = None,
    ) -> None:
        self.directory, self.index, self._lease = directory, index, lease
        self.pack_sizes: dict[str, int] = {}
        self.intact_packs: set[str] = set()
        self.written_bytes = 0
        self._reused_packs: set[str] = set()
        self.writer = PackWriter(directory, lease, self._on_pack_written)
        self.verify_reused = False
        self.reader = PackReader(directory, self._on_pack_damaged)
        self._index_repair = IndexRepair(directory, index)
        self._ignored_packs: set[str] = set()
        self._damaged_packs: set[str] = set()
        self._last_futile_rescan_at = -_RESCAN_SECONDS
        self.only_backup = only_backup
        """None after all packs have been scanned."""
        self._scan_further()

    def close(self) -> None:
        """End the job. Chunks that were not flushed may be lost."""
        self.writer.close()
        # The reader refers back to this object, which therefore lives until a garbage collection.
        self.pack_sizes, self.intact_packs = {}, set()

    def rescan(self) -> None:
        """Rescan the packs and update the index."""
        marked = self._marked_packs()
        # A pack that another job adds during the listing may be in the index but not in the list,
        # and must not count as deleted.
        last_id = self.index.last_pack_id()
        self.pack_sizes = self.directory.packs()
        with self.index.taking_turn("", self.directory.heartbeat) as turn:
            unindexed, gone = dict(self.pack_sizes), []
            for id_, pack, size in self.index.packs():
                if unindexed.get(pack) == size:
                    del unindexed[pack]
                elif id_ <= last_id:
                    gone.append(pack)
            if gone:
                self.index.remove_packs(gone)
            self.index.add_packs(unindexed, partial(self._read_table, marked), turn.note_progress)
        del unindexed  # a dictionary keeps its memory when its items are deleted
        self.intact_packs.clear()
        self.intact_packs.update(self.pack_sizes)
        self.intact_packs -= marked
        self.only_backup = None

    def scan_backup(self, label: BackupLabel) -> bool:
        """Scan the packs that a backup's hint names, and return whether there are any."""
        if not (sizes := hints.hinted_packs(self.directory, label)):
            return False
        marked = self._marked_packs()
        self.pack_sizes |= sizes
        with self.index.taking_turn(label.file_name, self.directory.heartbeat) as turn:
            indexed = {pack: self.index.pack_size(pack) for pack in sizes}
            unindexed = {pack: size for pack, size in sizes.items() if indexed[pack] != size}
            if resized := [pack for pack in unindexed if indexed[pack] is not None]:
                self.index.remove_packs(resized)
            self.index.add_packs(unindexed, partial(self._read_table, marked), turn.note_progress)
        self.intact_packs.update(pack for pack in sizes if pack in self.pack_sizes)
        self.intact_packs -= marked
        return True

    def _scan_further(self) -> None:
        """Scan more packs: those that the hint has gained, or else all."""
        known_count = len(self.pack_sizes)
        if self.only_backup is not None:
            self.scan_backup(self.only_backup)
        if len(self.pack_sizes) <= known_count:
            self.rescan()

    def _marked_packs(self) -> set[str]:
        self._damaged_packs = marks.damaged_packs(self.directory)
        return self._damaged_packs.union(*marks.retired_packs(self.directory).values())

    def _read_table(self, marked: set[str], pack: str) -> list[PackEntry] | None:
        """Return a pack's table. Forget a missing pack, and add a damaged pack to `marked`."""
        try:
            return self.directory.read_pack_table(pack)
        except FileNotFoundError:
            del self.pack_sizes[pack]
        except CorruptDataError:
            marks.mark_pack_damaged(self.directory, pack)
            marked.add(pack)
        return None

    def has_all_needed(self) -> bool:
        """Return whether the intact packs have all needed chunks, by the index and their tables."""
        packs = sorted(self.intact_packs)
        try:
            return self.index.has_all_needed(packs) and self.index.are_all_needed_in(
                map(self.directory.read_pack_table, packs)
            )
        except (CorruptDataError, FileNotFoundError):
            return False

    def ignore_packs_without_table(self) -> None:
        """Stop reading from packs whose table of chunks is damaged.

        This node's cached index may still list the chunks of such a pack. A node without that cache
        could not find the chunks, so they must count as lost.
        """
        for pack in marks.damaged_packs(self.directory) & self.pack_sizes.keys():
            try:
                self.directory.read_pack_table(pack)
            except (CorruptDataError, FileNotFoundError):
                self._ignored_packs.add(pack)

    def missing(self, digests: Sequence[bytes]) -> set[bytes]:
        """Return the digests of the chunks that cannot be reused from the store."""
        self.directory.heartbeat()
        missing_digests = set(digests).difference(self.writer.unflushed)
        for pack, entries in self._group_by_pack(self.intact_packs, list(missing_digests)):
            wanted = [entry for entry in entries if entry.digest in missing_digests]
            if wanted and self._can_reuse(pack, wanted):
                missing_digests.difference_update(entry.digest for entry in wanted)
                self._reused_packs.add(pack)
        return missing_digests

    def packs_of(self, digests: Sequence[bytes]) -> set[str]:
        """Return packs that together hold the chunks, preferring intact packs.

        The result can include packs that are not flushed yet.

        :raises CorruptDataError: if a chunk is in no pack.
        """
        unflushed = self.writer.unflushed
        remaining = set(digests).difference(unflushed)
        packs = {unflushed[digest] for digest in digests if digest in unflushed}
        assert all(packs), "a chunk is still being encoded"
        for pack, entries in self._group_by_pack(self.pack_sizes, list(remaining)):
            if found := remaining.intersection(entry.digest for entry in entries):
                packs.add(pack)
                remaining -= found
        if remaining:
            raise CorruptDataError("has chunks that are missing or damaged")
        return packs

    def add(self, chunks: Mapping[bytes, bytes]) -> None:
        """Add the chunks that the store does not have yet.

        `chunks` maps each digest to its data. The added chunks are durable after `flush`.
        """
        missing = self.missing(list(chunks))
        new = [digest for digest in chunks if digest in missing]
        for start in range(0, len(new), TASK_CHUNKS):
            digests = new[start : start + TASK_CHUNKS]
            self.writer.encode(EncodeChunks(digests, [chunks[digest] for digest in digests]))

    def repack(self, pack: str, entries: Sequence[PackEntry]) -> bool:
        """Add the chunks of a pack that no intact pack provides; return whether all were intact."""
        digests = [entry.digest for entry in entries if entry.digest not in self.writer.unflushed]
        wanted = set(digests).difference(*self._read_packs(self.intact_packs, digests, VERIFY_ONLY))
        unique = list({each.digest: each for each in entries if each.digest in wanted}.values())
        for batch in self.reader.stream([(pack, unique)], Destination(Output.HOLD)):
            self.writer.add_held((digest, chunk.entry.length) for digest, chunk in batch.items())
            wanted.difference_update(batch)
        return not wanted

    def flush(self) -> None:
        """Make the added chunks durable."""
        self.writer.flush()

    def drop_damaged(self) -> bool:
        """Stop reusing the packs that have been marked as damaged since the last scan.

        Return whether this writer had already relied on one of those packs.
        """
        self.intact_packs -= marks.damaged_packs(self.directory)
        lost = self._reused_packs - self.intact_packs
        self._reused_packs -= lost
        return bool(lost)

    def used_packs(self) -> Collection[str]:
        """Return the packs that this writer has written, or in which `missing` found a chunk."""
        return self._reused_packs

    def check_reused_packs_exist(self) -> None:
        """Raise FileNotFoundError if a reused or newly written pack was removed by hand."""
        for pack in self._reused_packs:
            self.directory.heartbeat()
            self.directory.pack_path(pack).lstat()

    def get(self, digest: bytes) -> bytes:
        """Return one chunk.

        :raises CorruptDataError: if the stored data is missing or damaged.
        """
        chunks = self.read([digest])
        if not chunks:
            raise CorruptDataError("has chunks that are missing or damaged")
        return chunks[digest]

    def read(self, digests: Sequence[bytes]) -> dict[bytes, bytes]:
        """Return the requested chunks that can be read, each verified."""
        return _collect(self.stream(digests, TO_DAEMON))

    def read_from(
        self, pack_names: Collection[str], digests: Sequence[bytes]
    ) -> dict[bytes, bytes]:
        """Return the requested chunks that can be read from the packs in `pack_names`."""
        return _collect(self._read_packs(pack_names, digests, TO_DAEMON))

    def doubtful(self, digests: Sequence[bytes]) -> set[bytes]:
        """Return the chunks that are in no pack, or only in packs that are marked as damaged."""
        self.directory.heartbeat()
        joined = b"".join(digests)
        return {
            joined[at : at + DIGEST_BYTES]
            for packs, offsets in self.index.locate(joined).items()
            if not any(
                pack in self.pack_sizes and pack not in self._damaged_packs for pack in packs
            )
            for at in offsets
        }

    def stream(self, digests: Sequence[bytes], destination: Destination) -> Iterator[Batch]:
        """Yield each chunk that can be read once, in small batches in the packs' order."""
        if not self.writer.unflushed.keys().isdisjoint(digests):
            self.flush()
        missing = yield from self._read_packs(self.pack_sizes, digests, destination)
        may_rescan = time.monotonic() - self._last_futile_rescan_at >= _RESCAN_SECONDS
        # This reader has no lease, so pruning may have moved the missing chunks to new packs.
        # Rescan to find those packs.
        while missing and self._lease is None and may_rescan:
            self._scan_further()
            wanted = list(missing)
            missing = yield from self._read_packs(self.pack_sizes, wanted, destination)
            if len(missing) == len(wanted) and self.only_backup is None:
                self._last_futile_rescan_at, may_rescan = time.monotonic(), False
        if missing and self._index_repair.rebuild_if_wrong(missing, self.pack_sizes):
            yield from self._read_packs(self.pack_sizes, list(missing), destination)

    def _read_packs(
        self, pack_names: Collection[str], digests: Sequence[bytes], destination: Destination
    ) -> Generator[Batch, None, set[bytes]]:
        """Yield batches of chunks, and return the digests of the chunks that no pack provided."""
        missing, other_copies = set(digests), self._group_by_pack(pack_names, digests)
        while missing and other_copies:
            first_copies, other_copies = _split_copies(other_copies, missing)
            for chunks in self.reader.stream(first_copies, destination):
                missing.difference_update(chunks)
                yield chunks
        return missing

    def _on_pack_written(self, name: str, size: int, entries: list[PackEntry]) -> None:
        self.index.add(name, size, entries)
        self.pack_sizes[name] = size
        self.intact_packs.add(name)
        self._reused_packs.add(name)
        self.written_bytes += size

    def _group_by_pack(
        self, pack_names: Collection[str], digests: Sequence[bytes]
    ) -> list[tuple[str, list[PackEntry]]]:
        """Group the chunks' entries by pack: intact packs first, entries in file order."""
        groups = defaultdict[str, list[PackEntry]](list)
        for pack, entry in self.index.find(digests):
            groups[pack].append(entry)
        return [
            (pack, sorted(groups[pack], key=attrgetter("offset")))
            for pack in sorted(groups, key=lambda pack: (pack not in self.intact_packs, pack))
            if pack in pack_names and pack not in self._ignored_packs
        ]

    def _can_reuse(self, pack: str, entries: Sequence[PackEntry]) -> bool:
        is_own_pack = self._lease is not None and pack.startswith(self._lease.token)
        if (
            self.verify_reused
            and not is_own_pack
            and self.reader.count_intact(pack, entries) < len(entries)
        ):
            self._on_pack_damaged(pack)
        return pack in self.intact_packs

    def _on_pack_damaged(self, pack: str) -> None:
        self.intact_packs.discard(pack)
        self._damaged_packs.add(pack)


def _collect(batches: Iterator[Batch]) -> dict[bytes, bytes]:
    return {digest: chunk.data for batch in batches for digest, chunk in batch.items()}


def _split_copies(groups: _Groups, digests: set[bytes]) -> tuple[_Groups, _Groups]:
    """Return the first copy of each of these chunks, and their other copies."""
    first: dict[str, list[PackEntry]] = {}
    others: dict[str, list[PackEntry]] = {}
    seen = set()
    for pack, entries in groups:
        for entry in entries:
            if entry.digest in digests:
                (others if entry.digest in seen else first).setdefault(pack, []).append(entry)
                seen.add(entry.digest)
    return list(first.items()), list(others.items())
