"""A node with a backup store, and a running VM with data on its root disk and its volume."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.hypervisor.fake import content
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.simulation.fixtures import new_cluster, pytest_asyncio_loop_factories, site
from tests.support.vm.backups import BLOCK, disk, init, seeded_bytes, volume

__all__ = ["new_cluster", "pytest_asyncio_loop_factories", "site"]

IMAGE = seeded_bytes("image", 2 * BLOCK + 512)
SECRET = "#cloud-config\npassword: correct-horse\n"
FAR = 40 << 20
"""An offset in a different block list from the start of the disk."""


@pytest.fixture(autouse=True)
def short_retries(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> None:
    if "new_cluster" in request.fixturenames:
        return  # Complete daemons keep their defaults.
    monkeypatch.setattr("blixard.reconcile.vm.worker.RETRY_SECONDS", (0.01, 0.02))
    monkeypatch.setattr("blixard.reconcile.backup.create.RETRY_SECONDS", 0)


@pytest.fixture
def key() -> Path | None:
    """The key file of the store. A test module overrides this fixture to encrypt the store."""
    return None


@pytest.fixture
async def node(tmp_path: Path, key: Path | None) -> AsyncIterator[InProcessNode]:
    node = InProcessNode(tmp_path / "first")
    node.use_backup_store(node.settings.backup.stores["nas"], key=key)
    await node.start()
    await node.upload(IMAGE)
    await init(node)
    await node.apply(
        image="tiny",
        disk_mib=64,
        labels={"team": "shop"},
        user_data=SECRET,
        nics=(NicSpec(network="nat"),),
        disks=(DiskSpec(volume="data", size_mib=32),),
        state=DesiredState.STARTED,
    )
    await node.wait("web1", WaitCondition.RUNNING)
    content.write(disk(node), BLOCK + 100, seeded_bytes("root", 3 * BLOCK))
    content.write(disk(node), FAR, b"far away")
    content.zero(disk(node), 0, BLOCK)
    content.write(volume(node, "data"), 5 * BLOCK, seeded_bytes("data", 2 * BLOCK))
    yield node
    await node.stop()


@pytest.fixture
async def other(
    node: InProcessNode, tmp_path: Path, key: Path | None
) -> AsyncIterator[InProcessNode]:
    """A new cluster with the same store."""
    second = InProcessNode(tmp_path / "second")
    second.use_backup_store(
        node.settings.backup.stores["nas"], old_keys=(str(tmp_path / "old.key"),), key=key
    )
    await second.start()
    yield second
    await second.stop()
