"""After a power loss at any system call, acknowledged writes remain and no vote is cast twice."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from blixard.consensus.storage import log, record
from blixard.consensus.storage.raft import view
from tests.consensus.storage.raft.model import (
    Append,
    Commit,
    Install,
    Reopen,
    Save,
    Step,
    Vote,
    steps,
)
from tests.consensus.storage.raft.power_loss import RecordedHistory, memory_directory


def append(
    count: int, *, back: int = 0, size: int = 90, new_term: bool = False, commit: int = 0
) -> Append:
    return Append(back=back, count=count, size=size, new_term=new_term, commit=commit)


# Covers each relevant pair of steps: conflicting suffixes within and across segments, hard states
# with and without a sync, rotation, compaction and snapshot installation.
HISTORY: tuple[Step, ...] = (
    Vote(1, 1), append(3), Commit(1), append(2, back=2, new_term=True), Vote(0, 2),
    append(4, size=600, commit=2), append(2, back=4, new_term=True), Commit(2), Vote(1, 3),
    append(5, size=300, commit=3), Save(compact=True), append(5, size=300, commit=5), Reopen(),
    Save(compact=True), append(1, back=3, new_term=True, commit=1), Commit(1), Vote(2, 2),
    Install(ahead=7, count=2), append(3, back=2, new_term=True, commit=2), Reopen(), Vote(1, 1),
    append(2, size=600, commit=2), Save(compact=True), Install(ahead=1, count=0),
)  # fmt: skip


@pytest.fixture(scope="module")
def watched(tmp_path_factory: pytest.TempPathFactory) -> RecordedHistory:
    return RecordedHistory.perform(tmp_path_factory.mktemp("raft") / "data", HISTORY)


def test_history_covers_every_kind_of_file_operation(watched: RecordedHistory) -> None:
    taken = " ".join(crash_point.step for crash_point in watched.disk.crash_points)
    for step in (
        "write entries/", "fdatasync entries/", "unlink entries/", "rename entries/",
        "rename states/", "unlink states/", "write incoming/", "unlink incoming/",
        "rename incoming/incoming.part incoming/",
    ):  # fmt: skip
        assert step in taken
    assert re.search(r"rename incoming/\d+-[0-9a-f]+\.whole states/", taken)


@pytest.mark.parametrize("every", [16, pytest.param(250, marks=pytest.mark.long)])
@pytest.mark.slow
def test_store_recovers_at_every_crash_point_of_the_fixed_history(
    watched: RecordedHistory, every: int
) -> None:
    assert list(watched.violations(seed=1, every=every)) == []


@pytest.mark.slow
@settings(max_examples=12, suppress_health_check=list(HealthCheck))
@given(st.lists(steps, min_size=3, max_size=15), st.integers(0, 2**32))
def test_store_recovers_at_every_crash_point_of_any_history(
    history: Sequence[Step], seed: int
) -> None:
    with memory_directory() as directory:
        done = RecordedHistory.perform(directory / "data", history)
        assert list(done.violations(seed=seed, drawn=1, every=6)) == []


# The check itself must detect a disk that ignores syncs, and stores with planted bugs.


@pytest.mark.parametrize("lie", ["fdatasync", "fsync"])
def test_a_disk_that_does_not_sync_is_found(tmp_path: Path, lie: str) -> None:
    done = RecordedHistory.perform(tmp_path / "data", HISTORY, lies=frozenset({lie}))
    assert any(done.violations(seed=3, every=10))


def test_a_vote_that_is_not_synced_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = log.Log.write

    def only_entries(
        self: log.Log, payloads: Sequence[bytes], *, sync: bool = True
    ) -> log.WriteLocation:
        return write(self, payloads, sync=sync and len(payloads) > 1)

    monkeypatch.setattr(log.Log, "write", only_entries)
    done = RecordedHistory.perform(tmp_path / "data", HISTORY)
    assert any("term and vote" in line for line in done.violations(seed=4))


def test_a_hard_state_before_its_entries_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the hard state is written first, a torn batch can have a commit index past its end."""
    encode = view.encode_batch

    def state_first(*batch: object) -> list[bytes]:
        payloads = encode(*batch)  # type: ignore[arg-type]
        return [*payloads[-1:], *payloads[:-1]]

    monkeypatch.setattr("blixard.consensus.storage.raft.log.encode_batch", state_first)
    history = (append(2, commit=2), append(2, commit=2))
    done = RecordedHistory.perform(tmp_path / "data", history)
    found = done.violations(seed=5, drawn=60)
    assert any("are committed, but the log ends at" in line for line in found)


def test_reader_that_assumes_ordered_writes_is_found(
    watched: RecordedHistory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A reader that treats any intact record after a broken record as corruption rejects
    directories that a power loss can produce.
    """
    witness = record._find_witness
    monkeypatch.setattr(
        record, "_find_witness", lambda data, start, salt, index: witness(data, start, salt, 0)
    )
    assert any("does not open" in line for line in watched.violations(seed=6))
