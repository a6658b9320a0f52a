"""The engine in a real process, traced by strace or killed at a random time."""

from __future__ import annotations

import random
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.consensus.raft.state_machines import Recorder
from tests.support.programs.strace import OPTIONS, require_strace
from tests.support.raft.log_replay import replay_log
from tests.support.storage.durability import check

ROOT = Path(__file__).parents[3]
MARKER = re.compile(r"mark-\d{6}\.")


def program(directory: Path, count: int, clients: int, *rest: str) -> list[str]:
    module = ["-m", "tests.consensus.raft.writer"]
    return [sys.executable, *module, str(directory), str(count), str(clients), *rest]


@pytest.fixture
def strace(tmp_path: Path) -> str:
    return require_strace(tmp_path)


def trace(strace: str, tmp_path: Path, clients: int, *rest: str) -> list[str]:
    """Trace one run of 200 proposals and return the lines."""
    output = tmp_path / "trace"
    command = [strace, *OPTIONS, "-o", str(output)]
    done = subprocess.run(
        [*command, *program(tmp_path / "data", 200, clients, *rest)],
        cwd=ROOT, capture_output=True, text=True, check=True,
    )  # fmt: skip
    assert len(MARKER.findall(done.stdout)) == 200
    return output.read_text(errors="replace").splitlines()


@pytest.mark.parametrize("clients", [1, 16])
@pytest.mark.slow
def test_no_acknowledgement_is_sent_before_its_sync(
    strace: str, tmp_path: Path, clients: int
) -> None:
    lines = trace(strace, tmp_path, clients)
    assert sum("/entries/" in line and "fdatasync(" in line for line in lines) >= 200 / clients
    assert check(lines, "/entries/", MARKER) == []


@pytest.mark.parametrize("clients", [1, 16])
@pytest.mark.slow
def test_missing_sync_is_detected(strace: str, tmp_path: Path, clients: int) -> None:
    violations = check(trace(strace, tmp_path, clients, "--no-sync"), "/entries/", MARKER)
    assert len(violations) >= 200


def recover(directory: Path) -> list[bytes]:
    return replay_log(directory, Recorder()).entries


def kill_after(directory: Path, seconds: float) -> list[str]:
    """SIGKILL a writer `seconds` after its first acknowledgement. Return the acknowledgements."""
    with subprocess.Popen(program(directory, 0, 4), cwd=ROOT, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        # Log lines share standard output. Only markers are acknowledgements.
        head = b""
        while not MARKER.search(head.decode()):
            head += process.stdout.readline()
        time.sleep(seconds)  # randomizes the time of the kill
        process.kill()
        rest = process.stdout.read()
    return MARKER.findall((head + rest).decode())


def kill_and_compare(directory: Path, rounds: int, seed: int) -> None:
    rng = random.Random(seed)
    acknowledged: set[bytes] = set()
    before: list[bytes] = []
    for _ in range(rounds):
        acks = kill_after(directory, rng.uniform(0, 0.12))
        acknowledged |= {ack.encode() for ack in acks}
        entries = recover(directory)
        assert acknowledged <= set(entries)
        assert entries[: len(before)] == before
        assert all(MARKER.fullmatch(entry.decode()) for entry in entries)
        before = entries


def test_acknowledged_entries_survive_sigkill(tmp_path: Path) -> None:
    kill_and_compare(tmp_path / "data", rounds=3, seed=1)


@pytest.mark.long
def test_acknowledged_entries_survive_50_kills(tmp_path: Path) -> None:
    kill_and_compare(tmp_path / "data", rounds=50, seed=2)


def test_a_failed_sync_ends_the_process_and_acknowledges_nothing_more(tmp_path: Path) -> None:
    done = subprocess.run(
        program(tmp_path / "data", 0, 1, "--sync-fails"),
        cwd=ROOT, check=False, capture_output=True, text=True, timeout=60,
    )  # fmt: skip
    assert done.returncode == 74
    assert "blixard: fatal: consensus: " in done.stderr
    assert "Input/output error" in done.stderr
    # The log shares standard output, and its traceback may quote a marker.
    acks = [line for line in done.stdout.splitlines() if MARKER.fullmatch(line)]
    assert 10 < len(acks) <= 20
    assert acks == [f"mark-{number:06d}." for number in range(len(acks))]
    found = [entry.decode() for entry in recover(tmp_path / "data")]
    assert found[: len(acks)] == acks
