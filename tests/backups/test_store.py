"""A store itself: freeing room beside who writes, damage, and files that somebody else made."""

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

from blixard.backups import contents, directory, lease, manifest, packs
from blixard.backups.lease import LeasePurpose
from blixard.backups.manifest import Manifest, ManifestBody, StoredContent
from blixard.backups.packs import CorruptDataError
from blixard.backups.pruning import PruneResult
from blixard.backups.store_handle import OpenStore
from blixard.backups.store_io.path import Connection, StorePath
from blixard.backups.store_io.server import serve
from blixard.backups.stores import _try_prune
from blixard.backups.verifying import Verifier
from blixard.model.errors import BlixardError
from blixard.model.image import ImageFormat
from blixard.model.vm_backup import VmBackup, backup_id
from tests.support.vm.backups import seeded_bytes, store_files

PIECE = 2048
UUID = "0b5e7a52-1c6f-4d0e-9a3b-7f1d2c4e8a90"


class Shared:
    """A directory that several nodes work in, step by step."""

    def __init__(self, root: Path) -> None:
        self.root, self.path = root, root / "store"
        self.opened: list[OpenStore] = []
        self._held: dict[int, set[str]] = {}
        directory.initialise(self.visit().path)

    def visit(self, node: int = 0, *, indexed: bool = True) -> OpenStore:
        index = self.root / f"{node}.db" if indexed else None
        held = self._held.setdefault(node, set())
        ours, theirs = socket.socketpair()
        threading.Thread(target=serve, args=[theirs], daemon=True).start()
        root = StorePath(self.path, Connection(ours))
        self.opened.append(OpenStore("nas", root, index, f"{node:08x}", held))
        return self.opened[-1]

    def begin(self, seeds: range | list[int], node: int = 0) -> Callable[[], Manifest]:
        """A backup up to its last step, which is returned."""
        store = self.visit(node)
        held = store.take_lease(LeasePurpose.WRITE)
        root = contents.update_block_list(
            store.chunks, "", {n: seeded_bytes(s, PIECE) for n, s in enumerate(seeds)}
        )
        store.chunks.flush()
        made = a_manifest(StoredContent(1 << 20, {0: root}), held.token)

        def end() -> Manifest:
            path = store.directory.manifest_path(manifest.label_of(made.backup))
            held.publish(path, [manifest.encode_manifest(made)])
            store.close()
            return made

        return end

    def file(self, one: Manifest) -> Path:
        return self.path / "backups" / manifest.label_of(one.backup).file_name

    def prune(self, *gone: Manifest, node: int = 9) -> PruneResult:
        for one in gone:
            self.file(one).unlink()
        store = self.visit(node)
        freed = _try_prune(store)
        store.close()
        assert freed is not None
        return freed

    def problems(self) -> list[str]:
        store = self.visit(indexed=False)
        verifier = Verifier(store.chunks, lambda read: None)
        found = map(store.directory.read_manifest, store.directory.labels())
        problems = [verifier.find_damage(one.body) for one in found]
        store.close()
        return list(filter(None, problems))

    def pieces(self) -> int:
        """How many the packs hold, lists aside."""
        files = self.visit().directory
        return sum(
            not one.compressed for pack in files.packs() for one in files.read_pack_table(pack)
        )


def a_manifest(root: StoredContent, unique: str = "") -> Manifest:
    backup = VmBackup(
        backup_id(0, unique), name="web1", uuid=UUID, tenant="default", node="n1", image="tiny:1"
    )
    image = manifest.Image("tiny", "1", "ab" * 32, ImageFormat.RAW, 0, {}, StoredContent())
    return Manifest(
        backup, ManifestBody({}, None, {}, "", image, root, (), StoredContent(), StoredContent())
    )


@pytest.fixture
def shared(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shared]:
    monkeypatch.setattr(os, "fsync", lambda fd: None)  # nothing here cuts the power
    made = Shared(tmp_path)
    yield made
    for store in made.opened:
        store.close()


def test_what_nobody_needs_is_freed(shared: Shared) -> None:
    first, second = shared.begin(range(20))(), shared.begin(range(15, 25))()
    assert (shared.prune(), shared.pieces()) == (PruneResult(), 25)
    assert shared.prune(first).freed_bytes > 15 * PIECE
    assert (shared.pieces(), shared.problems()) == (10, [])
    shared.prune(second)
    assert [path.name for path in store_files(shared.path, "")] == [directory.MARKER]


def test_what_two_wrote_at_once_is_kept_once(shared: Shared) -> None:
    late = shared.visit(2)
    late.take_lease(LeasePurpose.WRITE)
    assert not late.chunks.pack_sizes
    shared.begin(range(10), 1)()
    contents.update_block_list(late.chunks, "", {n: seeded_bytes(n, PIECE) for n in range(10)})
    late.chunks.flush()
    late.close()
    assert shared.pieces() == 20
    shared.prune()
    assert (shared.pieces(), shared.problems()) == (10, [])


def test_who_counts_on_a_pack_keeps_it(shared: Shared) -> None:
    old = shared.begin(range(20))()
    end = shared.begin(range(5), 1)
    freed = shared.prune(old)
    assert (freed.freed_bytes, freed.waiting_bytes > 20 * PIECE) == (0, True)
    later = shared.begin(range(18, 20), 2)
    end()
    assert shared.prune().waiting_bytes == 0, "who came later holds nothing up"
    later()
    assert (shared.pieces(), shared.problems()) == (7, [])


def test_who_was_taken_for_dead_adds_nothing(shared: Shared) -> None:
    old = shared.begin(range(5))()
    end = shared.begin(range(5), 1)
    (alive,) = (shared.path / "work").glob("write-*/alive")
    os.utime(alive, (0, alive.stat().st_mtime - lease.EXPIRY_SECONDS - 1))
    shared.prune(old)
    with pytest.raises(BlixardError, match="lease expired"):
        end()
    assert not store_files(shared.path, "backups")


