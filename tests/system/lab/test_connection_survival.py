"""A migrating guest on a bridge keeps its TCP connections and loses no writes."""

from __future__ import annotations

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.road.__main__ import run_migrations

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


def test_connection_survives_migrations_around_the_cluster() -> None:
    report = run_migrations(3)
    assert len(report.downtimes) == 3
    assert report.writes >= 3 * 3
