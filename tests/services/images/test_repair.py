"""A copy that is damaged or gone comes back from other nodes, and the cluster says so."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from itertools import groupby
from pathlib import Path

import pytest

from blixard.model import requests as r
from blixard.model.image import ImageRules
from blixard.model.transfer import Priority
from blixard.services.base.image_health import ImageHealthReporter
from tests.services.audit.test_audit import events
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.images.image_nodes import ImageNode, image_nodes

SHA = hashlib.sha256(CONTENT).hexdigest()


@pytest.fixture
async def second(node: InProcessNode) -> AsyncIterator[ImageNode]:
    """A node with a copy that no VM needs; n1 and n3 have one too."""
    async with image_nodes(node, "n2", "n3") as nodes:
        for one in nodes.values():
            await one.replicas.fetch_and_record(SHA, Priority.REPLICA)
        yield nodes["n2"]


def rot(path: Path) -> None:
    path.chmod(0o600)
    path.write_bytes(b"rot" + CONTENT[3:])


async def until_mended(node: InProcessNode, second: ImageNode) -> None:
    async def copies() -> list[tuple[str, tuple[str, ...]]]:
        found = await events(node)
        about = ("report_image", "hold_image")
        return [(one.node, one.fields) for one in found if one.method in about]

    await node.until(lambda: len(second.mover.orders) == 2)
    await node.until(lambda: node.state.images["tiny:1"].damaged_on == ())
    assert second.store.path(SHA).read_bytes() == CONTENT
    # Who looks and who boots may both find the damage.
    said = [fields for fields, _ in groupby(one for name, one in await copies() if name == "n2")]
    assert said == [("copy=whole",), ("copy=damaged",), ("copy=mended",)]


async def test_a_copy_that_a_scrub_found_damaged(node: InProcessNode, second: ImageNode) -> None:
    rot(second.store.path(SHA))
    assert await second.store.verify(SHA)
    second.mover.gate.clear()
    ports = second.ports
    await ImageHealthReporter("n2", second.store, ports.state, ports.propose).report_all()
    assert node.state.images["tiny:1"].damaged_on == ("n2",)
    reply = await node.call("VmImageService/ListImageTransfers", r.ListImageTransfersRequest())
    assert [(one.node, one.reason) for one in reply.transfers] == [
        ("n2", "the copy here is damaged or gone")
    ]
    second.mover.gate.set()
    await until_mended(node, second)


@pytest.mark.parametrize("content", [None, b""], ids=["gone", "empty"])
async def test_a_copy_whose_file_vanished_or_is_no_image(
    node: InProcessNode, second: ImageNode, content: bytes | None
) -> None:
    """Nobody reads it: the node misses it at its next look, which any change here brings."""
    path = second.store.path(SHA)
    path.unlink()
    if content is not None:
        path.write_bytes(content)
    rules = r.SetImageRulesRequest(rules=ImageRules(versions=9), update_mask=("versions",))
    await node.call("ClusterService/SetImageRules", rules)
    await until_mended(node, second)
