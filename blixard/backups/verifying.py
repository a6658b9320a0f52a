"""Checks whether backups can be restored, and records the result. Every function blocks."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from blixard.backups import manifest, marks
from blixard.backups.chunks import ChunkStore
from blixard.backups.findings import Findings, add_finding, read_findings
from blixard.backups.manifest import BackupLabel, ManifestBody
from blixard.backups.pack_reader import VERIFY_ONLY
from blixard.backups.packs import CorruptDataError
from blixard.model.backup_findings import Finding, FindingKind

_BATCH_LISTS = 64
"""The number of block lists (1 GiB of a disk) whose reads are planned together."""


class Verifier:
    """Verifies backups by reading all their chunks. A shared chunk is read only once.

    :param on_read: called with the number of bytes read.
    """

    def __init__(self, chunks: ChunkStore, on_read: Callable[[int], None]) -> None:
        self._chunks, self._on_read = chunks, on_read
        self._intact_lists: dict[str, bool] = {}
        self._findings: Findings | None = None

    def record_verified(self, label: BackupLabel, now_ms: int) -> None:
        """Record the first complete check of a backup. A read-only store gets no record."""
        directory = self._chunks.directory
        with suppress(OSError):
            if self._findings is None:
                self._findings = read_findings(directory)
            if all(old.kind is not FindingKind.VERIFIED for old in self._findings[label]):
                add_finding(directory, label, Finding(now_ms, FindingKind.VERIFIED))

    def check(self, label: BackupLabel) -> str | None:
        """Check a backup, and record the result in the store.

        :returns: a description of the damage; '' if the backup is intact; None if it was deleted
            meanwhile.
        """
        directory = self._chunks.directory
        try:
            problem = self.find_damage(directory.read_manifest(label).body)
        except FileNotFoundError:
            return None
        except CorruptDataError as error:
            problem = f"its manifest {error}"
        if not directory.manifest_path(label).exists():
            return None
        marks.set_backup_damage(directory, label, problem)
        return problem

    def find_damage(self, body: ManifestBody) -> str:
        """Return a description of a backup's damage, or '' if it is intact."""
        damaged = [
            description
            for description, content in body.contents()
            if not self._are_lists_intact(list(content.lists.values()))
        ]
        return f"chunks of {' and '.join(damaged)} are missing or damaged" if damaged else ""

    def _chunks_to_read(self, needed: list[bytes]) -> set[bytes]:
        return set(needed)

    def _are_lists_intact(self, names: list[str]) -> bool:
        # Continue after damage, so that every damaged pack (a data file of the store) gets marked.
        unchecked = [name for name in dict.fromkeys(names) if name not in self._intact_lists]
        for start in range(0, len(unchecked), _BATCH_LISTS):
            self._check_lists(unchecked[start : start + _BATCH_LISTS])
        return all(self._intact_lists[name] for name in names)

    def _check_lists(self, names: list[str]) -> None:
        referenced: dict[str, list[bytes]] = {}
        for digest, block_list in self._chunks.read(list(map(bytes.fromhex, names))).items():
            with suppress(CorruptDataError):
                referenced[digest.hex()] = manifest.referenced_chunks(block_list)
        wanted = self._chunks_to_read([each for digests in referenced.values() for each in digests])
        # The index's "needed" marks serve here as the set of already verified chunks.
        unverified = wanted - self._chunks.index.filter_needed(list(wanted))
        for batch in self._chunks.stream(list(unverified), VERIFY_ONLY):
            self._chunks.index.mark_needed(batch)
            self._on_read(sum(chunk.length for chunk in batch.values()))
            unverified.difference_update(batch)
        for name in names:
            self._intact_lists[name] = name in referenced and unverified.isdisjoint(
                referenced[name]
            )


class DamageAssessor(Verifier):
    """Works out which backups the known damage affects.

    Packs (the store's data files) are trusted unless they are marked as damaged or as about to be
    removed. This class therefore reads only each backup's lists of chunk digests, plus any chunk
    that is not in a trusted pack.
    """

    def __init__(self, chunks: ChunkStore) -> None:
        super().__init__(chunks, lambda read_bytes: None)
        chunks.ignore_packs_without_table()

    def _chunks_to_read(self, needed: list[bytes]) -> set[bytes]:
        return self._chunks.missing(needed)
