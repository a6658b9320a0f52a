"""Raft log storage: Blixard's append-only file, compared with SQLite with synchronous=FULL.

Both durably write a batch of 300 B entries together with a hard state whose commit index has grown.

- Blixard: `RaftStore.save`, which also maintains the index and the tail that the core reads.
- SQLite: Python's sqlite3 with a WAL journal. Each batch is one transaction into a table keyed by
  index, plus one row of hard state.

The two alternate within each round, a few batches at a time and in the same directory, so that
other disk activity affects both. A round is long enough to include periodic work: SQLite
checkpoints its journal every 1,000 pages, and Blixard preallocates with zeros. Figures are medians
over the rounds, and a ratio is the median of the per-round ratios.
"""

from __future__ import annotations

import sqlite3
import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from bench.report import CannotMeasure, Progress, Report
from blixard.consensus.core.messages import ConfState, Entry, EntryKind, HardState
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.errors import BlixardError

DATA = bytes(range(256)) + bytes(44)
TURNS = 8
BATCHES_PER_TURN = {1: 50, 64: 20, 512: 4}
"""For each batch size, the number of batches that a side writes per turn."""


class BlixardLog:
    """Saves batches to a `RaftStore`."""

    def __init__(self, root: Path) -> None:
        directory = root / "raft"
        identity = Identity(cluster_id="bench", node_id=1, incarnation=1)
        create_for_bootstrap(directory, identity, ConfState(voters=(1,)), ())
        self._store = RaftStore.open(directory)

    def save(self, count: int) -> None:
        """Durably append ``count`` entries, and mark the earlier entries as committed."""
        last = self._store.last_index()
        entries = [
            Entry(1, index, EntryKind.NORMAL, DATA) for index in range(last + 1, last + count + 1)
        ]
        self._store.save(HardState(1, 1, last), entries, must_sync=True)

    def close(self) -> None:
        self._store.close()


class SqliteLog:
    """Saves batches to SQLite tables."""

    def __init__(self, root: Path) -> None:
        self._last = 0
        self._connection = sqlite3.connect(root / "log.db", isolation_level=None)
        for statement in (
            "pragma journal_mode = wal",
            "pragma synchronous = full",
            "create table entry (position integer primary key, term integer, kind integer, "
            "data blob)",
            "create table hard_state (id integer primary key, term integer, vote integer, "
            "committed integer)",
            "insert into hard_state values (1, 1, 1, 0)",
        ):
            self._connection.execute(statement)

    def save(self, count: int) -> None:
        """See `BlixardLog.save`."""
        last = self._last
        rows = [(index, 1, 0, DATA) for index in range(last + 1, last + count + 1)]
        self._connection.execute("begin")
        self._connection.executemany("insert into entry values (?, ?, ?, ?)", rows)
        self._connection.execute("update hard_state set committed = ? where id = 1", (last,))
        self._connection.execute("commit")
        self._last += count

    def close(self) -> None:
        self._connection.close()


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds = 5 if quick else 21
    try:
        with tempfile.TemporaryDirectory(prefix="bench-", dir="/var/tmp") as directory:
            raft_store, sqlite = BlixardLog(Path(directory)), SqliteLog(Path(directory))
            try:
                figures = {
                    batch: _compare(raft_store.save, sqlite.save, batch, rounds, progress)
                    for batch in BATCHES_PER_TURN
                }
            finally:
                raft_store.close()
                sqlite.close()
    except (OSError, sqlite3.Error, BlixardError) as error:
        raise CannotMeasure(f"the logs cannot be written below /var/tmp: {error}") from error
    return Report(
        name="raft_log",
        runs=rounds,
        versions={"sqlite": sqlite3.sqlite_version},
        results={
            "data_bytes": len(DATA),
            **{
                f"batch_{batch}_{side}_{what}": value
                for batch, sides in figures.items()
                for side, kinds in sides.items()
                for what, value in kinds.items()
            },
        },
    )


class Cost(NamedTuple):
    """One side's cost per record in one round."""

    seconds: float
    cpu_seconds: float


def _compare(
    save_blixard: Callable[[int], None],
    save_sqlite: Callable[[int], None],
    batch: int,
    rounds: int,
    progress: Progress,
) -> dict[str, dict[str, float]]:
    """Return the records per second and CPU time of both sides, measured in turn."""
    sides = {"file": save_blixard, "sqlite": save_sqlite}
    spent: dict[str, list[Cost]] = {side: [] for side in sides}
    for number in range(rounds + 1):
        turns: dict[str, list[Cost]] = {side: [] for side in sides}
        for _ in range(TURNS):
            for side, save in sides.items():
                turns[side].append(_time_batches(save, batch))
        if number:  # the first round warms up
            for side, costs in turns.items():
                spent[side].append(
                    Cost(*(sum(column) / TURNS for column in zip(*costs, strict=True)))
                )
    ratios = [b.seconds / a.seconds for a, b in zip(spent["file"], spent["sqlite"], strict=True)]
    figures = {
        side: {
            "records_per_second": 1 / statistics.median(cost.seconds for cost in costs),
            "cpu_microseconds_per_record": statistics.median(cost.cpu_seconds for cost in costs)
            * 1e6,
        }
        for side, costs in spent.items()
    }
    figures["file"]["ratio"] = statistics.median(ratios)
    summary = ", ".join(
        f"{side} {kinds['records_per_second']:.0f}" for side, kinds in figures.items()
    )
    progress(f"batches of {batch}: records/s: {summary}; ratio {figures['file']['ratio']:.2f}")
    return figures


def _time_batches(save: Callable[[int], None], batch: int) -> Cost:
    records = BATCHES_PER_TURN[batch] * batch
    begun, begun_cpu = time.perf_counter(), time.process_time()
    for _ in range(BATCHES_PER_TURN[batch]):
        save(batch)
    seconds, cpu_seconds = time.perf_counter() - begun, time.process_time() - begun_cpu
    return Cost(seconds / records, cpu_seconds / records)
