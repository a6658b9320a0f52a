"""A restore reads the tables of only its backup's packs, and a bad hint costs only time."""

from __future__ import annotations

import errno
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from blixard.backups import hints, pruning
from blixard.backups.directory import StoreDirectory
from blixard.backups.manifest import label_of
from blixard.backups.verifying import Verifier
from blixard.hypervisor.fake import content
from blixard.model.operation import OperationState
from tests.backups.test_drills import client_of, drill
from tests.backups.test_live_restore import HEAD, heads
from tests.backups.test_single_files import back_up_volume, ext4, read
from tests.backups.test_store import SharedStore, shared
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.storage.synthetic_store import write_pack
from tests.support.vm import live_copies
from tests.support.vm.backups import (
    BLOCK,
    back_up,
    delete,
    disk,
    disks,
    restore,
    seeded_bytes,
    store_files,
    store_path,
)

__all__ = ["shared"]


@pytest.fixture
def listings(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Record each listing of all packs of a store."""
    stores, pack_names = list[str](), StoreDirectory.pack_names

    def recording(directory: StoreDirectory) -> list[str]:
        stores.append(directory.name)
        return pack_names(directory)

    monkeypatch.setattr(StoreDirectory, "pack_names", recording)
    return stores


async def test_no_kind_of_restore_reads_other_packs(
    node: InProcessNode, other: InProcessNode, listings: list[str], tmp_path: Path
) -> None:
    await back_up(node)
    await back_up_volume(node, ext4(tmp_path, {"file": b"text"}))
    write_pack(store_path(node), [b"a chunk of another VM"])
    listings.clear()

    await live_copies.begin(other, new_identity=True)
    assert await live_copies.read_export(other, "web1", 0, HEAD) == heads(node)[0]
    await live_copies.finish(other)
    assert disks(other) == disks(node)
    shutil.rmtree(node.root / "backup-indexes")
    assert await read(node, "/file") == b"text"
    assert (await drill(client_of(node))).state is OperationState.COMPLETED
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)
    assert not listings


@pytest.mark.parametrize("is_interrupted", [False, True])
async def test_a_hint_follows_repacked_chunks(
    node: InProcessNode,
    other: InProcessNode,
    listings: list[str],
    monkeypatch: pytest.MonkeyPatch,
    is_interrupted: bool,
) -> None:
    first = await back_up(node)
    (old_pack,) = store_files(store_path(node), "packs")
    content.write(disk(node), BLOCK, seeded_bytes("later", 4 * BLOCK))
    await back_up(node)
    with monkeypatch.context() as patched:
        if is_interrupted:
            patched.setattr(hints, "apply_moves", lambda *arguments: None)
        await delete(node, first)
    assert not old_pack.exists()
    assert len(store_files(store_path(node), "moves")) == is_interrupted
    listings.clear()
    await restore(other, new_identity=True)
    assert (disks(other), listings) == (disks(node), [])

    await delete(node)
    (hint,) = store_files(store_path(node), "hints")
    assert hint.read_text().split() == [p.name for p in store_files(store_path(node), "packs")]
    assert not store_files(store_path(node), "moves")


async def test_a_backup_is_restored_with_any_hint(node: InProcessNode, listings: list[str]) -> None:
    await back_up(node)
    content.write(disk(node), BLOCK, seeded_bytes("later"))
    hint = store_path(node) / "hints" / label_of(await back_up(node)).file_name
    first, second = hint.read_text().split()
    changes: dict[str, Callable[[], object]] = {
        "without-first": lambda: hint.write_text(f"{second}\n{'0' * 16}-000000"),
        "without-second": lambda: hint.write_text(first),
        "garbage": lambda: hint.write_bytes(seeded_bytes("garbage")),
        "missing": hint.unlink,
        "directory": hint.mkdir,
    }
    for name, change in changes.items():
        change()
        listings.clear()
        await restore(node, new_name=name)
        assert (disks(node, name), listings) == (disks(node), ["nas"])


def test_the_hints_of_an_encrypted_store_name_no_pack(tmp_path: Path) -> None:
    store = SharedStore(tmp_path, tmp_path / "key")
    label = label_of(store.begin(range(3))().backup)
    (hint,), (pack,) = store_files(store.path, "hints"), store_files(store.path, "packs")
    assert pack.name.encode() not in hint.read_bytes()
    assert list(hints.hinted_packs(store.open_store().directory, label)) == [pack.name]
    for opened in store.opened:
        opened.close()


def test_a_running_restore_follows_a_repack(shared: SharedStore, listings: list[str]) -> None:
    old, kept = shared.begin(range(20))(), shared.begin([3])()
    store = shared.open_store(1)
    body = store.open_backup(label_of(kept.backup)).body
    reader = Verifier(store.backup_chunks, lambda length: None)
    assert shared.prune(old).freed_bytes
    listings.clear()
    assert (reader.find_damage(body), listings) == ("", [])


def test_pruning_lists_the_packs_equally_often_for_any_number_of_rounds(
    shared: SharedStore, listings: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    deleted = [shared.begin(range(start, start + 10))() for start in range(0, 50, 10)]
    shared.begin(list(range(0, 50, 10)))()
    rounds, retire = [], pruning.Pruner._retire

    def retire_after_a_backup(pruner: pruning.Pruner, packs: list[str]) -> None:
        rounds.append(packs)
        count = len(listings)
        shared.begin([10 * len(rounds) - 9])()  # may reuse a chunk that was not needed before
        del listings[count:]
        retire(pruner, packs)

    monkeypatch.setattr(pruning, "_ROUND_BYTES", 1)
    monkeypatch.setattr(pruning.Pruner, "_retire", retire_after_a_backup)
    listings.clear()
    shared.prune(*deleted)
    assert (len(rounds), len(listings)) == (6, 2)
    assert (shared.chunk_count(), shared.problems()) == (11, [])


def test_a_full_store_is_pruned_without_its_hints(
    shared: SharedStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*arguments: Any) -> None:
        raise OSError(errno.ENOSPC, "full")

    old = shared.begin(range(20))()
    shared.begin([3])()
    monkeypatch.setattr(hints, "record_moves", fail)
    monkeypatch.setattr(hints, "apply_moves", fail)
    assert not shared.prune(old).blocker
    assert (shared.chunk_count(), shared.problems()) == (1, [])
