"""An image that has no room on a node waits, and says how many bytes are lacking there."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.record import ImageRecord
from blixard.model.transfer import TransferPhase
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.images.image_nodes import image_nodes

GIB = 1 << 30


@pytest.fixture
async def small(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    """A node whose store takes 1 GiB of images."""
    node = InProcessNode(tmp_path)
    p2p = replace(node.settings.p2p, max_cache_size_gb=1)
    node.settings = replace(node.settings, p2p=p2p)
    await node.start()
    yield node
    await node.stop()


async def test_a_prefetch_without_room_says_what_is_lacking(
    small: InProcessNode, tmp_path: Path
) -> None:
    source = tmp_path / "large.raw"
    with source.open("wb") as file:
        file.truncate(GIB)
    async with image_nodes(small, "n2") as nodes:
        with source.open("rb") as file:
            stored = await nodes["n2"].store.import_fd(file.fileno())
        image = ImageRecord(
            name="large",
            version="1",
            sha256=stored.sha256,
            format=stored.format,
            size_bytes=GIB,
            virtual_size_bytes=GIB,
            holders=("n2",),
        )
        assert (await small.propose(c.PutImage(image=image), "n2")).code is None
        order = r.PrefetchVmImageRequest(name="large", version="1", on=("n1",))
        await small.call("VmImageService/PrefetchVmImage", order)
        watch = r.WatchImageTransfersRequest(
            name="large", version="1", until_done=True, timeout_seconds=1
        )
        told = [one async for one in small.stream("VmImageService/WatchImageTransfers", watch)]
    (one,) = told[-1].transfers
    lacking = GIB - GIB * 9 // 10
    assert (one.node, one.phase, one.started_at_ms) == ("n1", TransferPhase.WAITING, 0)
    assert abs(one.lacking_bytes - lacking) <= 4096
    assert one.problem.startswith("n1 lacks 102.4 MiB of room for it (")
    assert "a prefetch fills the image store to 90% at most" in one.problem
