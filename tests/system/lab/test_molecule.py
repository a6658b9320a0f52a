"""The scenarios in molecule/: playbooks on whole hosts, and what their own tools say of them."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3 * TIMEOUT_S)]
SCENARIOS = sorted(file.parent.name for file in ROOT.glob("molecule/*/molecule.yml"))


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_scenario_runs_to_its_end(scenario: str) -> None:
    binaries = ROOT / ".venv" / "bin"
    done = subprocess.run(
        [binaries / "molecule", "test", "--scenario-name", scenario],
        cwd=ROOT,
        env={**os.environ, "PATH": f"{binaries}:{os.environ['PATH']}"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * TIMEOUT_S,
    )
    said = done.stdout + done.stderr
    assert done.returncode == 0, said
    assert "Missing playbook" not in said  # molecule passes over a step whose file is not there
    assert not Lab(f"molecule-{scenario.replace('_', '-')}").directory.exists()
