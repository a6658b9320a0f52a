"""Images between real daemons: over lanes, and over other connections where there are none."""

from __future__ import annotations

import asyncio
import os
import select
import socket
from pathlib import Path

import pytest
from msgspec import structs

from bench.common.processes import tree
from blixard.client.aio import AsyncClient
from blixard.images.ports import FetchOrder
from blixard.model.errors import BlixardError
from blixard.model.transfer import Carrier, Transfer, TransferPhase
from tests.support.clusters.daemons import Cluster
from tests.support.images import fetch_orders
from tests.support.programs.daemon import scratch_directory

CONTENT = os.urandom(12 << 20) + bytes(8 << 20) + os.urandom(5 << 20)

OVER_QUIC = {
    "transport.mode": "dual",
    "transport.strategy.prefer_iroh_for": "vm_images",
    "cluster.advertise_address": None,  # the cluster's proxies pass TCP alone
}


async def _import(cluster: Cluster, name: str, root: Path) -> FetchOrder:
    """Import the image on a node: an order for it."""
    file = root / "disk.raw"
    file.write_bytes(CONTENT)
    async with AsyncClient(cluster.endpoint(name)) as client:
        image = (await client.upload_image(file, "disk", "1")).image
    others = tuple(one for one in cluster.names if one != name)
    return FetchOrder(sha256=image.sha256, size_bytes=len(CONTENT), holders=(name,), others=others)


async def _fetch(cluster: Cluster, name: str, order: FetchOrder) -> Transfer:
    """Have a node fetch it: how it stood last. What it has then is right."""
    last = [step async for step in fetch_orders.fetch(cluster.daemons[name], order)][-1]
    stored = cluster.daemons[name].data_dir / "images" / "sha256" / order.sha256[:2] / order.sha256
    assert stored.read_bytes() == CONTENT
    return last


@pytest.mark.slow
@pytest.mark.parametrize("carrier", [Carrier.GRPC, Carrier.QUIC])
async def test_an_image_is_carried_where_there_is_no_lane(carrier: Carrier) -> None:
    settings = OVER_QUIC if carrier is Carrier.QUIC else {}
    with scratch_directory() as root, socket.create_server(("127.0.0.1", 0)) as taken:
        each = {"n1": {"p2p.bind_address": f"127.0.0.1:{taken.getsockname()[1]}"}}
        async with Cluster(
            root, size=2, prelude=fetch_orders.PRELUDE, settings=settings, member_settings=each
        ) as cluster:
            last = await _fetch(cluster, "n2", await _import(cluster, "n1", root))
            assert [one.carrier for one in last.sources] == [carrier]
            assert "cannot listen for nodes that fetch images" in cluster.daemons["n1"].log


@pytest.mark.slow
async def test_an_image_spreads_over_lanes() -> None:
    with scratch_directory() as root:
        async with Cluster(root, prelude=fetch_orders.PRELUDE) as cluster:
            order = await _import(cluster, "n1", root)
            ended = await asyncio.gather(*(_fetch(cluster, name, order) for name in ("n2", "n3")))
            for last in ended:
                assert last.phase is TransferPhase.DONE
                assert {one.carrier for one in last.sources if one.bytes} == {Carrier.LANE}


@pytest.mark.slow
async def test_a_killed_daemons_mover_ends_and_the_next_goes_on() -> None:
    with scratch_directory() as root:
        async with Cluster(root, size=2, prelude=fetch_orders.PRELUDE) as cluster:
            order = await _import(cluster, "n1", root)
            slowly = structs.replace(order, max_bytes_per_second=4 << 20)
            daemon = cluster.daemons["n2"]
            async for step in fetch_orders.fetch(daemon, slowly):
                if step.wire_bytes:
                    break
            (mover,) = tree(daemon.pid)[1:]
            gone = os.pidfd_open(mover)
            await cluster.kill("n2")
            assert select.select([gone], [], [], 60)[0], "it outlives its daemon"
            os.close(gone)
            await cluster.start_member("n2")
            last = await _fetch(cluster, "n2", order)
            assert last.wire_bytes < len(CONTENT) - (8 << 20), "what had arrived came again"


@pytest.mark.slow
async def test_a_node_that_shares_none_says_so() -> None:
    each = {"n2": {"p2p.enable_image_sharing": "false"}}
    with scratch_directory() as root:
        async with Cluster(
            root, size=2, prelude=fetch_orders.PRELUDE, member_settings=each
        ) as cluster:
            order = await _import(cluster, "n1", root)
            with pytest.raises(BlixardError, match="enable_image_sharing is false"):
                await _fetch(cluster, "n2", order)
            asked = structs.replace(order, sha256="0" * 64, holders=("n2",), others=())
            async for step in fetch_orders.fetch(cluster.daemons["n1"], asked):
                if any("it shares no images" in one.problem for one in step.sources):
                    return
            raise AssertionError("nobody said why")
