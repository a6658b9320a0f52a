"""Power lost at any system call: what was acknowledged is there, and no vote is cast twice."""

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
from tests.consensus.storage.raft.power_loss import Watched, quick_directory


def append(
    count: int, *, back: int = 0, size: int = 90, new_term: bool = False, commit: int = 0
) -> Append:
    return Append(back=back, count=count, size=size, new_term=new_term, commit=commit)


# Every kind of step, each after every other that matters: conflicting suffixes within a segment
# and across several, hard states with and without a sync, rotation, compaction, installation.
HISTORY: tuple[Step, ...] = (
    Vote(1, 1), append(3), Commit(1), append(2, back=2, new_term=True), Vote(0, 2),
    append(4, size=600, commit=2), append(2, back=4, new_term=True), Commit(2), Vote(1, 3),
    append(5, size=300, commit=3), Save(compact=True), append(5, size=300, commit=5), Reopen(),
    Save(compact=True), append(1, back=3, new_term=True, commit=1), Commit(1), Vote(2, 2),
    Install(ahead=7, count=2), append(3, back=2, new_term=True, commit=2), Reopen(), Vote(1, 1),
    append(2, size=600, commit=2), Save(compact=True), Install(ahead=1, count=0),
)  # fmt: skip


@pytest.fixture(scope="module")
def watched(tmp_path_factory: pytest.TempPathFactory) -> Watched:
    return Watched.perform(tmp_path_factory.mktemp("raft") / "data", HISTORY)


def test_the_history_passes_through_everything(watched: Watched) -> None:
    taken = " ".join(moment.step for moment in watched.disk.crash_points)
    for step in (
        "write entries/", "fdatasync entries/", "unlink entries/", "rename entries/",
        "rename states/", "unlink states/", "write incoming/", "unlink incoming/",
        "rename incoming/incoming.part incoming/",
    ):  # fmt: skip
        assert step in taken
    assert re.search(r"rename incoming/\d+-[0-9a-f]+\.whole states/", taken)


@pytest.mark.parametrize("every", [16, pytest.param(250, marks=pytest.mark.long)])
@pytest.mark.slow
def test_every_moment_of_a_history_recovers(watched: Watched, every: int) -> None:
    assert list(watched.violations(seed=1, every=every)) == []


@pytest.mark.slow
@settings(max_examples=12, suppress_health_check=list(HealthCheck))
@given(st.lists(steps, min_size=3, max_size=15), st.integers(0, 2**32))
def test_every_moment_of_any_history_recovers(history: Sequence[Step], seed: int) -> None:
    with quick_directory() as directory:
        done = Watched.perform(directory / "data", history)
        assert list(done.violations(seed=seed, drawn=1, every=6)) == []


# Does the check see what it should? A disk that lies, and stores with a mistake.


@pytest.mark.parametrize("lie", ["fdatasync", "fsync"])
def test_a_disk_that_does_not_sync_is_found(tmp_path: Path, lie: str) -> None:
    done = Watched.perform(tmp_path / "data", HISTORY, lies=frozenset({lie}))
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
    done = Watched.perform(tmp_path / "data", HISTORY)
    assert any("term and vote" in line for line in done.violations(seed=4))


def test_a_hard_state_before_its_entries_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A batch in another order: what survives of it may have a commit index past its end."""
    encode = view.encode_batch

    def state_first(*batch: object) -> list[bytes]:
        payloads = encode(*batch)  # type: ignore[arg-type]
        return [*payloads[-1:], *payloads[:-1]]

    monkeypatch.setattr("blixard.consensus.storage.raft.log.encode_batch", state_first)
    history = (append(2, commit=2), append(2, commit=2))
    done = Watched.perform(tmp_path / "data", history)
    found = done.violations(seed=5, drawn=60)
    assert any("are committed, but it ends with" in line for line in found)


def test_a_witness_that_trusts_order_is_found(
    watched: Watched, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A reader that takes any whole record behind a broken one for a sign of decay refuses
    directories that a power loss may leave."""
    witness = record._find_witness
    monkeypatch.setattr(
        record, "_find_witness", lambda data, start, salt, index: witness(data, start, salt, 0)
    )
    assert any("does not open" in line for line in watched.violations(seed=6))
