"""The node's cache of a store saves reads, and never causes the loss of a needed chunk."""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from blixard.backups import marks
from blixard.backups.catalog import read_backups
from blixard.backups.completeness import complete_backups
from blixard.backups.directory import StoreDirectory
from blixard.backups.manifest import BackupLabel, label_of
from blixard.backups.offsite.pruning import _replacements
from blixard.model.vm_backup import VmBackup, backup_id
from tests.backups.test_store import UUID, SharedStore, flip
from tests.support.storage.synthetic_store import SyntheticDisk, write_pack
from tests.support.vm.backups import store_files

NODE = 9


class AgedStore(SharedStore):
    """A store with twelve backups of one VM, which one node has pruned."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self._disk = SyntheticDisk(self.path, 2, "seed")
        self.labels: list[BackupLabel] = []
        self.cache_file = root / f"{NODE}.cache"
        for _ in range(12):
            self.back_up()
        self.prune()

    def back_up(self) -> None:
        id_ = backup_id(len(self.labels) * 1000, "")
        backup = VmBackup(id_, name="web1", uuid=UUID, tenant="default", node="n1")
        self._disk.back_up(backup)
        self.labels.append(label_of(backup))

    def manifest(self, number: int) -> Path:
        return self.path / "backups" / self.labels[number].file_name

    def sql(self, statement: str) -> list[Any]:
        with closing(sqlite3.connect(self.cache_file)) as db, db:
            return db.execute(statement).fetchall()


@pytest.fixture
def aged(tmp_path: Path) -> Iterator[AgedStore]:
    store = AgedStore(tmp_path)
    yield store
    for opened in store.opened:
        opened.close()


@pytest.fixture
def calls(aged: AgedStore, monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the complete reads of manifests, and the scans of all packs."""
    counts: Counter[str] = Counter()
    for method in (StoreDirectory.read_manifest, StoreDirectory.packs):

        def counted(*arguments: Any, real: Any = method) -> Any:
            counts[real.__name__] += 1
            return real(*arguments)

        monkeypatch.setattr(StoreDirectory, method.__name__, counted)
    return counts


def test_pruning_reads_only_the_neighbours_of_new_and_deleted_backups(
    aged: AgedStore, calls: Counter[str]
) -> None:
    aged.back_up()
    for number in (0, 4, 5):
        aged.manifest(number).unlink()
    assert aged.prune().freed_bytes
    assert calls["read_manifest"] == 4
    assert not aged.problems()


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE entries SET value = substr(value, 1, 64)",
        "UPDATE entries SET value = (SELECT value FROM entries WHERE name LIKE '%/1')",
        "UPDATE entries SET value = 'text'",
        "DELETE FROM entries WHERE name LIKE '%/0'",
        "ALTER TABLE entries DROP COLUMN value",
        "",
    ],
    ids=["shortened", "swapped", "type", "lost", "schema", "file"],
)
def test_a_damaged_cache_frees_no_needed_chunk(aged: AgedStore, damage: str) -> None:
    if damage:
        aged.sql(damage)
    else:
        aged.cache_file.write_bytes(b"no database" * 1000)
    aged.manifest(0).unlink()
    assert aged.prune().freed_bytes
    assert not aged.problems()


def test_a_modified_manifest_is_not_taken_from_the_cache(aged: AgedStore) -> None:
    assert not read_backups(aged.open_store(NODE), aged.labels).unreadable
    flip(aged.manifest(3), 100)
    assert list(read_backups(aged.open_store(NODE), aged.labels).unreadable) == [aged.labels[3]]
    assert f"backup {aged.labels[3].id} of web1 is unreadable" in aged.prune().blocker


def test_the_entries_of_deleted_backups_are_removed_the_next_day(aged: AgedStore) -> None:
    query = "SELECT group_concat(backups) FROM entries"
    assert aged.labels[3].id in aged.sql(query)[0][0]
    aged.manifest(3).unlink()
    aged.sql("PRAGMA user_version = 1")
    aged.prune()
    assert aged.labels[3].id not in aged.sql(query)[0][0]


def test_retention_checks_a_vm_without_a_scan_and_notices_a_lost_pack(
    aged: AgedStore, calls: Counter[str]
) -> None:
    assert complete_backups(aged.open_store(NODE), aged.labels, aged.labels[-1:]) == {*aged.labels}
    assert calls == {"read_manifest": 1}
    older_packs = store_files(aged.path, "packs")
    aged.back_up()
    aged.prune()
    (pack,) = set(store_files(aged.path, "packs")) - set(older_packs)
    flip(pack, pack.stat().st_size // 4)  # a block list, whose chunks are cached
    assert not complete_backups(aged.open_store(NODE), aged.labels, aged.labels[-1:])
    marks.damage_path(aged.open_store().directory, pack.name).unlink()
    pack.unlink()
    assert complete_backups(aged.open_store(NODE), aged.labels, ()) == set(aged.labels[:-1])


def test_a_wrong_index_does_not_make_a_pack_unneeded(aged: AgedStore) -> None:
    (digest,) = write_pack(aged.path, [b"needed"])
    chunks = aged.open_store(NODE).chunks
    (pack,) = chunks.packs_of([digest])
    chunks.intact_packs.remove(pack)
    chunks.index.mark_needed([digest])
    with closing(sqlite3.connect(aged.root / f"{NODE}.db")) as db, db:
        db.execute("INSERT INTO pieces VALUES (?, 1, 8, 6, 0)", [digest])
    assert not chunks.missing([digest])
    assert _replacements(chunks, pack) is None
    assert not chunks.has_all_needed()
