"""Image transfers with a node of version 0.10.0, which would prefer its own encryption to TLS."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.transfer import Carrier
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import ANY_PORT, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility.test_images import MIB, spread, upgrade
from tests.system.compatibility.version import V0_10

pytestmark = pytest.mark.long


async def test_images_are_transferred_in_both_directions_over_data_channels(tmp_path: Path) -> None:
    """The current node supports only TLS, so a transfer over a data channel used TLS."""
    old_version = await asyncio.to_thread(extract_version, V0_10.commit, tmp_path / "earlier")
    settings = {"p2p.bind_address": ANY_PORT}
    with scratch_directory() as root:
        async with Cluster(root, size=2, program=old_version, settings=settings) as cluster:
            await upgrade(cluster, "n1")
            for source, target in (("n1", "n2"), ("n2", "n1")):
                image = tmp_path / f"from-{source}"
                image.write_bytes(os.urandom(3 * MIB))
                await spread(cluster, image, source, target)
                async with AsyncClient(cluster.endpoint("n1")) as client:
                    (transfer,) = (await client.image_transfers(image.name, node=target)).transfers
                carriers = [sender.carrier for sender in transfer.sources]
                assert carriers == [Carrier.LANE]
