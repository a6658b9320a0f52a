"""Runs a sample of `python -m tests.system.soak`."""

from __future__ import annotations

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.system.soak.__main__ import GUESTS, soak

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


def test_guests_survive_a_round_of_drains() -> None:
    report = soak(3)
    assert len(report.seconds) == 3
    assert report.migrations >= GUESTS, "each guest has left a node"
    assert report.writes >= GUESTS * 3
