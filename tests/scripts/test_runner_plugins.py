"""Tests the pytest plugins that check skips and measure processor time."""

import os
import re
import subprocess
import sys
from pathlib import Path

SKIPPING = """
import pytest
def test_listed(): pytest.skip("needs KVM")
def test_listed_with_another_message(): pytest.skip("libvirt is down")
@pytest.mark.skip(reason="needs KVM")
def test_unlisted(): pass
@pytest.mark.xfail
def test_expected_failure(): assert False
"""
ALLOWED = 'skip = [{tests = "test_a.py::test_listed", message = "KVM", reason = "CI has no KVM"}]'
BUSY_CHILD = """
import subprocess, sys
def test_busy():
    subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.3: pass"])
"""


def run_pytest(directory: Path, plugin: str, *options: str) -> str:
    source = str(Path(__file__).parents[2])
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-p", f"tests.support.runner.{plugin}", *options],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": source, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    ).stdout


def test_only_listed_skips_pass(tmp_path: Path) -> None:
    (tmp_path / "test_a.py").write_text(SKIPPING)
    (tmp_path / "test_b.py").write_text("import pytest\npytest.importorskip('not_installed')\n")
    (tmp_path / "skips.toml").write_text(ALLOWED)
    output = run_pytest(
        tmp_path, "skips", "--allowed-skips=skips.toml", "--continue-on-collection-errors"
    )
    assert set(re.findall(r"(?m)^(?:FAILED|ERROR) (\S+)", output)) == {
        "test_a.py::test_listed_with_another_message",
        "test_a.py::test_unlisted",
        "test_b.py",
    }
    assert "1 skipped, 1 xfailed" in output


def test_the_time_of_child_processes_counts_for_their_file(tmp_path: Path) -> None:
    (tmp_path / "test_a.py").write_text("def test_idle(): pass\n")
    (tmp_path / "test_b.py").write_text(BUSY_CHILD)
    run_pytest(tmp_path, "cpu_time", "--cpu-report=report")
    rows = [line.split() for line in (tmp_path / "report").read_text().splitlines()]
    assert [row[-1] for row in rows] == ["test_b.py", "test_a.py"]
    assert float(rows[0][0].removesuffix("s")) >= 0.3
