"""The backup store: pruning during writes, damage, and untrusted files."""

from __future__ import annotations

import os
import random
import shutil
import socket
import struct
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import zstandard
from msgspec.structs import replace

from blixard.backups import contents, directory, hints, lease, manifest, packs
from blixard.backups.cipher import PLAIN
from blixard.backups.claims import Claim, claim_store
from blixard.backups.keys import create_key
from blixard.backups.lease import LeasePurpose
from blixard.backups.manifest import Manifest, ManifestBody, StoredContent
from blixard.backups.offsite.pruning import _replacements
from blixard.backups.packs import CorruptDataError
from blixard.backups.pruning import Pruner, PruneResult
from blixard.backups.store_handle import OpenStore
from blixard.backups.store_io.path import Connection, StorePath
from blixard.backups.store_io.server import serve
from blixard.backups.stores import _try_prune
from blixard.backups.verifying import Verifier
from blixard.model.errors import BlixardError
from blixard.model.image import ImageFormat
from blixard.model.vm_backup import VmBackup, backup_id
from tests.support.vm.backups import seeded_bytes, store_files

CHUNK_BYTES = 2048
UUID = "0b5e7a52-1c6f-4d0e-9a3b-7f1d2c4e8a90"


class SharedStore:
    """A store directory that several nodes use, one step at a time."""

    def __init__(self, root: Path, key: Path | None = None) -> None:
        self.root, self.path, self._key = root, root / "store", key
        self.cipher = PLAIN if key is None else create_key(key)
        self.opened: list[OpenStore] = []
        self._held: dict[int, set[str]] = {}
        directory.initialise(self.open_store().path, self.cipher)

    def open_store(self, node: int = 0, *, indexed: bool = True) -> OpenStore:
        index = self.root / f"{node}.db" if indexed else None
        held = self._held.setdefault(node, set())
        ours, theirs = socket.socketpair()
        threading.Thread(target=serve, args=[theirs], daemon=True).start()
        root = StorePath(self.path, Connection(ours))
        self.opened.append(OpenStore("nas", root, index, f"{node:08x}", held, self._key))
        return self.opened[-1]

    def begin(self, seeds: range | list[int], node: int = 0) -> Callable[[], Manifest]:
        """Run a backup up to its last step, and return a function that runs that step."""
        store = self.open_store(node)
        write_lease = store.take_lease(LeasePurpose.WRITE)
        root = contents.update_block_list(store.chunks, "", hash_seeds(store, seeds))
        store.chunks.flush()
        pending = a_manifest(StoredContent(1 << 20, {0: root}), write_lease.token)

        def finish() -> Manifest:
            label = manifest.label_of(pending.backup)
            path = store.directory.manifest_path(label)
            write_lease.publish(path, [manifest.encode_manifest(pending, self.cipher)])
            hints.write_hint(store.directory, write_lease, label, store.chunks.used_packs())
            store.close()
            return pending

        return finish

    def file(self, backup: Manifest) -> Path:
        return self.path / "backups" / manifest.label_of(backup.backup).file_name

    def prune(self, *deleted: Manifest, node: int = 9) -> PruneResult:
        for backup in deleted:
            self.file(backup).unlink()
        store = self.open_store(node)
        freed = _try_prune(store)
        store.close()
        assert freed is not None
        return freed

    def problems(self) -> list[str]:
        store = self.open_store(indexed=False)
        verifier = Verifier(store.chunks, lambda read: None)
        found = map(store.directory.read_manifest, store.directory.labels())
        problems = [verifier.find_damage(backup.body) for backup in found]
        store.close()
        return list(filter(None, problems))

    def chunk_count(self) -> int:
        """Count the data chunks in the packs, excluding block lists."""
        files = self.open_store().directory
        return sum(
            not entry.compressed for pack in files.packs() for entry in files.read_pack_table(pack)
        )


