"""The number of parallel connections of a migration with native TLS."""

from __future__ import annotations

import pytest

from blixard.scheduler.migration.data_path import limit_channels


@pytest.mark.parametrize(("limit", "channels"), [(0, 4), (8, 1), (256, 1), (257, 2), (10_000, 4)])
def test_low_bandwidth_limit_reduces_the_connections(limit: int, channels: int) -> None:
    assert limit_channels(4, limit) == channels
