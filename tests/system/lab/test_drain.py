"""Runs the scenarios of `python -m tests.system.lab.drains`, and tests its reporting."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.system.lab.drains import __main__ as command
from tests.system.lab.drains.nodes import reset_cluster
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    with lab_environment("drains") as created:
        yield created


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)  # building the base image takes minutes, once
@pytest.mark.sampled(3)
@pytest.mark.parametrize("name", command.SCENARIOS)
def test_drain_scenario_passes(env: LabEnvironment, name: str) -> None:
    reset_cluster(env)
    assert command.SCENARIOS[name].run(env)


def test_table_shows_reported_problems_and_results_and_counts_failures() -> None:
    outcome = command.Outcome
    outcomes = {
        "stuck": outcome("it stayed on", ""),
        "full": outcome("", "AssertionError: lost\nmore"),
    }
    lines = command.table(outcomes).splitlines()
    assert " ".join(lines[1].split()) == "stuck a VM failed to migrate, and its host it stayed on"
    assert any("FAIL: AssertionError: lost" in line for line in lines)
    assert lines[-1] == "2 scenarios, 1 failed"


def test_unknown_scenario_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        command.main(["nothing"])
    assert "there is no scenario nothing" in capsys.readouterr().err
