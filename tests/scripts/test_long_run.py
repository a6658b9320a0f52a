"""Tests that the long run resumes, keeps its time limit, and reports what has passed."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

CONFTEST = """
def pytest_addoption(parser):
    parser.addoption("--long", action="store_true")
    parser.addoption("--seed", type=int)
def pytest_itemcollected(item):
    if item.name != "test_in_ci":
        item.add_marker("long")
"""
IN_CI = "def test_in_ci(): assert False\n"
PASSING = f"def test_one(): pass\ndef test_two(): pass\n{IN_CI}"


class Checkout:
    """A Git repository with a few tests. `started` and `rows` describe the latest run."""

    def __init__(self, root: Path, **tests: str) -> None:
        self._root = root
        (root / "suite").mkdir()
        (root / "conftest.py").write_text(CONFTEST)
        (root / ".gitignore").write_text(".*cache\n__pycache__\n")
        for name, text in tests.items():
            (root / f"suite/test_{name}.py").write_text(text)
        self._git("init")
        self._git("add", ".")
        self._git("-c", "user.name=t", "-c", "user.email=t@example.com", "commit", "-m", "tests")
        self.commit = self._git("rev-parse", "--short=8", "HEAD").strip()

    def _git(self, *arguments: str) -> str:
        return subprocess.check_output(["git", *arguments], cwd=self._root, text=True)

    def run(self, *options: str) -> int:
        source = str(Path(__file__).parents[2])
        done = subprocess.run(
            [sys.executable, "-m", "tests.support.runner.long_run", "suite", *options],
            cwd=self._root,
            env={**os.environ, "PYTHONPATH": source, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        )
        self.started = re.findall(r"== suite/test_(\w+)", done.stdout)
        rows = re.findall(r"(?m)^(\w+) +(\S+) .*  suite/test_(\w+)\.py$", done.stdout)
        self.rows = {name: (result, commit) for result, commit, name in rows}
        return done.returncode


def test_a_run_repeats_only_what_has_not_passed_with_this_code(tmp_path: Path) -> None:
    skipping = "import pytest\ndef test_one(): pytest.skip()\n"
    checkout = Checkout(
        tmp_path, a=PASSING, b="def test_one(): assert False\n", c=skipping, d=IN_CI
    )
    expected = {"a": ("passed", checkout.commit), "b": ("failed", "-"), "c": ("skipped", "-")}
    assert (checkout.run(), checkout.rows) == (1, expected)
    assert (checkout.run(), checkout.rows, checkout.started) == (1, expected, ["b", "c"])
    (tmp_path / "uncommitted.py").touch()
    assert (checkout.run("--status"), checkout.started) == (0, [])
    assert checkout.rows["a"] == ("pending", checkout.commit)


def test_a_file_that_outlasts_the_limit_does_not_block_the_others(tmp_path: Path) -> None:
    hanging = "import signal\ndef test_one(): signal.pause()\n"
    checkout = Checkout(tmp_path, a=hanging, b=hanging)
    checkout.run("--minutes", "0.02")
    assert checkout.rows == {"a": ("interrupted", "-"), "b": ("pending", "-")}
    checkout.run("--minutes", "0.02")
    assert checkout.started == ["b"]


def test_a_partly_selected_file_is_not_stored_as_passed(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, a=PASSING)
    assert (checkout.run("-k", "one"), checkout.started) == (0, ["a"])
    checkout.run("--status")
    assert checkout.rows == {"a": ("pending", "-")}
