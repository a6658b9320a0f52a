"""Image transfers between nodes of version 0.5.0 and current nodes, during and after an upgrade."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.images.blobs.layout import Layout
from blixard.images.formats.manifest import HashKind
from blixard.model.replicated.commands import FEATURE_LEVEL
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import is_unavailable, until
from tests.system.compatibility.version import COMMIT

pytestmark = pytest.mark.long

MIB = 2**20
FETCH_EVENTS = {"fetching image", "fetches an image"}  # the latter is the text of version 0.5.0


async def upgrade(cluster: Cluster, name: str) -> None:
    daemon = cluster.daemons[name]
    assert await asyncio.to_thread(daemon.stop) == 0
    daemon.program = ROOT
    await asyncio.to_thread(daemon.start)
    await cluster.wait_converged()


async def spread(
    cluster: Cluster, file: Path, first: str, *others: str
) -> tuple[set[HashKind], list[bool | None]]:
    """Import a file on one node, and let the other nodes fetch it in turn.

    Returns the kinds of manifest on these nodes, and whether each fetch used a confirmed manifest.
    """
    async with AsyncClient(cluster.endpoint(first)) as client:
        await client.upload_image(file, file.name, "1")
        sha256 = (await client.image(file.name)).sha256
        for node in others:

            async def has_replica(node: str = node) -> bool:
                return node in (await client.image(file.name)).holders

            await client.prefetch_image(file.name, "1", [node])
            await until(has_replica, ignore=is_unavailable)
    kinds, confirmed = set(), []
    for node in (first, *others):
        daemon = cluster.daemons[node]
        layout = Layout(daemon.data_dir / "images")
        assert layout.image(sha256).read_bytes() == file.read_bytes()
        kinds |= {kind for kind in HashKind if layout.manifest(sha256, kind).exists()}
        confirmed += [
            event.get("confirmed")
            for event in daemon.events
            if event["event"] in FETCH_EVENTS and event.get("sha256") == sha256
        ][-1:]
    return kinds, confirmed


async def test_node_that_is_not_upgraded_receives_and_serves_images(tmp_path: Path) -> None:
    old_version = extract_version(COMMIT, tmp_path / "earlier")
    sent_to_old, sent_by_old, new = (tmp_path / name for name in ("got", "given", "new"))
    for file in (sent_to_old, sent_by_old):
        file.write_bytes(os.urandom(3 * MIB) + bytes(MIB))
    new.write_bytes(sent_by_old.read_bytes() + os.urandom(MIB))
    with scratch_directory() as root:
        async with Cluster(root, program=old_version) as cluster:
            await upgrade(cluster, "n1")
            await upgrade(cluster, "n2")
            assert await spread(cluster, sent_to_old, "n1", "n3", "n2") == (
                {HashKind.SHA256},
                [None, False],
            )
            assert await spread(cluster, sent_by_old, "n3", "n2") == ({HashKind.SHA256}, [False])

            await upgrade(cluster, "n3")
            async with AsyncClient(cluster.endpoint("n1")) as client:

                async def is_level_active() -> bool:
                    return (await client.members()).level == FEATURE_LEVEL

                await until(is_level_active, ignore=is_unavailable)
                assert await spread(cluster, new, "n1", "n2", "n3") == (
                    {HashKind.BLAKE3}, [False, True],
                )  # fmt: skip
                # The chunks that the new image shares with an old image were not transferred.
                transfers = (await client.image_transfers("new", node="n3")).transfers
                assert [transfer.reused_bytes for transfer in transfers] == [3 * MIB]
            await spread(cluster, sent_by_old, "n3", "n1")  # an old image keeps its old manifest
            store = Layout(cluster.daemons["n1"].data_dir / "images")
            assert sorted(path.suffix for path in store.manifests.iterdir()) == ["", "", ".blake3"]