def test_one_prunes_at_a_time(shared: Shared) -> None:
    shared.visit(1).take_lease(LeasePurpose.PRUNE)
    assert _try_prune(shared.visit(2)) is None


@pytest.mark.parametrize("seed", range(3))
def test_any_order_with_prunings_that_break_off(
    shared: Shared, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """Others act between any two steps of a pruning, which may end there."""
    draw = random.Random(seed)
    whole: list[Manifest] = []
    under_way: list[Callable[[], Manifest]] = []

    def act() -> None:
        if (kind := draw.randrange(3)) == 0:
            under_way.append(shared.begin(draw.sample(range(14), 5), draw.randrange(3)))
        elif kind == 1 and under_way:
            whole.append(under_way.pop(draw.randrange(len(under_way)))())
        elif whole:
            shared.file(whole.pop(draw.randrange(len(whole)))).unlink()

    for _ in range(25):
        act()
        store = shared.visit(9)

        def tick() -> None:
            if draw.random() < 0.04:
                act()
            if draw.random() < 0.01:
                raise InterruptedError

        store.directory.heartbeat = tick
        try:
            _try_prune(store)
        except InterruptedError:
            continue
        finally:
            store.close()
            assert not shared.problems()
    whole += [end() for end in under_way]
    shared.prune()
    assert not shared.problems()
    shared.prune(*whole)
    assert not store_files(shared.path, "packs")


def flip(path: Path, at: int) -> None:
    data = bytearray(path.read_bytes())
    data[at] ^= 1
    path.write_bytes(data)


@pytest.mark.parametrize(
    "hurt",
    [
        lambda pack: flip(pack, 100),
        lambda pack: flip(pack, -50),
        lambda pack: os.truncate(pack, 3000),
        lambda pack: pack.unlink(),
        lambda pack: (pack.unlink(), os.mkfifo(pack)),
    ],
    ids=["piece", "table", "cut", "gone", "pipe"],
)
def test_damage_is_found_and_the_next_backup_mends_it(
    shared: Shared, hurt: Callable[[Path], object]
) -> None:
    shared.begin(range(10))()
    hurt(*store_files(shared.path, "packs"))
    assert shared.problems() == ["chunks of its root disk are missing or damaged"]
    shared.prune()
    shared.begin(range(10))()
    shared.prune()
    assert (shared.pieces(), shared.problems()) == (10, [])
    assert not list((shared.path / "work").iterdir())


def test_nothing_is_freed_while_a_manifest_cannot_be_read(shared: Shared) -> None:
    one = shared.begin(range(10))()
    flip(shared.file(one), -5)
    assert f"while backup {one.backup.id} of web1 is unreadable" in shared.prune().blocker
    assert shared.pieces() == 10


def test_a_damaged_index_is_made_anew(shared: Shared) -> None:
    shared.begin(range(10))()
    (shared.root / "0.db").write_bytes(seeded_bytes("no database"))
    shared.begin(range(10))()
    assert (shared.pieces(), shared.problems()) == (10, [])


def test_who_reads_follows_pieces_that_are_moved(shared: Shared) -> None:
    old, kept = shared.begin(range(20))(), shared.begin([3])()
    reader = Verifier(shared.visit(1).chunks, lambda read: None)
    shared.prune(old)
    assert reader.find_damage(kept.body) == ""


def test_no_change_to_a_manifest_goes_unseen(shared: Shared) -> None:
    one = shared.begin([1])()
    store, path = shared.visit().directory, shared.file(one)
    label, whole = manifest.label_of(one.backup), path.read_bytes()
    assert store.read_manifest(label) == one
    for at in range(0, len(whole), 7):
        path.write_bytes(whole[:at])
        with pytest.raises(CorruptDataError):
            store.read_head(label)
        path.write_bytes(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :])
        with pytest.raises(CorruptDataError):
            store.read_manifest(label)
    elsewhere = shared.root / "elsewhere"
    elsewhere.write_bytes(whole)
    path.unlink()
    path.symlink_to(elsewhere)
    with pytest.raises(CorruptDataError, match="not a regular file"):
        store.read_head(label)


@pytest.mark.parametrize(
    ("of_backup", "root"),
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
def test_what_no_daemon_writes_is_refused(
    shared: Shared, of_backup: dict[str, object], root: StoredContent
) -> None:
    one = a_manifest(root)
    (shared.path / "backups").mkdir()
    shared.file(one).write_bytes(
        manifest.encode_manifest(Manifest(replace(one.backup, **of_backup), one.body))
    )
    with pytest.raises(CorruptDataError):
        shared.visit().directory.read_manifest(manifest.label_of(one.backup))


def test_a_piece_that_would_swell_is_not_unpacked() -> None:
    large = bytes(1 << 20)
    frame = zstandard.compress(large)
    with pytest.raises(CorruptDataError):
        packs.decode_chunk(packs.PackEntry(packs.digest_of(large), 0, len(frame), True), frame)
    with pytest.raises(CorruptDataError):
        packs.table_bytes(struct.pack("<I32s", 1 << 31, b""), 1 << 40)


def test_a_newer_format_is_left_alone(shared: Shared) -> None:
    (shared.path / directory.MARKER).write_text('{"format": 2, "id": "0123456789ab", "new": 1}')
    with pytest.raises(BlixardError, match="has format 2, but this version supports only format 1"):
        shared.prune()
    assert not directory.initialise(shared.visit().path)
    shutil.rmtree(shared.path)
    with pytest.raises(FileNotFoundError):
        directory.initialise(shared.visit().path / "below" / "a mount")
