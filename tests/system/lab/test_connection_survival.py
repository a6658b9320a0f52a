"""A migrating guest on a bridge keeps its TCP connections and loses no writes."""

from __future__ import annotations

import pytest

from blixard.model.operation import DataPath
from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.road.__main__ import run_migrations

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


@pytest.mark.parametrize("data_path", DataPath)
def test_connection_survives_migrations_around_the_cluster(data_path: DataPath) -> None:
    report = run_migrations(3, data_path=data_path)
    assert len(report.downtimes) == 3
    assert report.writes >= 3 * 3
