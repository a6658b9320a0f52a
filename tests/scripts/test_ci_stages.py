"""Tests how the legs of a test run report their results."""

import sys
from pathlib import Path

import pytest

from tests.scripts.test_lib import bash

PASSES_THE_SECOND_TIME = """
from pathlib import Path
def test_first_time_fails():
    if not Path("seen").exists():
        Path("seen").touch()
        raise TimeoutError
"""


@pytest.mark.parametrize(
    ("source", "selected", "passes"),
    [
        pytest.param("def test_good(): pass", "", True, id="passes"),
        pytest.param(PASSES_THE_SECOND_TIME, "", False, id="times out once"),
        pytest.param("", "", False, id="has no tests"),
        pytest.param("", "-k other", True, id="has none of the selected tests"),
    ],
)
def test_first_attempt_of_a_suite_decides_the_run(
    tmp_path: Path, source: str, selected: str, passes: bool
) -> None:
    (tmp_path / "test_a.py").write_text(source)
    result = bash(
        f"cd {tmp_path}; SELECTED='{selected}'; leg one suite {sys.prefix}; leg two true;"
        "show_legs || echo failed",
        PYTEST_DISABLE_PLUGIN_AUTOLOAD="1",  # these tests need no plugins, which load for a second
    )
    ending = "2 passed, 0 failed\n" if passes else "1 passed, 1 failed\nfailed\n"
    assert result.stdout.endswith(ending)


@pytest.mark.parametrize(("result", "shown"), [("FAILED", True), ("passed", False)])
def test_cause_of_a_failure_is_repeated(tmp_path: Path, result: str, shown: bool) -> None:
    log = tmp_path / "lane.log"
    log.write_text("== one\nthe cause\n" + "1.50s call     test_a\n" * 100 + "== two\nunrelated\n")
    output = bash(f"LEGS=('{result} 1 1 one' 'passed 1 1 two'); show_failed {log}").stdout
    assert output == ("== one\nthe cause\n" if shown else "")
