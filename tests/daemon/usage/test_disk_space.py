"""The space of disks, snapshots and replicas, on daemons with the fake hypervisor."""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Sequence
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.hypervisor.contract.storage import BlockingRunner, Measurement
from blixard.hypervisor.fake.overlay import PlaceholderDriver
from blixard.model.cluster import Role
from blixard.model.placement import RoomRecord
from blixard.model.requests import DiskSpaceKind
from blixard.model.volume import MIB
from tests.support.clusters.operated import OperatedCluster
from tests.support.remedies import find
from tests.support.storage.local_pool import create_pool, disk_files
from tests.support.waiting import until

METER = "blixard.reconcile.pools.space_meter"


@pytest.fixture(autouse=True)
def without_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every call measures whatever can have changed, and waits for the result."""
    for constant in ("FILE_SECONDS", "SETTLE_SECONDS", "SCAN_PAUSE_FACTOR"):
        monkeypatch.setattr(f"{METER}.{constant}", 0)
    monkeypatch.setattr(f"{METER}.WAIT_SECONDS", 60)
    monkeypatch.setattr("blixard.services.usage.gathering.PEER_TIMEOUT_SECONDS", 60)


def fill(path: Path, mib: int) -> None:
    with path.open("ab") as file:
        file.write(os.urandom(mib * MIB))
        os.fsync(file.fileno())


async def test_each_kind_is_listed_with_its_space_on_any_node(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def measure_snapshots(self: object, path: str, run: BlockingRunner) -> dict[str, int]:
        return {"before": MIB}

    monkeypatch.setattr(PlaceholderDriver, "measure_snapshots", measure_snapshots)
    await cluster.add_hosts("node2")
    await cluster.add_vm("db", node="node2")
    await cluster.replicate("db")
    await cluster.add_vm("web")
    for name in ("web", "db"):
        await cluster.run(f"vm snapshot create {name} before")
    fill(volume := disk_files(cluster, "db")[1], 3)

    reply = await cluster.client.disk_space(vm_names=["db"])
    assert [(e.kind, e.node) for e in reply.entries[:2]] == [
        (DiskSpaceKind.VOLUME, "node2"),
        (DiskSpaceKind.SNAPSHOT, "node2"),
    ]
    assert [e.used_bytes for e in reply.entries[:2]] == [volume.stat().st_blocks * 512, 2 * MIB]
    (replica,) = (await cluster.client.disk_space(kinds=[DiskSpaceKind.REPLICA])).entries
    assert (replica.vm, replica.node, replica.used_bytes > 0) == ("db", "node1", True)
    for command in ("vm list", "vm show db", "volume list", "volume show db-data", "space"):
        assert " 3.0 MiB" in await cluster.run(command), command
    assert "and 6 more" in await cluster.run("space --limit 1")
    rows = (await cluster.run("vm snapshot list")).splitlines()[1:]
    assert [(row.split()[0], " 2.0 MiB" in row) for row in rows] == [("web", True), ("db", True)]
    (listed,) = json.loads(await cluster.run("vm snapshot list --node node2 -o json"))
    assert (listed["vm"], listed["name"]) == ("db", "before")

    await cluster.lose("node2")
    reply = await cluster.client.disk_space(vm_names=["db"])
    assert reply.missing_nodes == ("node2",)
    assert [e.kind for e in reply.entries if e.measured_at_ms] == [DiskSpaceKind.REPLICA]
    assert reply.total == 4


async def test_only_disks_that_can_have_changed_are_measured_again(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    measured: list[str] = []
    scanned: list[str] = []
    original = PlaceholderDriver.measure

    async def measure(
        self: PlaceholderDriver, paths: Sequence[str], run: BlockingRunner
    ) -> dict[str, Measurement]:
        measured.extend(paths)
        return await original(self, paths, run)

    async def measure_snapshots(self: object, path: str, run: BlockingRunner) -> dict[str, int]:
        scanned.append(path)
        return {}

    async def touched() -> tuple[set[str], set[str]]:
        measured.clear()
        scanned.clear()
        await cluster.client.disk_space()
        return set(measured), set(scanned)

    monkeypatch.setattr(PlaceholderDriver, "measure", measure)
    monkeypatch.setattr(PlaceholderDriver, "measure_snapshots", measure_snapshots)
    await cluster.add_vm("web")
    await cluster.run("vm snapshot create web before")
    await cluster.run("volume create spare --size 1MiB")
    root, volume = map(str, disk_files(cluster, "web"))
    await touched()
    assert await touched() == ({root, volume}, set())
    fill(Path(volume), 1)
    assert await touched() == ({root, volume}, {volume})
    await cluster.run("vm stop web")
    assert await touched() == ({root, volume}, {root, volume})
    assert await touched() == (set(), set())
    await cluster.run("vm snapshot delete web before")
    assert await touched() == ({root, volume}, set())


async def test_a_pool_that_hangs_holds_up_no_other_disk(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts, original = [], PlaceholderDriver.measure

    async def measure(
        self: PlaceholderDriver, paths: Sequence[str], run: BlockingRunner
    ) -> dict[str, Measurement]:
        if "/fast/" in paths[0]:
            attempts.append(paths)
            await asyncio.Event().wait()
        return await original(self, paths, run)

    async def has_only_local_size() -> bool:
        entries = (await cluster.client.disk_space()).entries
        return {e.name: e.measured_at_ms > 0 for e in entries} == {"local": True, "pooled": False}

    monkeypatch.setattr(PlaceholderDriver, "measure", measure)
    monkeypatch.setattr(f"{METER}.WAIT_SECONDS", 0.05)
    await create_pool(cluster)
    await cluster.run("volume create local --size 1MiB")
    await cluster.run("volume create pooled --size 1MiB --pool fast")
    await until(has_only_local_size)
    await cluster.until(lambda: attempts)
    assert await has_only_local_size()
    assert len(attempts) == 1


async def test_a_full_pool_names_its_largest_disks(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.1)
    await create_pool(cluster)
    disks = "--image tiny --disk 2MiB --volume db-data,size=1MiB --pool fast"
    await cluster.run(f"vm create db --memory 64MiB {disks}")
    await cluster.add_vm("web")
    fill(disk_files(cluster, "db")[1], 2)
    fill(disk_files(cluster, "web")[1], 3)
    monkeypatch.setattr("blixard.hypervisor.host.pools.measure", lambda *_, **__: (100_000, 4_000))
    detail = (await cluster.problem("pool_space_low", "pool/fast")).detail
    assert "; largest: volume db-data (2.0 MiB), the root disk of VM db (" in detail
    assert "web" not in detail


async def test_a_full_disk_names_only_what_the_caller_may_list(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def detail() -> str:
        async with AsyncClient(cluster["node1"].endpoint, token=token) as client:
            problem = find((await client.problems()).problems, "node_disk_low", "node/node1")
        assert problem
        return problem.detail

    full = RoomRecord(node="node1", disk_mib=100_000, free_mib=4_000)
    monkeypatch.setattr(
        "blixard.reconcile.host.disk_space_loop.measure_disk_space", lambda *_: full
    )
    await cluster.add_vm("web")
    await cluster.client.upload_image(cluster.root / "tiny.img", "tiny", "2")
    await cluster.run("vm rebuild web --image tiny:2")
    await cluster.until(lambda: any(disk.size_bytes for disk in cluster.state.old_disks.values()))
    await cluster.problem("node_disk_low", "node/node1")
    monkeypatch.setattr("blixard.services.problems.storage.LARGEST_SHOWN", 9)
    token = await cluster.client.create_token("ci", Role.VIEWER)
    for name, method in (
        ("image tiny", "VmImageService/ListVmImages"),
        ("old disk", "NodeService/ListOldDisks"),
    ):
        assert name in await detail()
        policy = f'forbid (principal, action == Action::"{method}", resource);'
        await cluster.client.set_policy("hide", policy)
        assert name not in await detail()
