"""Images between members of version 0.5.0 and today's, while a cluster is upgraded and after."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.images.blobs.layout import Layout
from blixard.images.formats.manifest import HashKind
from blixard.model.command import FEATURE_LEVEL
from tests.daemon.cluster.test_cluster import until
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility.version import COMMIT

pytestmark = pytest.mark.long

MIB = 2**20


async def upgrade(cluster: Cluster, name: str) -> None:
    daemon = cluster.daemons[name]
    assert await asyncio.to_thread(daemon.stop) == 0
    daemon.program = ROOT
    await asyncio.to_thread(daemon.start)
    await cluster.wait_converged()


async def spread(
    cluster: Cluster, file: Path, first: str, *others: str
) -> tuple[set[HashKind], list[bool | None]]:
    """Import a file on one node, and have the others fetch it in turn, from whoever has it.

    The kinds of manifest that they have then, and whether each fetched by a confirmed one.
    """
    async with AsyncClient(cluster.endpoint(first)) as client:
        await client.upload_image(file, file.name, "1")
        sha256 = (await client.image(file.name)).sha256
        for node in others:

            async def has_it(node: str = node) -> bool:
                return node in (await client.image(file.name)).holders

            await client.prefetch_image(file.name, "1", [node])
            await until(has_it)
    kinds, confirmed = set(), []
    for node in (first, *others):
        daemon = cluster.daemons[node]
        layout = Layout(daemon.data_dir / "images")
        assert layout.image(sha256).read_bytes() == file.read_bytes()
        kinds |= {kind for kind in HashKind if layout.manifest(sha256, kind).exists()}
        confirmed += [
            event.get("confirmed")
            for event in daemon.events
            if (event["event"], event.get("sha256")) == ("fetches an image", sha256)
        ][-1:]
    return kinds, confirmed


async def test_a_member_that_is_not_upgraded_gets_and_gives_images(tmp_path: Path) -> None:
    earlier = extract_version(COMMIT, tmp_path / "earlier")
    got, given, new = (tmp_path / name for name in ("got", "given", "new"))
    for file in (got, given):
        file.write_bytes(os.urandom(3 * MIB) + bytes(MIB))
    new.write_bytes(given.read_bytes() + os.urandom(MIB))
    with scratch_directory() as root:
        async with Cluster(root, program=earlier) as cluster:
            await upgrade(cluster, "n1")
            await upgrade(cluster, "n2")
            assert await spread(cluster, got, "n1", "n3", "n2") == (
                {HashKind.SHA256},
                [None, False],
            )
            assert await spread(cluster, given, "n3", "n2") == ({HashKind.SHA256}, [False])

            await upgrade(cluster, "n3")
            async with AsyncClient(cluster.endpoint("n1")) as client:

                async def activated() -> bool:
                    return (await client.members()).level == FEATURE_LEVEL

                await until(activated)
                assert await spread(cluster, new, "n1", "n2", "n3") == (
                    {HashKind.BLAKE3}, [False, True],
                )  # fmt: skip
                # What the new image has in common with an old one did not travel.
                transfers = (await client.image_transfers("new", node="n3")).transfers
                assert [one.reused_bytes for one in transfers] == [3 * MIB]
            await spread(cluster, given, "n3", "n1")  # an old image, by its old manifest
            store = Layout(cluster.daemons["n1"].data_dir / "images")
            assert sorted(path.suffix for path in store.manifests.iterdir()) == ["", "", ".blake3"]
