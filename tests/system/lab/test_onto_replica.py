"""Runs the cases of `python -m tests.system.lab.onto_replica` on both data paths."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from blixard.model.operation import DataPath
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment
from tests.system.lab.onto_replica.__main__ import DEFAULT, run, select_cases

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

CASES = select_cases(DEFAULT)


@pytest.fixture(scope="module", params=list(DataPath))
def env(request: pytest.FixtureRequest) -> Iterator[LabEnvironment]:
    with lab_environment("onto-replica", data_path=request.param) as created:
        yield created


@pytest.mark.sampled(4)
@pytest.mark.parametrize("name", CASES)
def test_the_disks_have_the_expected_data(env: LabEnvironment, name: str) -> None:
    assert run(env, {name: CASES[name]}) == []