def hash_seeds(store: OpenStore, seeds: range | list[int]) -> list[contents.HashedBlocks]:
    runs = {position: seeded_bytes(seed, CHUNK_BYTES) for position, seed in enumerate(seeds)}
    return contents.hash_data(store.chunks, runs)


def a_manifest(root: StoredContent, unique: str = "") -> Manifest:
    backup = VmBackup(
        backup_id(0, unique), name="web1", uuid=UUID, tenant="default", node="n1", image="tiny:1"
    )
    image = manifest.Image("tiny", "1", "ab" * 32, ImageFormat.RAW, 0, {}, StoredContent())
    return Manifest(
        backup, ManifestBody({}, None, {}, "", image, root, (), StoredContent(), StoredContent())
    )


@pytest.fixture(params=["plain", pytest.param("encrypted", marks=pytest.mark.long)])
def shared(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> Iterator[SharedStore]:
    monkeypatch.setattr(os, "fsync", lambda fd: None)  # these tests simulate no power loss
    shared_store = SharedStore(tmp_path, tmp_path / "key" if request.param == "encrypted" else None)
    yield shared_store
    for store in shared_store.opened:
        store.close()


def test_unreferenced_chunks_are_freed(shared: SharedStore) -> None:
    first, second = shared.begin(range(20))(), shared.begin(range(15, 25))()
    assert (shared.prune(), shared.chunk_count()) == (PruneResult(), 25)
    assert shared.prune(first).freed_bytes > 15 * CHUNK_BYTES
    assert (shared.chunk_count(), shared.problems()) == (10, [])
    shared.prune(second)
    assert [path.name for path in store_files(shared.path, "")] == [directory.MARKER]


def test_chunks_written_concurrently_are_deduplicated(shared: SharedStore) -> None:
    late = shared.open_store(2)
    late.take_lease(LeasePurpose.WRITE)
    assert not late.chunks.pack_sizes
    shared.begin(range(10), 1)()
    contents.update_block_list(late.chunks, "", hash_seeds(late, range(10)))
    late.chunks.flush()
    late.close()
    assert shared.chunk_count() == 20
    shared.prune()
    assert (shared.chunk_count(), shared.problems()) == (10, [])


def test_pack_in_use_by_a_writer_is_kept(shared: SharedStore) -> None:
    old = shared.begin(range(20))()
    end = shared.begin(range(5), 1)
    freed = shared.prune(old)
    assert (freed.freed_bytes, freed.waiting_bytes > 20 * CHUNK_BYTES) == (0, True)
    later = shared.begin(range(18, 20), 2)
    end()
    assert shared.prune().waiting_bytes == 0, "a later writer does not delay the prune"
    later()
    assert (shared.chunk_count(), shared.problems()) == (7, [])


def test_backup_that_ends_during_a_prune_keeps_its_reused_chunks(
    shared: SharedStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = shared.begin(range(20))()
    writers, retire = [shared.begin(range(5), 1)], Pruner._retire

    def end_backup_then_retire(pruner: Pruner, pack_names: list[str]) -> None:
        while writers:
            writers.pop()()
        retire(pruner, pack_names)

    monkeypatch.setattr(Pruner, "_retire", end_backup_then_retire)
    shared.prune(old)
    assert (shared.chunk_count(), shared.problems()) == (5, [])


def test_retired_pack_of_a_bucket_is_kept_for_a_chunk_without_another_copy(
    shared: SharedStore,
) -> None:
    shared.begin(range(5))()
    chunks = shared.open_store().chunks
    pack = min(chunks.pack_sizes)
    chunks.intact_packs.remove(pack)
    assert _replacements(chunks, pack) == set()
    with chunks.index.marking_needed() as mark:
        mark(chunks.directory.read_pack_table(pack)[0].digest)
    assert _replacements(chunks, pack) is None


def test_writer_with_an_expired_lease_publishes_nothing(shared: SharedStore) -> None:
    old = shared.begin(range(5))()
    end = shared.begin(range(5), 1)
    (alive,) = (shared.path / "work").glob("write-*/alive")
    os.utime(alive, (0, alive.stat().st_mtime - lease.EXPIRY_SECONDS - 1))
    shared.prune(old)
    with pytest.raises(BlixardError, match="lease expired"):
        end()
    assert not store_files(shared.path, "backups")


def test_only_one_prune_runs_at_a_time(shared: SharedStore) -> None:
    shared.open_store(1).take_lease(LeasePurpose.PRUNE)
    assert _try_prune(shared.open_store(2)) is None


@pytest.mark.parametrize("seed", range(3))
def test_store_stays_consistent_under_random_interleavings_with_interrupted_prunes(
    shared: SharedStore, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """Other nodes act between any two steps of a prune, and the prune can stop at any step."""
    rng = random.Random(seed)
    completed: list[Manifest] = []
    in_progress: list[Callable[[], Manifest]] = []

    def act() -> None:
        if (kind := rng.randrange(3)) == 0:
            in_progress.append(shared.begin(rng.sample(range(14), 5), rng.randrange(3)))
        elif kind == 1 and in_progress:
            completed.append(in_progress.pop(rng.randrange(len(in_progress)))())
        elif completed:
            shared.file(completed.pop(rng.randrange(len(completed)))).unlink()

    for _ in range(25):
        act()
        store = shared.open_store(9)

        def tick() -> None:
            if rng.random() < 0.04:
                act()
            if rng.random() < 0.01:
                raise InterruptedError

        store.directory.heartbeat = tick
        try:
            _try_prune(store)
        except InterruptedError:
            continue
        finally:
            store.close()
            assert not shared.problems()
    completed += [end() for end in in_progress]
    shared.prune()
    assert not shared.problems()
    shared.prune(*completed)
    assert not store_files(shared.path, "packs")


def flip(path: Path, at: int) -> None:
    data = bytearray(path.read_bytes())
    data[at] ^= 1
    path.write_bytes(data)


@pytest.mark.parametrize(
    "corrupt",
    [
        lambda pack: flip(pack, 100),
        lambda pack: flip(pack, -50),
        lambda pack: os.truncate(pack, 3000),
        lambda pack: pack.unlink(),
        lambda pack: (pack.unlink(), os.mkfifo(pack)),
    ],
    ids=["chunk", "table", "truncated", "missing", "pipe"],
)
def test_damage_is_found_and_the_next_backup_repairs_it(
    shared: SharedStore, corrupt: Callable[[Path], object]
) -> None:
    shared.begin(range(10))()
    corrupt(*store_files(shared.path, "packs"))
    assert shared.problems() == ["chunks of its root disk are missing or damaged"]
    shared.prune()
    shared.begin(range(10))()
    shared.prune()
    assert (shared.chunk_count(), shared.problems()) == (10, [])
    assert not list((shared.path / "work").iterdir())


def test_nothing_is_freed_while_a_manifest_cannot_be_read(shared: SharedStore) -> None:
    saved = shared.begin(range(10))()
    flip(shared.file(saved), -5)
    assert f"while backup {saved.backup.id} of web1 is unreadable" in shared.prune().blocker
    assert shared.chunk_count() == 10


def test_damaged_index_is_rebuilt(shared: SharedStore) -> None:
    shared.begin(range(10))()
    (shared.root / "0.db").write_bytes(seeded_bytes("no database"))
    shared.begin(range(10))()
    assert (shared.chunk_count(), shared.problems()) == (10, [])


def test_reader_follows_repacked_chunks(shared: SharedStore) -> None:
    old, kept = shared.begin(range(20))(), shared.begin([3])()
    reader = Verifier(shared.open_store(1).chunks, lambda read: None)
    shared.prune(old)
    assert reader.find_damage(kept.body) == ""


def test_any_change_to_a_manifest_is_detected(shared: SharedStore) -> None:
    saved = shared.begin([1])()
    store, path = shared.open_store().directory, shared.file(saved)
    label, encoded = manifest.label_of(saved.backup), path.read_bytes()
    assert store.read_manifest(label) == saved
    for at in range(0, len(encoded), 7):
        path.write_bytes(encoded[:at])
        with pytest.raises(CorruptDataError):
            store.read_head(label)
        path.write_bytes(encoded[:at] + bytes([encoded[at] ^ 1]) + encoded[at + 1 :])
        with pytest.raises(CorruptDataError):
            store.read_manifest(label)
    elsewhere = shared.root / "elsewhere"
    elsewhere.write_bytes(encoded)
    path.unlink()
    path.symlink_to(elsewhere)
    with pytest.raises(CorruptDataError, match="not a regular file"):
        store.read_head(label)


@pytest.mark.parametrize(
    ("backup_fields", "root"),
    [
        ({"tenant": "\x1b[2J"}, StoredContent()),
        ({"labels": {"a": "\n"}}, StoredContent()),
        ({"created_at_ms": 10**30}, StoredContent()),
        ({"size_bytes": -1}, StoredContent()),
        ({"volumes": ("data",)}, StoredContent()),
        ({}, StoredContent(1 << 20, {1: "ab" * 32})),
        ({}, StoredContent(1 << 20, {-1: "ab" * 32})),
        ({}, StoredContent(1 << 20, {0: "../../x"})),
        ({}, StoredContent(1 << 60)),
    ],
)
def test_manifest_with_invalid_values_is_refused(
    shared: SharedStore, backup_fields: dict[str, object], root: StoredContent
) -> None:
    saved = a_manifest(root)
    (shared.path / "backups").mkdir()
    shared.file(saved).write_bytes(
        manifest.encode_manifest(
            Manifest(replace(saved.backup, **backup_fields), saved.body), shared.cipher
        )
    )
    with pytest.raises(CorruptDataError):
        shared.open_store().directory.read_manifest(manifest.label_of(saved.backup))


def test_decompression_bomb_is_refused() -> None:
    large = bytes(1 << 20)
    stored = zstandard.compress(large)
    entry = packs.PackEntry(PLAIN.digest(large), 0, len(stored), compressed=True)
    assert packs.decode_chunks([entry], [stored], PLAIN) == [b""]
    with pytest.raises(CorruptDataError):
        packs.table_bytes(struct.pack("<I32s", 1 << 31, b""), 1 << 40, PLAIN)


def test_newer_format_is_refused_and_unchanged(shared: SharedStore) -> None:
    (shared.path / directory.MARKER).write_text('{"format": 3, "id": "0123456789ab", "new": 1}')
    with pytest.raises(BlixardError, match="has format 3, but this version supports only"):
        shared.prune()
    assert not directory.initialise(shared.open_store().path, shared.cipher)
    shutil.rmtree(shared.path)
    with pytest.raises(FileNotFoundError):
        directory.initialise(shared.open_store().path / "below" / "a mount", shared.cipher)


def test_only_a_valid_claim_of_the_same_cluster_counts(shared: SharedStore) -> None:
    files = shared.open_store().directory
    assert claim_store(files, Claim("a", 5)) == 0
    (shared.path / "incarnations" / f"a.9.{'0' * 32}").touch()
    claims = [Claim("a", 4), Claim("a", 5), Claim("b", 1), Claim("a", 6), Claim("a", 5)]
    assert [claim_store(files, claim) for claim in claims] == [5, 0, 0, 0, 6]


def test_claim_needs_a_cluster_and_write_access(shared: SharedStore) -> None:
    files = shared.open_store().directory
    assert claim_store(files, Claim("", 5)) == 0
    files.path.connection.is_read_only = True
    assert claim_store(files, Claim("a", 5)) == 0
    assert not (shared.path / "incarnations").exists()
