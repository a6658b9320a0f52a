"""Tests the legs of a test run: which failed tests are retried, and how results are reported."""

import sys
from pathlib import Path

import pytest

from tests.scripts.test_lib import bash

FLAKY = """
from pathlib import Path
def test_steady(): pass
def test_first_time_fails():
    seen = Path("seen")
    first = not seen.exists()
    seen.touch()
    assert not first
"""
BROKEN = "def test_broken(): assert False\n"


def run(directory: Path, folder: str = ".", **tests: str) -> list[str]:
    """Run one suite and its retry. Return the closing table, followed by "failed" on failure."""
    (directory / folder).mkdir(parents=True, exist_ok=True)
    for name, text in tests.items():
        (directory / folder / f"test_{name}.py").write_text(text)
    result = bash(
        f"cd {directory}; SELECTED=; leg one suite {sys.prefix} s -p no:randomly;"
        f"retry_failed {sys.prefix} s one; show_legs || echo failed",
        PYTEST_DISABLE_PLUGIN_AUTOLOAD="1",  # these tests need no plugins, which load for a second
    )
    return result.stdout[result.stdout.index("result ") :].splitlines()


def test_a_test_that_passes_when_retried_is_reported_as_flaky(tmp_path: Path) -> None:
    table = run(tmp_path, flaky=FLAKY)
    assert table[1].startswith("flaky")
    assert table[2].split()[0] == "passed"
    assert "retry of 1 of one" in table[2]
    assert table[-4:-2] == [
        "1 passed only when retried; find the cause:",
        "  test_flaky.py::test_first_time_fails",
    ]
    assert table[-1] == "2 passed, 0 failed"


@pytest.mark.parametrize("folder", ["tests/consensus/raft", "tests/system/sim"])
def test_consensus_and_simulation_tests_are_not_retried(tmp_path: Path, folder: str) -> None:
    table = run(tmp_path, folder, flaky=FLAKY)
    assert table[1].startswith("FAILED")
    assert table[-2:] == ["0 passed, 1 failed", "failed"]


@pytest.mark.parametrize(
    ("text", "retried"),
    [
        pytest.param(BROKEN, True, id="fails again"),
        pytest.param("import nothing_like_that\n", False, id="cannot be collected"),
        pytest.param("def test_end(): import os; os._exit(1)\n", False, id="ends its process"),
        pytest.param(
            "".join(f"def test_{n}(): assert False\n" for n in range(9)), False, id="too many"
        ),
    ],
)
def test_a_broken_suite_stays_failed(tmp_path: Path, text: str, retried: bool) -> None:
    table = run(tmp_path, flaky=FLAKY, broken=text)
    assert table[1].startswith("FAILED")
    assert any("retry of" in line for line in table) == retried
    assert table[-1] == "failed"


@pytest.mark.parametrize(
    ("result", "shown"), [("FAILED", True), ("flaky", True), ("passed", False)]
)
def test_cause_of_a_failure_is_repeated(tmp_path: Path, result: str, shown: bool) -> None:
    log = tmp_path / "lane.log"
    log.write_text("== one\nthe cause\n" + "1.50s call     test_a\n" * 100 + "== two\nunrelated\n")
    output = bash(f"LEGS=('{result} 1 1 one' 'passed 1 1 two'); show_failed {log}").stdout
    assert output == ("== one\nthe cause\n" if shown else "")
