"""Image transfer between real daemons over data channels, with fallback to peer streams."""

from __future__ import annotations

import asyncio
import os
import select
import socket
from pathlib import Path

import pytest
from msgspec import structs

from bench.common.processes import tree
from blixard import syscalls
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
    "cluster.advertise_address": None,  # the test cluster's proxies forward only TCP
}


async def _import(cluster: Cluster, name: str, root: Path) -> FetchOrder:
    """Import the image on a node, and return a request to fetch the image."""
    file = root / "disk.raw"
    file.write_bytes(CONTENT)
    async with AsyncClient(cluster.endpoint(name)) as client:
        image = (await client.upload_image(file, "disk", "1")).image
    others = tuple(item for item in cluster.names if item != name)
    return FetchOrder(sha256=image.sha256, size_bytes=len(CONTENT), holders=(name,), others=others)


async def _fetch(cluster: Cluster, name: str, order: FetchOrder) -> Transfer:
    """Fetch the image on a node, verify the file, and return the final transfer status."""
    last = [step async for step in fetch_orders.fetch(cluster.daemons[name], order)][-1]
    stored = cluster.daemons[name].data_dir / "images" / "sha256" / order.sha256[:2] / order.sha256
    assert stored.read_bytes() == CONTENT
    return last


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("carrier", [Carrier.GRPC, Carrier.QUIC])
async def test_image_transfer_falls_back_to_a_peer_stream_without_a_data_channel(
    carrier: Carrier,
) -> None:
    settings = OVER_QUIC if carrier is Carrier.QUIC else {}
    with scratch_directory() as root, socket.create_server(("127.0.0.1", 0)) as taken:
        per_node = {"n1": {"p2p.bind_address": f"127.0.0.1:{taken.getsockname()[1]}"}}
        async with Cluster(
            root, size=2, prelude=fetch_orders.PRELUDE, settings=settings, member_settings=per_node
        ) as cluster:
            last = await _fetch(cluster, "n2", await _import(cluster, "n1", root))
            assert [source.carrier for source in last.sources] == [carrier]
            assert "failed to listen for image data channels" in cluster.daemons["n1"].log


@pytest.mark.slow
async def test_image_is_distributed_over_data_channels() -> None:
    with scratch_directory() as root:
        async with Cluster(root, prelude=fetch_orders.PRELUDE) as cluster:
            order = await _import(cluster, "n1", root)
            transfers = await asyncio.gather(
                *(_fetch(cluster, name, order) for name in ("n2", "n3"))
            )
            for last in transfers:
                assert last.phase is TransferPhase.DONE
                assert {source.carrier for source in last.sources if source.bytes} == {Carrier.LANE}


@pytest.mark.slow
async def test_transfer_sidecar_exits_with_its_daemon_and_the_fetch_resumes() -> None:
    with scratch_directory() as root:
        async with Cluster(root, size=2, prelude=fetch_orders.PRELUDE) as cluster:
            order = await _import(cluster, "n1", root)
            throttled = structs.replace(order, max_bytes_per_second=4 << 20)
            daemon = cluster.daemons["n2"]
            async for step in fetch_orders.fetch(daemon, throttled):
                if step.wire_bytes:
                    break
            (sidecar,) = tree(daemon.pid)[1:]
            pidfd = syscalls.pidfd_open(sidecar)
            await cluster.kill("n2")
            assert select.select([pidfd], [], [], 60)[0], "the sidecar outlived its daemon"
            os.close(pidfd)
            await cluster.start_member("n2")
            last = await _fetch(cluster, "n2", order)
            assert last.wire_bytes < len(CONTENT) - (8 << 20), (
                "data that had arrived was fetched again"
            )


@pytest.mark.slow
async def test_node_with_sharing_disabled_reports_the_reason() -> None:
    per_node = {"n2": {"p2p.enable_image_sharing": "false"}}
    with scratch_directory() as root:
        async with Cluster(
            root, size=2, prelude=fetch_orders.PRELUDE, member_settings=per_node
        ) as cluster:
            order = await _import(cluster, "n1", root)
            with pytest.raises(BlixardError, match="enable_image_sharing is false"):
                await _fetch(cluster, "n2", order)
            unshared = structs.replace(order, sha256="0" * 64, holders=("n2",), others=())
            async for step in fetch_orders.fetch(cluster.daemons["n1"], unshared):
                if any("does not share images" in source.problem for source in step.sources):
                    return
            raise AssertionError("no source reported the reason")
