"""A damaged or missing image replica is repaired from other nodes, and the repair is audited."""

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
    """The node n2, with a replica that no VM needs. n1 and n3 have replicas too."""
    async with image_nodes(node, "n2", "n3") as nodes:
        for item in nodes.values():
            await item.replicas.fetch_and_record(SHA, Priority.REPLICA)
        yield nodes["n2"]


def corrupt(path: Path) -> None:
    path.chmod(0o600)
    path.write_bytes(b"rot" + CONTENT[3:])


async def wait_for_repair(node: InProcessNode, second: ImageNode) -> None:
    async def replica_events() -> list[tuple[str, tuple[str, ...]]]:
        found = await events(node)
        about = ("report_image", "hold_image")
        return [(item.node, item.fields) for item in found if item.method in about]

    await node.until(lambda: len(second.mover.orders) == 2)
    await node.until(lambda: node.state.images["tiny:1"].damaged_on == ())
    assert second.store.path(SHA).read_bytes() == CONTENT
    # The scrub and a VM start may both report the damage.
    reports = [
        fields
        for fields, _ in groupby(copy for name, copy in await replica_events() if name == "n2")
    ]
    assert reports == [("copy=whole",), ("copy=damaged",), ("copy=mended",)]


async def test_replica_that_a_scrub_found_damaged_is_repaired(
    node: InProcessNode, second: ImageNode
) -> None:
    corrupt(second.store.path(SHA))
    assert await second.store.verify(SHA)
    second.mover.gate.clear()
    ports = second.ports
    await ImageHealthReporter("n2", second.store, ports.state, ports.propose).report_all()
    assert node.state.images["tiny:1"].damaged_on == ("n2",)
    reply = await node.call("VmImageService/ListImageTransfers", r.ListImageTransfersRequest())
    assert [(transfer.node, transfer.reason) for transfer in reply.transfers] == [
        ("n2", "the local replica is damaged or missing")
    ]
    second.mover.gate.set()
    await wait_for_repair(node, second)


@pytest.mark.parametrize("content", [None, b""], ids=["gone", "empty"])
async def test_missing_or_empty_replica_is_repaired(
    node: InProcessNode, second: ImageNode, content: bytes | None
) -> None:
    """Nothing reads the file: the node notices at the next reconciliation, after any change."""
    path = second.store.path(SHA)
    path.unlink()
    if content is not None:
        path.write_bytes(content)
    rules = r.SetImageRulesRequest(rules=ImageRules(versions=9), update_mask=("versions",))
    await node.call("ClusterService/SetImageRules", rules)
    await wait_for_repair(node, second)
