"""Fixtures for a running node, with and without an image."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.clusters.in_process_node import InProcessNode

CONTENT = b"boot" * 1024


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.reconcile.vm.worker.RETRY_SECONDS", (0.01, 0.02))
    monkeypatch.setattr("blixard.reconcile.volumes.loop.RETRY_SECONDS", (0.01, 0.02))


@pytest.fixture
async def empty(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    node = InProcessNode(tmp_path)
    await node.start()
    yield node
    await node.stop()


@pytest.fixture
async def node(empty: InProcessNode) -> InProcessNode:
    """The node with the image tiny:1."""
    await empty.upload(CONTENT)
    return empty
