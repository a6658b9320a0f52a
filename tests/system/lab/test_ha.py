"""Runs the cases of `python -m tests.system.lab.ha`, and tests its check for split brains."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.system.lab.ha.__main__ import CASES, run_case
from tests.system.lab.ha.cluster import HaCluster, ha_cluster
from tests.system.lab.ha.options import Options
from tests.system.lab.ha.record import Entry, split_brain


@pytest.fixture(scope="module")
def cluster() -> Iterator[HaCluster]:
    with ha_cluster("pytest-ha") as running:
        yield running


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)  # building the base image takes minutes, once
@pytest.mark.sampled(4)
@pytest.mark.parametrize("number", CASES, ids=[case.__name__ for case in CASES.values()])
def test_case_holds(cluster: HaCluster, number: int) -> None:
    assert run_case(cluster, number, Options())


def lines(host: str, first_second: int, first_uptime: int, count: int = 3) -> list[Entry]:
    return [Entry(first_second + step, host, first_uptime + step, 0, 0.0) for step in range(count)]


@pytest.mark.parametrize(
    ("record", "evidence"),
    [
        ([*lines("a", 0, 1), *lines("b", 50, 1)], ""),  # a failover
        ([*lines("a", 0, 1), *lines("b", 3, 4)], ""),  # a live migration
        ([*lines("a", 0, 1), *lines("a", 300, 4)], ""),  # a freeze
        ([*lines("a", 0, 1), *lines("b", 2, 1)], "a and b both wrote the number 2"),
        ([*lines("a", 0, 9), *lines("b", 50, 1), *lines("a", 60, 12, 1)], "an old copy on a"),
    ],
)
def test_record_shows_a_split_brain(record: list[Entry], evidence: str) -> None:
    found = split_brain(record)
    assert found.startswith(evidence)
    assert bool(found) == bool(evidence)
