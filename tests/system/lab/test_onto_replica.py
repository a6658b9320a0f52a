"""Runs the cases of `python -m tests.system.lab.onto_replica` on both data paths."""

from __future__ import annotations

import pytest

from blixard.model.operation import DataPath
from tests.system.lab.moves.cluster import lab_environment
from tests.system.lab.onto_replica.__main__ import DEFAULT, run, select_cases

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3 * 3600)]


@pytest.mark.parametrize("data_path", DataPath)
def test_the_disks_have_the_expected_data_after_each_fault(data_path: DataPath) -> None:
    with lab_environment("onto-replica", data_path=data_path) as env:
        assert run(env, select_cases(DEFAULT)) == []
