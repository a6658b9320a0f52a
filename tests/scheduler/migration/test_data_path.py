"""The number of parallel connections of a migration with native TLS."""

from __future__ import annotations

import pytest

from blixard.scheduler.migration.data_path import limit_channels


@pytest.mark.parametrize(("limit", "channels"), [(0, 4), (8, 1), (256, 1), (257, 2), (10_000, 4)])
def test_low_bandwidth_limit_reduces_the_connections(limit: int, channels: int) -> None:
    assert limit_channels(4, limit) == channels


def test_compression_gets_more_connections_for_the_same_limit() -> None:
    assert [limit_channels(4, limit, compressed=True) for limit in (8, 100, 0)] == [1, 2, 4]
