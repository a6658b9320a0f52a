"""Commands run between a state backup and its restore, and the resumed cluster has their results.

All rows share one cluster and one restore, because a cluster for each row would take minutes.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from operator import attrgetter
from pathlib import Path
from typing import Any

import pytest

from blixard.client import aio
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.host.layout import Layout
from blixard.model.vm import VmSpec
from blixard.reconcile.pools.paths import DiskPaths
from blixard.schema.methods import METHODS, Effect
from blixard.state.activities.vm_activities import activities
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import disks_of
from blixard.state.pools.orphans import recorded_disks
from tests.daemon.recovery.catch_up_rows import ROWS, WITHOUT_ROW
from tests.support.clusters.etcd import etcd
from tests.support.clusters.operated import OperatedCluster, read_text, write_texts
from tests.support.clusters.state_restore import (
    EtcdCluster,
    EtcdRestore,
    RaftRestore,
    RolledBackLogs,
)
from tests.support.programs.daemon import scratch_directory

pytestmark = pytest.mark.slow

_COMPARED = {
    "vms": attrgetter("name", "node", "spec", "state", "disk_bytes", "snapshots", "created_at_ms"),
    "volumes": attrgetter("uuid", "node", "size_mib", "location.pool", "state"),
    "deleted_vms": attrgetter("vm.name", "expires_at_ms"),
    "old_disks": attrgetter("node", "paths"),
    "images": attrgetter("sha256", "placing"),
    "pools": attrgetter("id", "spec"),
    **dict.fromkeys(("networks", "security_groups", "device_classes", "policies", "quotas"), repr),
}


class Operator:
    """Runs the commands of rows. `called` has the names of the RPCs that clients have called."""

    def __init__(self, cluster: OperatedCluster, patch: pytest.MonkeyPatch) -> None:
        self.cluster, self.called, open_wire = cluster, set[str](), aio.open_wire

        def recording(call: Any) -> Any:
            def record(method: Any, *args: Any, **options: Any) -> Any:
                self.called.add(method.name)
                return call(method, *args, **options)

            return record

        def open_recording(*args: Any) -> Any:
            wire = open_wire(*args)
            wire.unary, wire.stream = recording(wire.unary), recording(wire.stream)
            return wire

        patch.setattr(aio, "open_wire", open_recording)

    async def run(self, name: str, commands: str) -> None:
        lines = commands.replace("@", name).replace("~", str(self.cluster.root)).split(";")
        for line in filter(None, map(str.strip, lines)):
            if line.startswith("!"):
                method, argument = line[1:].split()
                await getattr(self, method)(argument)
            else:
                await self.cluster.run(line)
            await self.cluster.until(lambda: is_idle(self.cluster.state))

    async def make_directory(self, path: str) -> None:
        (self.cluster.root / path).mkdir()

    async def replicate(self, name: str) -> None:
        await self.cluster.replicate(name)

    async def apply(self, name: str) -> None:
        async with aio.AsyncClient(self.cluster["node1"].endpoint) as client:
            await client.apply_vm(VmSpec(name=name, labels={"a": "b"}), update_mask=["labels"])

    async def lose_volume(self, name: str) -> None:
        self.cluster.files(name)[1].unlink()
        await self.cluster.client.list_recovery_points(name)

    async def fail_over(self, name: str) -> None:
        node = self.cluster.vm(name).node
        await self.cluster.lose(node)
        await self.cluster.run(f"vm recover {name} --from {node} --host-is-off")
        await self.cluster.bring_back(node)

    async def return_to_old_disk(self, name: str) -> None:
        await self.run(name, f"vm stop @ --force; vm recover @ --old-disk {self._old_disk(name)}")

    async def delete_old_disk(self, name: str) -> None:
        await self.cluster.run(f"vm old-disk delete {self._old_disk(name)} --data-lost --yes")

    def _old_disk(self, name: str) -> str:
        return next(key for key, old in self.cluster.state.old_disks.items() if old.name == name)


def is_idle(state: ClusterState) -> bool:
    vms = state.vms.values()
    disks = (disk for vm in vms for disk in disks_of(state, vm))
    return not (
        any(activities(state, vm) or not vm.settled or vm.detaching for vm in vms)
        or any(
            d.location.obsolete is not None or d.location.pool != d.requested_pool for d in disks
        )
        or any(old.awaited or old.deleting for old in state.old_disks.values())
        or any(operation.leftovers for operation in state.operations.values())
        or not all(volume.settled for volume in state.volumes.values())
    )


def records(state: ClusterState) -> dict[tuple[str, str], object]:
    return {("retention", ""): state.vm_retention_seconds} | {
        (table, key): compared(record)
        for table, compared in _COMPARED.items()
        for key, record in getattr(state, table).items()
    }


def disk_files(cluster: OperatedCluster) -> list[Path]:
    return [
        DiskPaths(cluster.state, disk.node, Layout(cluster[disk.node].data_dir)).disk(disk)
        for _, disk in sorted(recorded_disks(cluster.state).items())
    ]


async def running_guests(cluster: OperatedCluster) -> set[object]:
    return {
        (name, domain.name, domain.pid, domain.running_revision, domain.volumes)
        for name, host in cluster.hosts.items()
        for domain in await host.backend.observe_all()
        if domain.state is DomainState.RUNNING
    }


async def check_table(restore: RaftRestore, patch: pytest.MonkeyPatch) -> None:
    cluster, operator = restore.cluster, Operator(restore.cluster, patch)
    (cluster.root / "other.img").write_bytes(b"y" * 65536)
    (cluster.root / "policy").write_text(
        'forbid (principal, action == Action::"VmService/ExecInVm", resource);'
    )
    await cluster.add_hosts("node2", "node3")
    await cluster.add_shared_pool()
    await cluster.run("cluster retention --keep 1d")
    for name, row in ROWS.items():
        await cluster.add_vm(name, node=row.node)
        await operator.run(name, row.before)
    purged = cluster.vm("recreated").uuid
    await restore.save()
    operator.called.clear()
    for name, row in ROWS.items():
        await operator.run(name, row.after)
    called = set(operator.called)
    expected, guests = records(cluster.state), await running_guests(cluster)
    texts = write_texts(disk_files(cluster), "last write")

    await restore.restore("node3", "node2")
    plan = await cluster.run("cluster recovery resume")
    assert "VM migrated has moved from node1 to node2" in plan
    # No data tells of a purge, so the VM is back without disks, and its successor has the name.
    (undecided,) = (await cluster.client.recovery_plan()).undecided
    assert f"VM recreated-{purged[:8]} were lost, or deleted" in undecided
    await cluster.run(f"vm delete recreated-{purged[:8]}")
    assert records(cluster.state) == expected
    assert await running_guests(cluster) == guests
    assert list(map(read_text, disk_files(cluster))) == texts
    changing = {method.name for method in METHODS if method.effect is not Effect.READ}
    assert changing - called == set(" ".join(WITHOUT_ROW.values()).split())


@pytest.mark.parametrize("method", [RaftRestore, RolledBackLogs])
async def test_last_write_is_in_use(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, method: type[RaftRestore]
) -> None:
    await check_table(method(cluster), monkeypatch)


@pytest.fixture
async def on_etcd(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> AsyncIterator[EtcdRestore]:
    with etcd(tmp_path) as server, scratch_directory() as root:
        cluster = EtcdCluster(root, monkeypatch, server)
        try:
            await cluster.open()
            yield EtcdRestore(cluster)
        finally:
            await cluster.close()


@pytest.mark.long
async def test_last_write_is_in_use_with_etcd(
    on_etcd: EtcdRestore, monkeypatch: pytest.MonkeyPatch
) -> None:
    await check_table(on_etcd, monkeypatch)


@pytest.mark.long
async def test_etcd_restore_repeats_no_revert_and_revives_no_token(on_etcd: EtcdRestore) -> None:
    cluster = on_etcd.cluster
    await cluster.add_hosts("node2")
    await cluster.add_vm("db", node="node2")
    await cluster.run("vm snapshot create db pre")
    await cluster.run("token create --name leaked --role admin")
    await cluster["node2"].stop()
    await cluster.run("vm snapshot revert db pre --yes --no-wait")
    await on_etcd.save()
    assert cluster.vm("db").reverting_to
    await cluster.bring_back("node2")
    await cluster.until(lambda: cluster.vm("db").settled)
    data = cluster.write("db", "after the revert")
    await on_etcd.restore("node2")
    await cluster.run("cluster recovery resume")
    await cluster.assert_runs_with("db", data)
    assert [token.revoked for token in cluster.state.tokens.values()] == [True]
