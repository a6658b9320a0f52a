"""A daemon on uvloop starts the programs that it needs: qemu-img, and sidecar processes."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.images.blobs.layout import Layout
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory
from tests.support.waiting import until

pytestmark = pytest.mark.slow


async def test_an_image_is_checked_and_sent_to_another_node(tmp_path: Path) -> None:
    image = tmp_path / "disk"
    create = ["qemu-img", "create", "-q", "-f", "qcow2", str(image), "1M"]
    await asyncio.to_thread(subprocess.run, create, check=True)
    with scratch_directory() as root:
        async with (
            Cluster(root, size=2, settings={"node.event_loop": "uvloop"}) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client,
        ):
            await client.upload_image(image, "disk", "1")
            await client.prefetch_image("disk", "1", ["n2"])
            sent = await until(lambda: client.image("disk"), holds=lambda it: "n2" in it.holders)
            replica = Layout(cluster.daemons["n2"].data_dir / "images").image(sent.sha256)
            assert replica.read_bytes() == image.read_bytes()
