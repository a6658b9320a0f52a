"""Imports from a directory whose mount hangs."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from blixard.aiokit.blocking import THREADS
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.services.images import imports
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.storage.fuse_mount import fuse_mount, needs_fuse


async def import_file(node: InProcessNode, path: Path) -> None:
    request = r.ShareVmImageRequest(name="disk", version="1", path=str(path))
    async for _ in node.stream("VmImageService/ShareVmImage", request):
        pass


@needs_fuse
async def test_imports_fail_and_leave_the_node_usable(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    with fuse_mount(node.import_dir / "nas") as mount:
        (mount.backing / "disk.raw").write_bytes(b"boot" * 1024)
        mount.hang()
        async with asyncio.TaskGroup() as group:

            async def fail() -> None:
                with pytest.raises(BlixardError, match="does not respond") as error:
                    await import_file(node, mount.path / "disk.raw")
                assert (error.value.code, error.value.field) == (Code.FAILED_PRECONDITION, "path")

            try:
                with monkeypatch.context() as patch:
                    patch.setattr(imports, "OPEN_SECONDS", 0.1)
                    attempts = [group.create_task(fail()) for _ in range(THREADS + 1)]
                    _, stuck = await asyncio.wait(attempts, timeout=30)
                assert not stuck
                await import_file(node, mount.backing / "disk.raw")
            finally:
                mount.resume()
    assert "disk:1" in node.state.images
