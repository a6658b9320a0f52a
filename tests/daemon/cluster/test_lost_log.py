"""A node that has lost its Raft log is removed and joins again, or is restored from a backup."""

from __future__ import annotations

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess

pytestmark = [pytest.mark.long, pytest.mark.slow]


async def create_vm(endpoint: str, node: str, tmp_path: Path) -> None:
    image = tmp_path / "image.raw"
    image.write_bytes(os.urandom(1 << 20))
    async with AsyncClient(endpoint) as client:
        await client.upload_image(image, "tiny", "1")
        await client.create_vm(
            VmSpec(name="web1", image="tiny:1"), power=Power.STOPPED, on_node=node
        )
        await client.wait_vm("web1", (WaitCondition.DEFINED,))


async def test_a_single_node_is_restored_from_a_state_backup(
    daemon: DaemonProcess, tmp_path: Path
) -> None:
    await create_vm(daemon.endpoint, "", tmp_path)
    backup = tmp_path / "state.backup"
    async with AsyncClient(daemon.endpoint) as client:
        await client.backup_state(backup)
    await asyncio.to_thread(daemon.stop)
    (daemon.data_dir / "raft").rename(daemon.root / "raft")
    restore = [*daemon.command(), "--restore", str(backup), "--yes"]
    await asyncio.to_thread(subprocess.run, restore, check=True)
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        await client.start_vm("web1")
        await client.wait_vm("web1", (WaitCondition.RUNNING,))
