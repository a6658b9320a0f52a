"""Tests the output and the exit codes of python -m bench."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from math import isfinite
from types import SimpleNamespace
from typing import Any

import pytest

from bench import __main__ as command
from bench.report import CannotMeasure, Progress, Report, Target
from tests.support.programs.daemon import ROOT


def measured(*, quick: bool, progress: Progress) -> Report:
    progress("measuring")
    missed = Target(what="seconds", value=2.0, op="<=", target=1.0)
    return Report(
        name="daemon", runs=1 if quick else 9, results={"seconds": 2.0}, targets=(missed,)
    )


def impossible(*, quick: bool, progress: Progress) -> Report:
    raise CannotMeasure("there is no qemu-img: install qemu-utils")


@pytest.fixture
def planted(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    module = SimpleNamespace(run=measured)
    monkeypatch.setattr(command, "load", lambda name: module)
    return module


def test_json_is_the_last_line_and_a_missed_target_is_no_failure(
    planted: SimpleNamespace, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command.main(["daemon", "--quick", "--json"]) == 0
    out, err = capsys.readouterr()
    report = json.loads(out.splitlines()[-1])
    assert (report["name"], report["runs"], report["targets"][0]["holds"]) == ("daemon", 1, False)
    assert err == "measuring\n"


def test_default_output_is_readable_text(
    planted: SimpleNamespace, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command.main(["daemon"]) == 0
    out = capsys.readouterr().out
    assert out.startswith("daemon, 9 runs\n")
    assert "seconds: 2 <= 1 DOES NOT HOLD" in out


def test_a_benchmark_that_cannot_run_reports_the_reason(
    planted: SimpleNamespace, capsys: pytest.CaptureFixture[str]
) -> None:
    planted.run = impossible
    assert command.main(["daemon", "--json"]) == 1
    out, err = capsys.readouterr()
    assert (out, err) == ("", "cannot measure: there is no qemu-img: install qemu-utils\n")


@pytest.mark.parametrize("arguments", [[], ["no-such-benchmark"], ["api", "--all", "reports"]])
def test_invalid_arguments_are_rejected(arguments: list[str]) -> None:
    with pytest.raises(SystemExit) as end:
        command.main(arguments)
    assert end.value.code == 2


@pytest.mark.parametrize(
    ("cases", "remedy"), [(("cold", "warm"), "choose from cold, warm"), ((), "omit --case")]
)
def test_an_unknown_case_is_rejected_with_a_remedy(
    planted: SimpleNamespace,
    capsys: pytest.CaptureFixture[str],
    cases: tuple[str, ...],
    remedy: str,
) -> None:
    planted.CASES = cases
    with pytest.raises(SystemExit):
        command.main(["daemon", "--case", "hot"])
    assert f"daemon has no case hot: {remedy}\n" in capsys.readouterr().err


def run(*arguments: str) -> str:
    """Run the command in a subprocess, and return its standard output."""
    done = subprocess.run(
        [sys.executable, "-m", "bench", *arguments],
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.slow
def test_every_benchmark_is_listed_with_a_description() -> None:
    lines = run("--list").splitlines()
    assert [line.split()[0] for line in lines] == list(command.BENCHMARKS)
    assert all(len(line.split()) > 3 for line in lines)


# The other benchmarks take many minutes in total, so they run only with --benchmarks.
IN_EVERY_RUN = {"raft_log"}
# These help to locate a slowdown, and have no targets.
DIAGNOSTIC = {"api", "quic_bulk", "raft_log"}
# These run only once: they measure bytes, which hardly vary, or they take minutes.
ONCE = {
    "bulk_jobs",
    "live_restore",
    "ansible_200",
    "delta",
    "failover",
    "fanout",
    "memory",
    "regions",
    "site",
    "start",
    "stress",
    "ui",
}
WITH_ETCD = [pytest.mark.skipif(shutil.which("etcdctl") is None, reason="etcd is not installed")]
NEEDS = {
    "ansible_200": [pytest.mark.libvirt],
    "delta": [
        pytest.mark.skipif(shutil.which(program) is None, reason=f"{program} is not installed")
        for program in ("casync", "zsync", "rsync", "debootstrap")
    ],
    "bulk_jobs": [pytest.mark.libvirt],
    "guest_io": [pytest.mark.libvirt],
    "live_restore": [pytest.mark.libvirt],
    "neighbours": [pytest.mark.libvirt],
    "rbd": [pytest.mark.libvirt],
    "start": [pytest.mark.libvirt],
    "ui": [pytest.mark.libvirt],
    "vm_lifecycle": [pytest.mark.libvirt],
    "raft": WITH_ETCD,
    "raft_failover": WITH_ETCD,
    "site": WITH_ETCD,
}


def benchmark(name: str) -> Any:
    when = pytest.mark.slow if name in IN_EVERY_RUN else pytest.mark.benchmark
    return pytest.param(name, marks=[when, *NEEDS.get(name, [])])


@pytest.mark.timeout(3600)  # the benchmarks with a lab or a Debian image build it first
@pytest.mark.parametrize("name", [benchmark(name) for name in sorted(command.BENCHMARKS)])
def test_each_benchmark_reports_results(name: str) -> None:
    report = json.loads(run(name, "--quick", "--json").splitlines()[-1])
    print(json.dumps(report))  # shown after a failure, and by pytest -rP
    assert report["name"] == name
    assert report["runs"] >= (1 if name in ONCE else 3)
    figures = {key: value for key, value in report["results"].items() if isinstance(value, float)}
    assert figures
    assert all(isfinite(value) for value in figures.values())
    # These figures are differences between two times, which noise can make negative in a quick run.
    differences = {
        key
        for key in figures
        if "an_item" in key
        or key.endswith(("_added_ms", "_added_seconds"))
        or key == "ping_over_unchanged_ratio"
    }
    assert all(value >= 0 for key, value in figures.items() if key not in differences)
    assert bool(report["targets"]) == (name not in DIAGNOSTIC)
    for target in report["targets"]:
        assert target.keys() == {"what", "value", "op", "target", "holds"}
