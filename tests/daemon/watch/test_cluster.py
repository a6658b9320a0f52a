"""Watch in clusters of real daemons: other nodes, agents, partitions, and the etcd engine."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power, VmSpec, VmState
from tests.collection.plugins.conftest import small_disk
from tests.conftest import Daemons
from tests.daemon.cluster.test_etcd import host, join
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.etcd import etcd
from tests.support.programs.daemon import scratch_directory
from tests.support.watch import FAST_FEED, Mirror

pytestmark = pytest.mark.slow

FAST_DETECTION = """
import blixard.reconcile.cluster.liveness_loop as liveness
liveness.PROBE_SECONDS, liveness.UNREACHABLE_SECONDS = 0.5, 3
"""


async def resume(mirror: Mirror, endpoint: str) -> None:
    """Bring a mirror up to date from a node, and check that the node sent no new listing."""
    async with (
        AsyncClient(endpoint) as client,
        aclosing(client.watch(cursor=mirror.cursor)) as stream,
    ):
        assert not any(reply.reset for reply in await mirror.read(stream))


async def test_stream_ends_on_a_cut_off_node_and_resumes_on_an_agent() -> None:
    mirror = Mirror()
    with scratch_directory() as root:
        async with (
            Cluster(root, size=3, agents=1, prelude=FAST_FEED + FAST_DETECTION) as cluster,
            AsyncClient(cluster.endpoint("n1")) as admin,
            AsyncClient(cluster.endpoint("n3")) as client,
            aclosing(client.watch()) as stream,
        ):
            await admin.upload_image(small_disk(root), "disk", "1")
            spec = VmSpec(name="web", image="disk:1")
            await admin.create_vm(spec, power=Power.STOPPED, on_node="n3")
            await mirror.read(stream, lambda: "web" in mirror.vms)
            assert (mirror.vms["web"].node, mirror.rows["nodes"]["n3"].vms) == ("n3", 1)
            assert (await admin.backup_jobs()).unreachable_nodes == ()

            cluster.network.split(["n1", "n2", "a1"], ["n3"])
            with pytest.raises(BlixardError) as caught:
                await mirror.read(stream, until=lambda: False)
            assert caught.value.code is Code.UNAVAILABLE
            await admin.create_volume("new", 1)
            await resume(mirror, cluster.endpoint("a1"))
            assert "new" in mirror.rows["volumes"]
            async with aclosing(admin.watch(cursor=mirror.cursor)) as again:
                await mirror.read(again, lambda: mirror.vms["web"].state is VmState.UNKNOWN)
            assert mirror.rows["nodes"]["n3"].silent_since_ms


async def test_stream_resumes_on_another_node_with_etcd(daemons: Daemons, tmp_path: Path) -> None:
    mirror = Mirror()
    with etcd(tmp_path) as server:
        first, second = (host(daemons, server, name) for name in ("n1", "n2"))
        first.prelude = FAST_FEED
        await asyncio.to_thread(first.start)
        await asyncio.to_thread(join, first, second)
        async with AsyncClient(first.endpoint) as client, aclosing(client.watch()) as stream:
            await client.create_volume("a", 1)
            await mirror.read(stream, lambda: "a" in mirror.rows["volumes"])
            await client.create_volume("b", 1)
            await resume(mirror, second.endpoint)
            assert set(mirror.rows["volumes"]) == {"a", "b"}
            await asyncio.to_thread(server.kill)
            with pytest.raises(BlixardError) as caught:
                await mirror.read(stream, until=lambda: False)
            assert caught.value.code is Code.UNAVAILABLE
