"""Power lost at every step of a history: what must be found afterwards."""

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
def quick_directory() -> Iterator[Path]:
    """A scratch directory in memory where there is one: thousands of images are looked at."""
    memory = Path("/dev/shm")
    with tempfile.TemporaryDirectory(dir=memory if memory.is_dir() else None) as directory:
        yield Path(directory)


def lay_out(image: dict[str, bytes], root: Path) -> None:
    """Make ``root`` hold what a disk held."""
    shutil.rmtree(root, ignore_errors=True)
    for path, content in image.items():
        target = root / path
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(content)
    root.mkdir(exist_ok=True)


@dataclass
class Watched:
    """A history that was performed under a watched disk, and what was legal at each moment."""

    disk: Disk
    legal: list[tuple[Model, ...]]

    @classmethod
    def perform(
        cls, root: Path, history: Sequence[Step], lies: frozenset[str] = frozenset()
    ) -> Watched:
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
        """Contents of the disk: of each moment every one up to ``every``, and ``drawn`` with
        garbage in them."""
        for moment in self.disk.crash_points:
            for image in moment.every_image(every, rng):
                yield moment, image
            for _ in range(drawn):
                yield moment, moment.image(rng)

    def violations(self, *, seed: int, drawn: int = 2, every: int = 40) -> Iterator[str]:
        """Every way in which an image breaks the promise."""
        with quick_directory() as directory:
            root = directory / "raft"
            for moment, image in self.images(random.Random(seed), drawn=drawn, every=every):
                lay_out(image, root)
                if wrong := _judge(root, self.legal[moment.acknowledged]):
                    yield f"{moment.step}: {wrong}"


def _judge(root: Path, legal: Sequence[Model]) -> str:
    """What is wrong with a directory that should be one of the models, or nothing."""
    try:
        store = RaftStore.open(root, options=OPTIONS)
    except BlixardError as error:
        return f"does not open: {error}"
    try:
        differences = [difference(store, model.at_open()) for model in legal]
        if all(differences):
            return f"is none of {len(legal)}: {differences}"
        # It must also be a directory that can be gone on with.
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
            return "what was saved after the recovery is not there"
    finally:
        store.close()
    return ""
