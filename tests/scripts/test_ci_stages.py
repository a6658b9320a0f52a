"""Tests the legs of a test run: which failed tests are retried, and how results are reported."""

import sys
import tomllib
from pathlib import Path

import pytest
from packaging.version import Version

from tests.scripts.test_lib import bash
from tests.support.programs.daemon import ROOT
from tests.support.runner.retries import FLAKY_TESTS, load_flaky_tests

FLAKY = """
from pathlib import Path
def test_steady(): pass
def test_first_time_fails():
    seen = Path("seen")
    first = not seen.exists()
    seen.touch()
    if first:
        raise TimeoutError
"""
BROKEN = "def test_broken(): raise TimeoutError\n"
LISTED = ("test_flaky.py::test_first_time_fails", "test_broken.py::test_broken")


def run(directory: Path, **tests: str) -> list[str]:
    """Run one suite and its retry. Return the closing table, followed by "failed" on failure."""
    (directory / FLAKY_TESTS).parent.mkdir()
    (directory / FLAKY_TESTS).write_text(
        "".join(f'[[flaky]]\ntest = "{test}"\ncause = "c"\nfix_by = "9"\n' for test in LISTED)
    )
    for name, text in tests.items():
        (directory / f"test_{name}.py").write_text(text)
    result = bash(
        f"cd {directory}; SELECTED=; leg one suite {sys.prefix} s -p tests.support.runner.retries;"
        f"retry_failed {sys.prefix} s one; show_legs || echo failed",
        PYTHONPATH=str(ROOT),
        PYTEST_DISABLE_PLUGIN_AUTOLOAD="1",  # these tests need no plugins, which load for a second
    )
    return result.stdout[result.stdout.index("result ") :].splitlines()


def test_a_test_that_passes_when_retried_is_reported_as_flaky(tmp_path: Path) -> None:
    table = run(tmp_path, flaky=FLAKY)
    assert table[1].startswith("flaky")
    assert table[2].split()[0] == "passed"
    assert "retry of 1 of one" in table[2]
    assert table[-4:-2] == [
        "1 passed only when retried; see .ci/flaky-tests.toml:",
        "  test_flaky.py::test_first_time_fails",
    ]
    assert table[-1] == "2 passed, 0 failed"


def test_each_flaky_test_exists_and_has_a_cause_and_a_future_version() -> None:
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    for entry in load_flaky_tests(ROOT):
        file, _, name = entry.test.partition("[")[0].partition("::")
        assert f"def {name}(" in (ROOT / file).read_text()
        assert entry.cause and Version(entry.fix_by) > Version(version), entry


@pytest.mark.parametrize(
    ("text", "retried"),
    [
        pytest.param(BROKEN, True, id="fails again"),
        pytest.param("import nothing_like_that\n", False, id="cannot be collected"),
        pytest.param("def test_end(): import os; os._exit(1)\n", False, id="ends its process"),
        pytest.param("def test_broken(): assert False\n", False, id="wrong result"),
        pytest.param("def test_other(): raise TimeoutError\n", False, id="not listed"),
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
