"""An image file is removed only if the newest state has no record of the image."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.services.images import orphan_sweep
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.state.cluster import ClusterState
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.deletion_gate import make_gate


async def no_leader() -> int:
    raise BlixardError(Code.UNAVAILABLE, "there is no leader")


async def no_answer() -> int:
    return await asyncio.Future[int]()


async def test_file_stays_if_its_record_arrives_with_the_newest_state(node: InProcessNode) -> None:
    images, states = node.images, [ClusterState()]

    async def catch_up() -> int:
        states.append(node.state)
        return 1

    await ImportTracker(images, make_gate("n1", node.root, lambda: states[-1], catch_up)).sweep()
    assert len(await images.list()) == 1


@pytest.mark.parametrize("read_index", [no_leader, no_answer])
async def test_file_stays_without_a_quorum(
    node: InProcessNode, read_index: Callable[[], Awaitable[int]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(orphan_sweep, "CATCH_UP_SECONDS", 0.01)
    images = node.images
    await ImportTracker(images, make_gate("n1", node.root, ClusterState, read_index)).sweep()
    assert len(await images.list()) == 1


async def test_file_without_a_record_in_the_newest_state_is_removed(node: InProcessNode) -> None:
    images = node.images
    assert len(await images.list()) == 1
    await ImportTracker(
        images, make_gate("n1", node.root, ClusterState, node.node.consensus.read_index)
    ).sweep()
    assert not await images.list()
