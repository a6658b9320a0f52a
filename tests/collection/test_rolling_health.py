"""The health comparison of the rolling playbook, against three daemons with fake guests."""

from __future__ import annotations

import asyncio
import json

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.placement import NodeState
from blixard.model.pool import PoolSpec
from tests.collection.hosts import Hosts
from tests.collection.test_rolling_migration_live import NAMES, Cluster, cluster, hosts
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1800)]
__all__ = ["cluster", "hosts"]


async def test_a_lost_pool_stops_every_run_until_the_loss_is_accepted(
    cluster: Cluster, hosts: Hosts
) -> None:
    """The upgrade needs no reboot, so the host has not been drained when it fails."""
    pool, upgrade = cluster.root / "fast", hosts.root / "upgrade.yml"
    pool.mkdir()
    upgrade.write_text(json.dumps([{"ansible.builtin.command": f"mv {pool} {pool}.lost"}]))
    cluster.may_boot.set()
    async with AsyncClient(cluster.endpoints["node1"], timeout=60) as client:
        spec = PoolSpec(name="fast", path=str(pool), nodes=("node2",), plain_directory=True)
        await client.set_pool(spec)
        await until(client.pools, holds=lambda pools: not pools[0].nodes[0].problem)

        async def cordoned() -> list[str]:
            nodes = (await client.nodes()).nodes
            return [node.name for node in nodes if node.state is not NodeState.ACTIVE]

        async def stops(**variables: object) -> None:
            code, output = await asyncio.to_thread(
                hosts.run, blixard_health_timeout=30, **variables
            )
            assert code != 0 and "-e blixard_accept=pool/fast" in output, output
            assert (await cordoned(), hosts.reboots) == (["node2"], [])

        await stops(blixard_upgrade="running", blixard_upgrade_tasks=str(upgrade))
        await client.uncordon_node("node2")
        hosts.need_reboot(NAMES[2:])
        await stops()

        code, output = await asyncio.to_thread(hosts.run, blixard_accept="pool/fast")
        assert code == 0, output
        assert (await cordoned(), hosts.reboots) == ([], ["node3"])
        assert not list(hosts.root.glob("*/blixard-baseline-*"))
