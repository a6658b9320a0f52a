"""The file server of a backup store loses power after each step of a node's work.

Afterwards, everything that the node has acknowledged holds, and every listed backup is complete.
"""

from __future__ import annotations

import random
import shutil
import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from blixard.backups import marks, pins
from blixard.backups.claims import Claim, claim_store
from blixard.backups.directory import MARKER
from blixard.backups.findings import read_findings
from blixard.backups.keys import create_key
from blixard.backups.manifest import label_of
from blixard.backups.store_handle import OpenStore
from blixard.backups.store_io.path import Connection, StorePath
from blixard.backups.store_io.process import IoProcess
from blixard.backups.store_io.server import serve
from blixard.backups.stores import _try_prune
from blixard.backups.verifying import Verifier
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.fake import content
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.storage.power_loss import TreeDisk
from tests.support.vm import backups
from tests.support.vm.backups import BLOCK, seeded_bytes, store_files


def serve_in_thread(connection: socket.socket) -> None:
    threading.Thread(target=serve, args=[connection], daemon=True).start()


@pytest.fixture(params=["plain", "encrypted"])
def key(request: pytest.FixtureRequest, tmp_path: Path) -> Path | None:
    if request.param == "plain":
        return None
    create_key(tmp_path / "key")
    return tmp_path / "key"


@pytest.fixture(autouse=True)
def io_in_this_process(monkeypatch: pytest.MonkeyPatch) -> None:
    async def attach(process: IoProcess, connection: socket.socket) -> None:
        serve_in_thread(connection.dup())

    monkeypatch.setattr(IoProcess, "attach", attach)
    monkeypatch.setattr("os.fsync", lambda fd: None)  # Only the model needs the call.


class FileServer:
    """Records the writes to a store, and the facts about the store that hold at each time."""

    def __init__(self, path: Path, key: Path | None) -> None:
        self.path, self._key = path, key
        self._promises: list[dict[str, bool | None]] = [{}]
        self.disk = TreeDisk(path, lambda: len(self._promises) - 1)

    def promise(self, fact: str, holds: bool | None = True) -> None:
        """From now on, the fact is true, is false, or with None may be either."""
        self._promises.append(self._promises[-1] | {fact: holds})
        self.disk.crash_points.append(self.disk.final())

    @contextmanager
    def opened(self, path: Path) -> Iterator[OpenStore]:
        ours, theirs = socket.socketpair()
        serve_in_thread(theirs)
        root = StorePath(path, Connection(ours))
        with closing(OpenStore("nas", root, None, "0" * 8, set(), self._key)) as store:
            yield store

    def check_every_crash(self, scratch: Path) -> int:
        """Return the number of distinct stores that the crashes have left."""
        facts: dict[frozenset[tuple[str, bytes]], set[str]] = {}
        rng = random.Random(1)
        for point in self.disk.crash_points:
            for image in self.disk.images(point, rng):
                # The leases expire, and are then removed unread.
                files = frozenset(item for item in image.items() if not is_in_lease(item[0]))
                if files not in facts:
                    facts[files] = self._examine(scratch / str(len(facts)), dict(files))
                for fact, holds in self._promises[point.acknowledged].items():
                    assert holds in {None, fact in facts[files]}, f"{fact}, after {point.step}"
        return len(facts)

    def _examine(self, path: Path, files: dict[str, bytes]) -> set[str]:
        if MARKER not in files:
            return set()
        for name, data in files.items():
            (path / name).parent.mkdir(parents=True, exist_ok=True)
            (path / name).write_bytes(data)
        with self.opened(path) as store:
            facts = {"initialized", *recorded_facts(store)}
            _try_prune(store)  # continues an interrupted pruning
        with self.opened(path) as store:
            verifier = Verifier(store.chunks, lambda length: None)
            if not any(map(verifier.check, store.directory.labels())):
                facts.add("all backups are intact")
        shutil.rmtree(path)
        return facts


def is_in_lease(path: str) -> bool:
    return path.startswith("work/") and path.count("/") > 1


def recorded_facts(store: OpenStore) -> Iterator[str]:
    directory = store.directory
    yield from (f"{label.id} exists" for label in directory.labels())
    yield from (f"{label.id} is damaged" for label in marks.damaged_backups(directory))
    yield from (f"{pack} is damaged" for pack in marks.damaged_packs(directory))
    yield from (f"{backup} is pinned" for backup in pins.pinned_ids(directory))
    for label, findings in read_findings(directory).items():
        yield from (f"{label.id} is {finding.kind}" for finding in findings)
    yield f"claimed by {claim_store(directory, Claim('site', 1))}"


@pytest.fixture
def server(node: InProcessNode, key: Path | None) -> FileServer:
    """The server of the node's store, which is empty again."""
    path = backups.store_path(node)
    shutil.rmtree(path)
    path.mkdir()
    return FileServer(path, key)


async def test_backups_deletion_and_pruning(
    node: InProcessNode, server: FileServer, tmp_path: Path
) -> None:
    with server.disk.watch():
        await backups.init(node)
        server.promise("initialized")
        server.promise("all backups are intact")
        first = await backups.back_up(node)
        server.promise(f"{first.id} exists")
        content.write(backups.disk(node), BLOCK, seeded_bytes("later", 4 * BLOCK))
        second = await backups.back_up(node)
        server.promise(f"{second.id} exists")

        before = set(store_files(server.path, "packs"))
        server.promise(f"{first.id} exists", None)
        await backups.delete(node, first)
        server.promise(f"{first.id} exists", False)
        after = set(store_files(server.path, "packs"))
    assert before - after and after - before, "the pruning has not repacked any chunks"
    assert server.check_every_crash(tmp_path / "crashes") > 10


async def test_verdicts_pins_and_claims(
    node: InProcessNode, server: FileServer, tmp_path: Path
) -> None:
    with server.disk.watch():
        await backups.init(node)
        backup = await backups.back_up(node)
        assert await backups.verify_backups(node) == {backup.id: ""}
        server.promise(f"{backup.id} is verified")
        pack = max(store_files(server.path, "packs"), key=lambda path: path.stat().st_size)
        with server.opened(server.path) as store:
            claim_store(store.directory, Claim("site", 2))
            server.promise("claimed by 2")
            assert pins.pin(store.directory, label_of(backup), "copy")
            server.promise(f"{backup.id} is pinned")
            marks.mark_pack_damaged(store.directory, pack.name)
            server.promise(f"{pack.name} is damaged")

        pack.unlink()
        sync_directory(pack.parent)
        assert (await backups.verify_backups(node))[backup.id]
        server.promise(f"{backup.id} is damaged")
    assert server.check_every_crash(tmp_path / "crashes") > 5
