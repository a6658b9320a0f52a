"""VM replication between daemons through the real tunnel."""

from __future__ import annotations

import asyncio
import random
import shutil
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.hypervisor.fake import FakeBackend, content
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.image import ImageFormat
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import Protect, Protection
from blixard.model.vm import Power, Vm, VmSpec, WaitCondition
from blixard.replication.store import ReplicaStore
from tests.daemon.migration.test_migration import MIB, command, root
from tests.support import waiting
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory

__all__ = ["root"]
pytestmark = pytest.mark.slow


async def until(client: AsyncClient, condition: Callable[[Protection], object]) -> Vm:
    return await waiting.until(
        lambda: client.vm("web1"),
        holds=lambda vm: vm.status.protection is not None and condition(vm.status.protection),
    )


async def wait_for_replication(client: AsyncClient) -> None:
    """Wait for a replica that contains all earlier writes."""
    now_ms = time.time() * 1000
    await until(client, lambda seen: seen.taken_at_ms >= now_ms)


def record_of(vm: Vm) -> VmRecord:
    """Return a record with the fields that the replica store reads."""
    return VmRecord(
        name=vm.spec.name,
        uuid=vm.uuid,
        spec=vm.spec,
        node="",
        image=vm.image,
        image_sha256=vm.image_sha256,
        image_format=ImageFormat.RAW,
        disk_bytes=0,
    )


async def promoted_blocks(vm: Vm, replica_node: Path, scratch: Path) -> dict[int, bytes]:
    """Return the root disk that a failover would produce. The replica node must be idle."""
    shutil.rmtree(scratch, ignore_errors=True)
    layout, backend = Layout(scratch), FakeBackend(scratch / "fake")
    shutil.copytree(Layout(replica_node).replicas, layout.replicas)
    (image,) = replica_node.rglob(f"sha256/*/{vm.image_sha256}")
    await backend.open()
    await ReplicaStore(layout, backend, lambda _: image).promote(record_of(vm), ())
    await backend.close()
    return content.DiskContent(layout.vm(vm.uuid).disk).blocks()


async def create_replicated_vm(
    client: AsyncClient, directory: Path, node: str, protect: Protect
) -> Vm:
    disk = directory / "disk.img"
    disk.write_bytes(b"x" * MIB)
    await client.upload_image(disk, "tiny", "1")
    spec = VmSpec(name="web1", image="tiny:1", memory_mib=128, disk_mib=64, protect=protect)
    await client.create_vm(spec, power=Power.RUNNING, on_node=node)
    await client.wait_vm("web1", [WaitCondition.RUNNING])
    return await client.vm("web1")


async def test_running_vm_is_replicated_and_its_status_is_shown(root: Path) -> None:
    endpoint = f"unix://{root}/node1/api.sock"
    async with AsyncClient(endpoint) as client:
        vm = await create_replicated_vm(client, root, "node1", Protect())
        assert vm.status.protection is None
        disk = Layout(root / "node1" / "data").vm(vm.uuid).disk
        content.write(disk, 2 * MIB, b"y" * (3 * MIB))
        await asyncio.to_thread(command, endpoint, "vm", "update", "web1", "--copy-every", "1h")
        vm = await until(client, lambda seen: not seen.late)
        assert vm.spec.protect == Protect(copies=1, every_seconds=3600)
        assert "node2" in (await client.images())[0].holders
        with pytest.raises(BlixardError, match="the disk replica of VM web1 on node2 needs image"):
            await client.drop_image_copy("tiny", "1", node="node2")

        content.write(disk, 0, b"the last words")
        await client.stop_vm("web1")
        await client.wait_vm("web1", [WaitCondition.STOPPED])
        stopped_ms = (await client.vm("web1")).status.since_ms
        await until(client, lambda seen: seen.taken_at_ms >= stopped_ms)
        shown = (await asyncio.to_thread(command, endpoint, "vm", "show", "web1")).stdout
        assert "1 replica, every 60 min" in shown
        assert "node2: up to date, 3" in shown
        assert "the nodes have no zone labels" in shown
        found = await promoted_blocks(vm, root / "node2" / "data", root / "scratch")
        assert found == content.DiskContent(disk).blocks()


@pytest.mark.long
async def test_replica_stays_consistent_when_either_node_is_killed() -> None:
    """The guest writes one number to many blocks, so a consistent replica has only one number."""
    rng = random.Random(19)
    with scratch_directory() as root:
        async with Cluster(root) as cluster, AsyncClient(cluster.endpoint("n1")) as client:
            vm = await create_replicated_vm(client, root, "n1", Protect(copies=1, every_seconds=1))
            disk = Layout(cluster.daemons["n1"].data_dir).vm(vm.uuid).disk
            seen = (await until(client, lambda seen: not seen.late)).status.protection
            assert seen is not None
            replica_node = seen.copies[0].node
            for number, victim in enumerate([replica_node, "n1"] * 3, start=1):
                await wait_for_replication(client)
                content.write(disk, 2 * MIB, bytes([number]) * (4 * MIB))
                await asyncio.sleep(rng.uniform(0, 1.5))
                await cluster.kill(victim)
                if victim != replica_node:
                    cluster.freeze(replica_node)
                blocks = await promoted_blocks(
                    vm, cluster.daemons[replica_node].data_dir, root / "scratch"
                )
                numbers = {block[0] for block in blocks.values()} or {0}
                assert len(numbers) == 1, f"a mix of checkpoints after {victim} was killed"
                assert numbers <= {number - 1, number}
                await cluster.recover()
            await client.stop_vm("web1")
            await client.wait_vm("web1", [WaitCondition.STOPPED])
            before = (await client.vm("web1")).status.since_ms
            await until(client, lambda seen: seen.taken_at_ms >= before)
            cluster.freeze(replica_node)
            blocks = await promoted_blocks(
                vm, cluster.daemons[replica_node].data_dir, root / "scratch"
            )
            assert blocks == content.DiskContent(disk).blocks()
