"""The clusters that run in virtual time."""

from __future__ import annotations

from tests.support.simulation.fixtures import (
    cluster,
    new_cluster,
    pytest_asyncio_loop_factories,
    site,
)

__all__ = ["cluster", "new_cluster", "pytest_asyncio_loop_factories", "site"]
