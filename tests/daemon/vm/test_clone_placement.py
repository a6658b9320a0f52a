"""Clones reach their nodes among complete daemons."""

from __future__ import annotations

from collections import Counter

import pytest

from blixard.model.operation import MigrationWay
from blixard.model.pool import PoolSpec
from blixard.model.vm import DiskSpec
from tests.daemon.replication.test_failover_and_restore import Pair, pair

__all__ = ["pair"]
pytestmark = pytest.mark.slow
CLONES = {"clone_of": "template", "state": "started"}


async def test_clones_start_only_on_nodes_that_their_rules_allow(pair: Pair) -> None:
    await pair.vm("template", "node1", disks=(DiskSpec("data", 4),))
    options = {
        "defaults": {**CLONES, "placement": {"apart": ["db"]}},
        "vms": [{"name": "a"}, {"name": "b"}],
        "wait_timeout": 60,
    }
    result = await pair.task("vms", **options)
    assert sorted(vm["node"] for vm in result["vms"]) == ["node1", "node2"]
    assert [op.way for op in pair.first.state.operations.values()] == [MigrationWay.OFFLINE]
    assert not (await pair.task("vms", **options))["changed"]


async def test_clones_spread_on_a_shared_pool(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.hypervisor.host.pools.supports_direct_io", lambda path: True)
    (path := pair.root / "pool").mkdir()
    await pair.client.set_pool(
        PoolSpec(name="nas", path=str(path), shared=True, plain_directory=True)
    )
    await pair.until(lambda state: len(state.pools["nas"].verified) == 2)
    await pair.vm("template", "node2", pool="nas")
    await pair.run("vm stop template")
    vms = [{"name": name} for name in "abcdef"]
    result = await pair.task("vms", defaults={**CLONES, "memory": 512}, vms=vms, wait_timeout=60)
    counts = Counter(vm["node"] for vm in result["vms"])
    assert min(counts["node1"], counts["node2"]) >= 2
    stopped = await pair.task("vm", name="g", clone_of="template", node="node1", wait_timeout=60)
    assert (stopped["node"], stopped["vm"]["status"]["state"]) == ("node1", "stopped")
