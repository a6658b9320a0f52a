"""Tests how scripts/test divides the tests into legs."""

from __future__ import annotations

from pathlib import Path

from tests.scripts.test_runner_plugins import run_pytest
from tests.support.programs.daemon import ROOT
from tests.support.runner.legs import COSTS, Case, divide

SLOW = frozenset({"slow"})


def test_legs_have_whole_files_and_equal_durations() -> None:
    cases = [Case(f"tests/{file}::{test}", SLOW) for file in "abc" for test in "xy"]
    assert divide(cases, {"a": 1, "b": 1, "c": 2}, 2) == [cases[4:], cases[:4]]


def test_listed_files_exist_and_fit_the_budget() -> None:
    assert [file for file in COSTS["seconds"] if not (ROOT / "tests" / file).is_file()] == []
    assert sum(COSTS["seconds"].values()) <= COSTS["budget"]


def test_a_leg_runs_its_tests_and_fails_without_one_of_them(tmp_path: Path) -> None:
    slow = "import pytest\n@pytest.mark.slow\ndef test_slow(): assert False\n"
    (tmp_path / "test_a.py").write_text(f"{slow}def test_fast(): pass\n")
    assert "1 of 2 tests run" in run_pytest(tmp_path, "legs", "--write-legs=.")
    (tmp_path / "test_b.py").write_text("raise ImportError")
    assert "1 passed, 1 deselected" in run_pytest(tmp_path, "legs", "--leg=fast.tests")
    (tmp_path / "fast.tests").write_text("test_a.py::test_fast\ntest_a.py::test_missing\n")
    assert "passed" not in run_pytest(tmp_path, "legs", "--leg=fast.tests")
