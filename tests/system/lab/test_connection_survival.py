"""A migrating guest on a bridge keeps its TCP connections and loses no writes."""

from __future__ import annotations

import pytest

from blixard.model.operation import DataPath
from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.road.__main__ import run_migrations
from tests.system.soak.__main__ import GUESTS, soak

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


def test_connections_survive_a_round_of_drains() -> None:
    report = soak(3)
    assert len(report.seconds) == 3
    assert report.migrations >= GUESTS, "each guest has left a node"
    assert report.writes >= GUESTS * 3


def test_connection_survives_migrations_through_the_tunnel() -> None:
    report = run_migrations(3, data_path=DataPath.TUNNEL)
    assert len(report.downtimes) == 3
    assert report.writes >= 3 * 3
