"""A daemon on uvloop starts the programs that it needs: qemu-img, and sidecar processes."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

import pytest

from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory
from tests.system.compatibility.test_images import spread

pytestmark = pytest.mark.slow


async def test_an_image_is_checked_and_sent_to_another_node(tmp_path: Path) -> None:
    image = tmp_path / "disk"
    create = ["qemu-img", "create", "-q", "-f", "qcow2", str(image), "1M"]
    await asyncio.to_thread(subprocess.run, create, check=True)
    with scratch_directory() as root:
        async with Cluster(root, size=2, settings={"node.event_loop": "uvloop"}) as cluster:
            await spread(cluster, image, "n1", "n2")  # compares the bytes on both nodes
