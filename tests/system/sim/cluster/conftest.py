"""The fixtures of a cluster in virtual time."""

from __future__ import annotations

from tests.support.simulation.fixtures import cluster, new_cluster, pytest_asyncio_loop_factories

__all__ = ["cluster", "new_cluster", "pytest_asyncio_loop_factories"]
