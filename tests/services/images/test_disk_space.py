"""An image transfer waits if the node lacks space, and reports how many bytes are missing."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord
from blixard.model.transfer import TransferPhase
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.images.image_nodes import image_nodes

GIB = 1 << 30


@pytest.fixture
async def small(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    """A node whose image store is limited to 1 GiB."""
    node = InProcessNode(tmp_path)
    p2p = replace(node.settings.p2p, max_cache_size_gb=1)
    node.settings = replace(node.settings, p2p=p2p)
    await node.start()
    yield node
    await node.stop()


async def test_prefetch_without_space_reports_the_missing_bytes(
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
        prefetch = r.PrefetchVmImageRequest(name="large", version="1", on=("n1",))
        await small.call("VmImageService/PrefetchVmImage", prefetch)
        watch = r.WatchImageTransfersRequest(
            name="large", version="1", until_done=True, timeout_seconds=1
        )
        updates = [
            transfer async for transfer in small.stream("VmImageService/WatchImageTransfers", watch)
        ]
    (transfer,) = updates[-1].transfers
    lacking = GIB - GIB * 9 // 10
    assert (transfer.node, transfer.phase, transfer.started_at_ms) == (
        "n1",
        TransferPhase.WAITING,
        0,
    )
    assert abs(transfer.lacking_bytes - lacking) <= 4096
    assert transfer.problem.startswith("n1 needs 102.4 MiB more free space for the image (")
    assert "a prefetch fills the image store to at most 90%" in transfer.problem
