"""Runs the scenarios in molecule/, which apply the playbooks to lab hosts."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3 * TIMEOUT_S)]
SCENARIOS = sorted(file.parent.name for file in ROOT.glob("molecule/*/molecule.yml"))


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenario_passes(scenario: str) -> None:
    binaries = ROOT / ".venv" / "bin"
    result = subprocess.run(
        [binaries / "molecule", "test", "--scenario-name", scenario],
        cwd=ROOT,
        env={**os.environ, "PATH": f"{binaries}:{os.environ['PATH']}"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * TIMEOUT_S,
    )
    output = result.stdout + result.stderr
    assert result.returncode == 0, output
    assert "Missing playbook" not in output  # molecule skips a step whose file is missing
    assert not Lab(f"molecule-{scenario.replace('_', '-')}").directory.exists()
