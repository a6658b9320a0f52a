"""Tests how scripts/test divides the tests into legs and turns."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.scripts.test_runner_plugins import run_pytest
from tests.support.programs.daemon import ROOT
from tests.support.runner.digests import PRODUCT, tree_digest
from tests.support.runner.legs import COSTS, Case, divide, turns_of

SLOW = frozenset({"slow"})


def test_tests_of_a_file_take_turns_unless_they_share_a_fixture() -> None:
    own = [Case(f"tests/a.py::own{number}", SLOW) for number in range(3)]
    sharing = [Case(f"tests/a.py::shared{number}", SLOW, True) for number in range(3)]
    turns = turns_of(own + sharing, ["a.py"], 3)
    assert {turns[case.id] for case in own} == {0, 1, 2}
    assert len({turns[case.id] for case in sharing}) == 1


@pytest.mark.parametrize("markers", [(), ("slow", "smoke")])
def test_tests_of_the_default_run_do_not_rotate(markers: tuple[str, ...]) -> None:
    cases = [Case("tests/a.py::test", frozenset(markers)), Case("tests/unlisted.py::test", SLOW)]
    assert turns_of(cases, ["a.py"], 3) == {}


def test_legs_have_whole_files_and_equal_durations() -> None:
    cases = [Case(f"tests/{file}::{test}", SLOW) for file in "abc" for test in "xy"]
    assert divide(cases, {"a": 1, "b": 1, "c": 2}, 2) == [cases[4:], cases[:4]]


def test_listed_files_exist_and_fit_the_budget() -> None:
    fixed, rotating = COSTS["every_run"], COSTS["rotating"]
    assert [file for file in fixed | rotating if not (ROOT / "tests" / file).is_file()] == []
    assert sum(fixed.values()) + sum(rotating.values()) / COSTS["turns"] <= COSTS["budget"]


def test_only_the_content_of_the_product_selects_the_turn(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    subprocess.run("git init -q; mkdir blixard tests; touch blixard/a.py", shell=True, check=True)
    untracked = tree_digest(*PRODUCT)
    subprocess.run("touch tests/a.py README.md; git add .", shell=True, check=True)
    assert tree_digest(*PRODUCT) == untracked
    Path("blixard/a.py").write_text("changed = True")
    assert tree_digest(*PRODUCT) != untracked


def test_a_leg_runs_its_tests_and_fails_without_one_of_them(tmp_path: Path) -> None:
    slow = "import pytest\n@pytest.mark.slow\ndef test_slow(): assert False\n"
    (tmp_path / "test_a.py").write_text(f"{slow}def test_fast(): pass\n")
    assert "1 of 2 tests run" in run_pytest(tmp_path, "legs", "--write-legs=.")
    (tmp_path / "test_b.py").write_text("raise ImportError")
    assert "1 passed, 1 deselected" in run_pytest(tmp_path, "legs", "--leg=fast.tests")
    (tmp_path / "fast.tests").write_text("test_a.py::test_fast\ntest_a.py::test_missing\n")
    assert "passed" not in run_pytest(tmp_path, "legs", "--leg=fast.tests")
