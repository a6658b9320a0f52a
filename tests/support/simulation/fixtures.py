"""Fixtures for clusters of complete daemons, in virtual or in real time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.conftest import Daemons
from tests.support.clusters.operated import OperatedCluster, daemons_logging_to
from tests.support.clusters.site import Site
from tests.support.programs.daemon import scratch_directory
from tests.support.simulation.cluster import SimulatedCluster
from tests.support.simulation.loop import VirtualLoop
from tests.support.simulation.modules import connect_modules
from tests.support.simulation.site import SimulatedSite

_SHORTENED_INTERVALS = (
    "cluster.liveness_loop.PROBE_SECONDS",
    "host.device_loop.INTERVAL_SECONDS",
    "host.disk_space_loop.MAX_INTERVAL_SECONDS",
    "host.health_loop.INTERVAL_SECONDS",
    "host.pool_loop.INTERVAL_SECONDS",
)


def pytest_asyncio_loop_factories(
    config: pytest.Config, item: pytest.Item
) -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Run the tests of `new_cluster` in virtual time. ``--long`` adds a run in real time.

    A test that is marked `long` runs only in real time, unless it is marked `virtual_time` too.
    """
    real = {"real": asyncio.new_event_loop}
    is_virtual = item.get_closest_marker("virtual_time")
    is_real = any(map(item.get_closest_marker, ("long", "real_time"))) and not is_virtual
    if is_real or "new_cluster" not in item.fixturenames:
        return real
    is_repeated = config.getoption("--long") and not is_virtual
    return {"simulated": VirtualLoop} | (real if is_repeated else {})


@pytest.fixture
async def new_cluster(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> AsyncIterator[OperatedCluster]:
    """A cluster whose only host, node1, has not been started."""
    is_simulated = isinstance(asyncio.get_running_loop(), VirtualLoop)
    for interval in () if is_simulated else _SHORTENED_INTERVALS:
        monkeypatch.setattr(f"blixard.reconcile.{interval}", 1.0)
    async with AsyncExitStack() as stack:
        stack.enter_context(daemons_logging_to(tmp_path / "daemons.log"))
        root = stack.enter_context(scratch_directory())
        cluster = (SimulatedCluster if is_simulated else OperatedCluster)(root, monkeypatch)
        stack.push_async_callback(cluster.close)
        if is_simulated:
            connect_modules(cluster, monkeypatch)
        yield cluster


@pytest.fixture
async def cluster(new_cluster: OperatedCluster) -> OperatedCluster:
    """The single node node1, with the image ``tiny`` and an initialized store."""
    await new_cluster.open()
    return new_cluster


@pytest.fixture
def site(new_cluster: OperatedCluster, daemons: Daemons, tmp_path: Path) -> Site:
    """A site for a test with the decorator `blocking`. In real time, its daemons are processes."""
    if isinstance(new_cluster, SimulatedCluster):
        return SimulatedSite(new_cluster, tmp_path)
    return Site(daemons, tmp_path)
