"""A guest that moves keeps its connections on a bridge, and what was written over them."""

from __future__ import annotations

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.road.__main__ import travel

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


def test_a_connection_outlives_a_round_of_moves() -> None:
    journey = travel(3)
    assert len(journey.still) == 3
    assert journey.writes >= 3 * 3
