"""Tests python -m bench --all, with a small program in place of the benchmarks."""

from __future__ import annotations

import signal
import sys
from pathlib import Path

import pytest

from bench import __main__ as command
from bench import full_run

PROGRAM = """
import json, os, signal, sys
name = sys.argv[1]
print(name, file=open("started", "a"), flush=True)
if name == "first" and os.path.exists("broken"):
    sys.exit("cannot measure: there is no etcd")
if name == "second" and os.path.exists("interrupt"):
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    print(" " * 2**20, flush=True)  # returns only when the parent is reading
    os.kill(os.getppid(), signal.SIGUSR1)
    os.close(1)  # Python runs the parent's signal handler only after the read has returned
    signal.sigwait([signal.SIGTERM])
    sys.exit("cleaned up")
target = {"what": "ratio", "value": 2, "op": "<=", "target": 1, "holds": name == "first"}
print(json.dumps({"targets": [target]}))
"""


@pytest.fixture(autouse=True)
def two_benchmarks(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(command, "BENCHMARKS", {"first": "", "second": ""})
    monkeypatch.setattr(full_run, "COMMAND", (sys.executable, "-c", PROGRAM))


def test_second_run_repeats_only_the_failed_benchmark(capsys: pytest.CaptureFixture[str]) -> None:
    Path("broken").touch()
    assert command.main(["--all", "reports"]) == 1
    assert "FAILED, see reports/first.log" in capsys.readouterr().out
    assert "no etcd" in Path("reports/first.log").read_text()
    Path("broken").unlink()
    assert command.main(["--all", "reports"]) == 0
    assert Path("started").read_text().split() == ["first", "second", "first"]
    assert capsys.readouterr().out.splitlines() == [
        "first           1 of 1 targets hold",
        "second          0 of 1 targets hold",
        "  missed: ratio: 2 <= 1",
    ]


def test_quick_reports_do_not_count_for_a_full_run() -> None:
    assert command.main(["--all", "reports", "--quick"]) == 0
    assert command.main(["--all", "reports"]) == 0
    assert Path("started").read_text().split() == ["first", "second"] * 2


def test_interrupt_waits_for_the_cleanup_and_keeps_the_finished_reports() -> None:
    Path("interrupt").touch()
    previous = signal.signal(signal.SIGUSR1, signal.default_int_handler)  # SIGINT may be ignored
    try:
        assert command.main(["--all", "reports"]) == 130
    finally:
        signal.signal(signal.SIGUSR1, previous)
    assert Path("reports/second.log").read_text() == "cleaned up\n"
    assert [path.name for path in Path("reports").glob("*.json")] == ["first.json"]
