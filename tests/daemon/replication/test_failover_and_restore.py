"""Failover, restore and removal among complete daemons, when a VM's host or disk is lost."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import RetryPolicy
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec, NicSpec, Power, Vm, VmSpec, VmState, WaitCondition
from blixard.reconcile.cluster import liveness_loop
from blixard.security.identity import local
from blixard.services.base.node_context import NodeContext
from blixard.services.replication import newer_backups
from blixard.state.cluster import ClusterState
from tests.collection.modules.conftest import result_of
from tests.daemon.migration.test_migration import MIB
from tests.support.clusters.operated import OperatedCluster
from tests.support.waiting import TIMEOUT_SECONDS

pytestmark = pytest.mark.slow
REPLICATED = Protect(copies=1, every_seconds=3600)


@dataclass
class Pair:
    """node1 is the only voter, so the cluster keeps its quorum while node2 is down."""

    cluster: OperatedCluster
    client: AsyncClient

    @property
    def root(self) -> Path:
        return self.cluster.root

    @property
    def first(self) -> NodeContext:
        return self.cluster["node1"].context

    def layout(self, node: str) -> Layout:
        return Layout(self.root / node / "data")

    async def start_second(self) -> None:
        await self.cluster["node2"].start()

    async def stop_second(self) -> None:
        """Stop only the daemon. Its guests keep running, as on a partitioned host."""
        await self.cluster["node2"].stop()

    async def until(self, condition: Callable[[ClusterState], object]) -> None:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            async for _ in self.cluster["node1"].daemon._node.consensus.watch():
                if condition(self.first.state):
                    return

    async def vm(self, name: str, node: str, **fields: Any) -> Vm:
        """Create a running VM. If the VM is replicated, wait for a complete replica."""
        spec = VmSpec(name=name, image="tiny:1", memory_mib=64, disk_mib=8, **fields)
        await self.client.create_vm(spec, power=Power.RUNNING, on_node=node)
        await self.client.wait_vm(name, [WaitCondition.RUNNING])
        if spec.protect.copies:
            await self.until(lambda state: state.vm(name).has_copy)
        return await self.client.vm(name)

    async def run(self, arguments: str, code: int | None = 0) -> str:
        """Run a CLI command and return its stdout and stderr."""
        result = await self.cluster.command(*arguments.split())
        printed = result.stdout + result.stderr
        assert code is None or result.returncode == code, printed
        return printed

    async def task(self, module: str, **options: Any) -> dict[str, Any]:
        options["endpoint"] = self.cluster["node1"].endpoint
        return await self.cluster.in_thread(partial(result_of, module, **options))


@pytest.fixture
async def pair(
    new_cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Pair]:
    monkeypatch.setattr(liveness_loop, "PROBE_SECONDS", 0.2)
    await new_cluster.open()
    await new_cluster.add_hosts("node2")
    async with AsyncClient(new_cluster["node1"].endpoint, retry=RetryPolicy(attempts=1)) as client:
        yield Pair(new_cluster, client)


def detect_failure_quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(liveness_loop, "UNREACHABLE_SECONDS", 0.2)


async def test_a_vm_is_restored_with_its_identity_while_its_host_is_down(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, disks = pair.client, (DiskSpec(volume="data", size_mib=4),)
    vm = await pair.vm("db", "node2", disks=disks, nics=(NicSpec(network="user"),))
    old_disk = pair.layout("node2").vm(vm.uuid).disk
    content.write(old_disk, 2 * MIB, b"in the backup")
    backup, saved = await client.backup_vm("db"), content.DiskContent(old_disk).blocks()
    content.write(old_disk, 3 * MIB, b"after the backup")
    restore = "vm backup restore db --replace"
    assert "node2 is reachable" in await pair.run(f"{restore} --host-is-off --yes", 1)

    await pair.stop_second()
    assert [found.id for found in await client.vm_backups("db")] == [backup.id]
    assert not pair.first.state.nodes["node2"].silent_since_ms, (
        "listing must not wait for failure detection"
    )
    detect_failure_quickly(monkeypatch)
    remedy = f"{restore} --host-is-off"
    advice = f"{restore} --start' (add --host-is-off"
    assert advice in await pair.run("vm recover db --host-is-off", 1)
    assert advice in await pair.run("vm backup restore db --keep-identity", 1)
    assert "--host-is-off confirms that the host is off" in await pair.run(f"{restore} --yes", 1)
    assert "not on node1" in await pair.run(f"{remedy} --from node1 --yes", 1)
    assert "would be restored" in await pair.run(f"{remedy} --dry-run")

    await client.delete_vm("db", force=True)  # cannot complete, and must not block the restore
    options = {"name": "db", "replace": True, "host_is_off": True, "from_node": "node2"}
    task = partial(pair.task, "backup", state="restored", start=True, **options)
    assert (await task(check=True))["changed"]
    assert (await client.vm("db")).node == "node2"
    assert [(await task())["changed"] for _ in range(2)] == [True, False]
    new = await client.vm("db")
    assert (new.node, new.status.state) == ("node1", VmState.RUNNING)
    assert (new.uuid, new.spec.nics, new.spec.disks) == (vm.uuid, vm.spec.nics, vm.spec.disks)
    assert content.DiskContent(pair.layout("node1").vm(vm.uuid).disk).blocks() == saved
    assert pair.first.state.vms[vm.uuid].permit_epoch == 1
    assert "host_is_off=node2" in await pair.run("audit list -o json")


@pytest.mark.real_time
async def test_the_old_host_keeps_its_disks_and_reports_the_split_brain(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = pair.client
    vm = await pair.vm("db", "node2", disks=(DiskSpec(volume="data", size_mib=4),))
    await client.backup_vm("db")
    old_disk = pair.layout("node2").vm(vm.uuid).disk
    content.write(old_disk, 3 * MIB, b"after the backup")
    latest = content.DiskContent(old_disk).blocks()
    await pair.stop_second()
    detect_failure_quickly(monkeypatch)
    await pair.run("vm backup restore db --replace --host-is-off --start --yes")
    assert "split brain" not in await pair.run("status")

    await pair.start_second()
    await pair.until(lambda state: not any(old.awaited for old in state.old_disks.values()))
    (old,) = await client.old_disks()
    assert [Path(path).name for path in old.paths] == ["root.qcow2", "data.qcow2"]
    assert content.DiskContent(Path(old.paths[0])).blocks() == latest
    for command in ("status", "vm show db", "vm old-disk list"):
        assert "split brain" in await pair.run(command), command
    assert "split brain" in await pair.run("doctor --no-probe", None)
    assert (await pair.run("audit list -o json")).count("still_ran_on=node2") == 1
    metrics = partial(pair.cluster["node1"].daemon.runtime.pipeline.metrics_text, local())
    assert b"blixard_cluster_split_brains 1.0" in await metrics()
    await client.delete_old_disk(old.id)
    await pair.until(lambda state: not state.old_disks)
    assert b"blixard_cluster_split_brains 0.0" in await metrics()
    assert "split brain" not in await pair.run("vm show db")


async def test_all_vms_of_a_node_fail_over_to_a_cordoned_node(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = pair.client
    web, _ = [await pair.vm(name, "node2", protect=REPLICATED) for name in ("web", "mail")]
    await pair.vm("bare", "node2")
    assert "keeps its replicas of VMs mail, web" in await pair.run("node cordon node1")
    assert "keeps its replicas of VMs mail, web" in await pair.run("node plan node1")
    await pair.stop_second()
    detect_failure_quickly(monkeypatch)
    planned = await pair.run("vm recover web --force --dry-run")
    assert "would fail over to node1" in planned
    assert "requires host_is_off" in planned
    assert "--from" in await pair.run("vm recover --all", 2)
    assert "no node node9" in await pair.run("vm recover --all --from node9", 1)
    planned = await pair.run("vm recover --all --from node2 --force --dry-run", 1)
    assert planned.count("would fail over") == 2

    options = {"all": True, "from_node": "node2", "host_is_off": True, "force": True}
    done = await pair.task("vm_recover", fails=True, **options)
    assert (done["changed"], list(done["failures"])) == (True, ["bare"])
    assert {(vm["node"], vm["status"]["state"]) for vm in done["vms"]} == {("node1", "running")}
    assert (await client.vm("web")).uuid == web.uuid
    await client.delete_vm("bare", force=True)
    assert not (await pair.task("vm_recover", **options))["changed"]


async def test_a_failover_names_a_newer_backup_and_does_not_wait_for_a_hung_store(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    vm = await pair.vm("web", "node2", protect=REPLICATED)
    backup = await pair.client.backup_vm("web")
    pair.layout("node2").vm(vm.uuid).disk.unlink()
    assert f"restore web {backup.id} --store nas" in await pair.run("vm recover web --dry-run")

    async def hangs(*_: object, **__: object) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr("blixard.backups.store_handle.StoreHandle.run", hangs)
    monkeypatch.setattr(newer_backups, "LOOKUP_SECONDS", 0.01)
    assert "web is running on node1" in await pair.run("vm recover web")


async def test_a_removal_checks_the_disks_of_the_vms_that_lose_their_replica(pair: Pair) -> None:
    vm = await pair.vm("web", "node1", protect=REPLICATED)
    disk = pair.layout("node1").vm(vm.uuid).disk
    elsewhere = disk.rename(pair.root / "elsewhere")
    with pytest.raises(BlixardError, match=r"last copy of VM web \(node1 has lost") as caught:
        await pair.client.remove_member("node2")
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "data_lost")
    elsewhere.rename(disk)
    removed = await pair.task("member", name="node2", state="absent")
    assert removed["warnings"][0].startswith("no replica of VM web remains")
