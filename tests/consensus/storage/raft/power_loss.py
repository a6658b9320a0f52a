"""Checks what a store recovers after a power loss at every step of a history."""

from __future__ import annotations

import random
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from blixard.consensus.core.messages import Entry, HardState
from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.errors import BlixardError
from tests.consensus.storage.raft.model import OPTIONS, Model, Pair, Step, difference
from tests.support.storage.power_loss import CrashPoint, Disk


@contextmanager
def memory_directory() -> Iterator[Path]:
    """Yield a scratch directory, in memory if possible, because thousands of images are checked."""
    memory = Path("/dev/shm")
    with tempfile.TemporaryDirectory(dir=memory if memory.is_dir() else None) as directory:
        yield Path(directory)


def write_disk_image(image: dict[str, bytes], root: Path) -> None:
    """Replace the contents of ``root`` with a disk image."""
    shutil.rmtree(root, ignore_errors=True)
    for path, content in image.items():
        target = root / path
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(content)
    root.mkdir(exist_ok=True)


@dataclass
class RecordedHistory:
    """A history that ran on a recorded disk, and the legal models at each crash point."""

    disk: Disk
    legal: list[tuple[Model, ...]]

    @classmethod
    def perform(
        cls, root: Path, history: Sequence[Step], lies: frozenset[str] = frozenset()
    ) -> RecordedHistory:
        legal: list[tuple[Model, ...]] = []
        pair: Pair | None = None

        def note() -> int:
            legal.append(pair.legal() if pair else ())
            return len(legal) - 1

        disk = Disk(root, note, lies)
        with disk.watch():
            pair = Pair(root)
            made = len(disk.crash_points)
            for step in history:
                pair.perform(step)
            pair.store.close()
            end = disk.final()
        disk.crash_points = [*disk.crash_points[made:], end]
        return cls(disk, legal)

    def images(
        self, rng: random.Random, *, drawn: int, every: int
    ) -> Iterator[tuple[CrashPoint, dict[str, bytes]]]:
        """Yield disk images for each crash point: up to ``every`` enumerated images, and ``drawn``
        random images that contain garbage.
        """
        for crash_point in self.disk.crash_points:
            for image in crash_point.every_image(every, rng):
                yield crash_point, image
            for _ in range(drawn):
                yield crash_point, crash_point.image(rng)

    def violations(self, *, seed: int, drawn: int = 2, every: int = 40) -> Iterator[str]:
        """Yield the durability violations of all images."""
        with memory_directory() as directory:
            root = directory / "raft"
            for crash_point, image in self.images(random.Random(seed), drawn=drawn, every=every):
                write_disk_image(image, root)
                if violation := _check_directory(root, self.legal[crash_point.acknowledged]):
                    yield f"{crash_point.step}: {violation}"


def _check_directory(root: Path, legal: Sequence[Model]) -> str:
    """Describe why a directory matches none of the legal models. Return '' if it matches."""
    try:
        store = RaftStore.open(root, options=OPTIONS)
    except BlixardError as error:
        return f"does not open: {error}"
    try:
        differences = [difference(store, model.at_open()) for model in legal]
        if all(differences):
            return f"matches none of {len(legal)} models: {differences}"
        # The recovered store must also accept new writes.
        state, _ = store.initial_state()
        state = HardState(state.term + 1, 2, state.commit)
        entry = Entry(state.term, store.last_index() + 1)
        store.save(state, [entry], must_sync=True)
        expected = [*store.entries(store.first_index(), entry.index + 1, NO_LIMIT)]
    finally:
        store.close()
    store = RaftStore.open(root, options=OPTIONS)
    try:
        again = [*store.entries(store.first_index(), store.last_index() + 1, NO_LIMIT)]
        if store.initial_state()[0] != state or again[-len(expected) :] != expected:
            return "the write after the recovery is missing"
    finally:
        store.close()
    return ""
