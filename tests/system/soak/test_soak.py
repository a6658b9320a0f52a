"""A sample of `python -m tests.system.soak`."""

from __future__ import annotations

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.system.soak.__main__ import GUESTS, soak

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]


def test_guests_outlive_a_round_of_drains() -> None:
    seen = soak(3)
    assert len(seen.seconds) == 3
    assert seen.moves >= GUESTS, "each guest has left a node"
    assert seen.writes >= GUESTS * 3
