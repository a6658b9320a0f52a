"""The store in a real process, traced by strace or killed at a random time."""

from __future__ import annotations

import random
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.storage.raft.store import RaftStore
from tests.consensus.storage.raft.writer import ENTRIES
from tests.support.programs.strace import OPTIONS, require_strace
from tests.support.storage.durability import Call, check, parse

ROOT = Path(__file__).parents[4]
MARKER = re.compile(r"mark-\d{6}-\d\.")
SAVED = re.compile(r"^saved (\d+) (\d+) ")
SAVES = 60


def program(directory: Path, count: int, *rest: str) -> list[str]:
    module = ["-m", "tests.consensus.storage.raft.writer"]
    return [sys.executable, *module, str(directory), str(count), *rest]


@pytest.fixture
def strace(tmp_path: Path) -> str:
    return require_strace(tmp_path)


def trace(strace: str, tmp_path: Path, *rest: str) -> list[str]:
    """Trace one run of `SAVES` saves and return the lines."""
    output = tmp_path / "trace"
    command = [strace, *OPTIONS, "-o", str(output)]
    done = subprocess.run(
        [*command, *program(tmp_path / "raft", SAVES, *rest)],
        cwd=ROOT, capture_output=True, text=True, check=True,
    )  # fmt: skip
    assert len(done.stdout.splitlines()) == SAVES
    return output.read_text(errors="replace").splitlines()


def log_calls(calls: list[Call]) -> list[str]:
    """Return the names of the system calls on the log, and ``answer`` for each acknowledgement."""
    return [
        "answer" if MARKER.search(call.arguments) and "/entries/" not in call.file else call.name
        for call in calls
        if "/entries/" in call.file or (call.name == "write" and "saved " in call.arguments)
    ]


def test_a_save_is_one_write_and_one_sync_before_it_returns(strace: str, tmp_path: Path) -> None:
    """Entries, vote and commit index share the write, even when a suffix is truncated."""
    lines = trace(strace, tmp_path)
    assert check(lines, "/entries/", MARKER) == []
    steps = log_calls(parse(lines))
    begun = len(steps) - 3 * SAVES
    assert steps[begun:] == ["write", "fdatasync", "answer"] * SAVES


def test_no_acknowledgement_precedes_its_sync_across_segments(strace: str, tmp_path: Path) -> None:
    lines = trace(strace, tmp_path, "--small-segments")
    assert check(lines, "/entries/", MARKER) == []
    segments = len(list((tmp_path / "raft" / "entries").glob("*.log")))
    assert segments > 3
    # One sync per save, and one for each full segment when its preallocated zeros are truncated.
    assert log_calls(parse(lines)).count("fdatasync") == SAVES + segments - 1


def test_missing_sync_is_detected(strace: str, tmp_path: Path) -> None:
    violations = check(trace(strace, tmp_path, "--no-sync"), "/entries/", MARKER)
    assert len(violations) >= SAVES * ENTRIES


def kill_after(directory: Path, seconds: float) -> list[tuple[int, int]]:
    """SIGKILL a writer `seconds` after its first acknowledgement.

    Returns the term and first index of each acknowledged save.
    """
    with subprocess.Popen(
        program(directory, 0, "--small-segments"), cwd=ROOT, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        head = b""
        while not SAVED.search(head.decode()):
            head = process.stdout.readline()
        time.sleep(seconds)  # randomizes the time of the kill
        process.kill()
        rest = process.stdout.read()
    lines = (head + rest).decode().splitlines(keepends=True)
    found = [SAVED.search(line) for line in lines if line.endswith("\n")]
    return [(int(match[1]), int(match[2])) for match in found if match]


def kill_and_compare(directory: Path, rounds: int, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(rounds):
        term, first = kill_after(directory, rng.uniform(0, 0.12))[-1]
        store = RaftStore.open(directory)
        state, _ = store.initial_state()
        # The store holds the last acknowledged save, or the save that was in progress.
        assert term <= state.term <= term + 1
        assert state.vote in (1 + state.term % 3, 0)
        assert state.vote or state.term == term + 1
        assert state.commit >= first - 2
        log = store.entries(store.first_index(), store.last_index() + 1, NO_LIMIT)
        terms = {entry.index: entry.term for entry in log}
        assert terms[first] in (term, term + 1)
        assert all(terms[first + part] >= term for part in range(ENTRIES) if first + part in terms)
        assert store.last_index() >= first + ENTRIES - 1 or terms[store.last_index()] == term + 1
        for entry in log:
            assert re.fullmatch(rf"mark-{entry.term:06d}-\d\.", entry.data.decode())
        store.close()


def test_saved_entries_survive_sigkill(tmp_path: Path) -> None:
    kill_and_compare(tmp_path / "raft", rounds=3, seed=1)


@pytest.mark.long
def test_saved_entries_survive_20_kills(tmp_path: Path) -> None:
    kill_and_compare(tmp_path / "raft", rounds=20, seed=2)


def test_failed_sync_ends_the_process_without_further_acknowledgements(tmp_path: Path) -> None:
    done = subprocess.run(
        program(tmp_path / "raft", 0, "--sync-fails"),
        cwd=ROOT, check=False, capture_output=True, text=True, timeout=120,
    )  # fmt: skip
    assert done.returncode == 74
    assert "Input/output error" in done.stderr
    assert len(done.stdout.splitlines()) == 20
    store = RaftStore.open(tmp_path / "raft")
    assert store.initial_state()[0].term >= 20
    store.close()
