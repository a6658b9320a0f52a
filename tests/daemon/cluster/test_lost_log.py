"""A node that has lost its Raft log is removed and joins again, or is restored from a backup."""

from __future__ import annotations

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import DaemonProcess, scratch_directory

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


async def test_node_rejoins_and_keeps_its_disks(tmp_path: Path) -> None:
    with scratch_directory() as root:
        async with Cluster(root) as cluster, AsyncClient(cluster.endpoint("n2")) as other:
            lost = cluster.daemons["n1"]  # the first node, which has no cluster.join
            await create_vm(lost.endpoint, "n1", tmp_path)
            (disk,) = lost.data_dir.glob("vms/*/root.qcow2")
            await cluster.kill_process("n1")
            await other.remove_member("n1", data_lost=True)
            for name in ("raft", "pki"):
                (lost.data_dir / name).rename(root / name)
            await cluster.start_member("n1")
            token, _ = await other.create_enrolment()
            async with AsyncClient(lost.endpoint) as client:
                await client.enter_cluster((cluster.daemons["n2"].ready["grpc"],), token)
            await cluster.wait_converged()
            async with AsyncClient(lost.endpoint) as client:
                assert len((await client.members()).members) == 3
                found = await client.foreign_domains()
            assert [(domain.name, domain.left_over) for domain in found] == [("web1", True)]
            assert disk.exists()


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
