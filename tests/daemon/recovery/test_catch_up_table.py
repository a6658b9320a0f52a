"""Commands run between a state backup and its restore, and the resumed cluster has their results.

The rows of a table share a cluster and a restore, because a cluster for each would take minutes.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from operator import attrgetter
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.host.layout import Layout
from blixard.model.base import Value
from blixard.reconcile.pools.paths import DiskPaths
from blixard.schema.methods import METHODS, Effect
from blixard.services.base.call import Call
from blixard.services.pipeline import Pipeline
from blixard.state.cluster import ClusterState
from blixard.state.pools.orphans import recorded_disks
from tests.daemon.recovery.catch_up_operator import Operator
from tests.daemon.recovery.catch_up_rows import NOT_ON_ETCD, TABLES, Row, Table
from tests.daemon.recovery.catch_up_servers import OperatorWithServers
from tests.support.clusters.etcd import etcd
from tests.support.clusters.operated import OperatedCluster, read_text, write_texts
from tests.support.clusters.state_restore import (
    EtcdCluster,
    EtcdRestore,
    RaftRestore,
    RolledBackLogs,
)
from tests.support.clusters.stray_data import trash_of
from tests.support.programs.daemon import scratch_directory

pytestmark = pytest.mark.slow

_COMPARED = {
    "vms": attrgetter("name", "node", "spec", "state", "disk_bytes", "snapshots", "created_at_ms"),
    "volumes": attrgetter("uuid", "node", "size_mib", "location.pool", "state"),
    "deleted_vms": attrgetter("vm.name", "expires_at_ms"),
    "old_disks": attrgetter("node", "paths"),
    # A prefetch is omitted, because its record ends whenever the transfer does.
    "images": attrgetter("sha256", "placed.replicas", "placed.pins", "metadata"),
    "platforms": repr,
    "pools": attrgetter("id", "spec"),
    **dict.fromkeys(("networks", "security_groups", "device_classes", "policies", "quotas"), repr),
}


def record_calls(patch: pytest.MonkeyPatch) -> set[str]:
    """Return a set that collects the RPCs which a node has answered, other than dry runs."""
    called, unary, stream = set[str](), Pipeline.unary, Pipeline.stream

    def record(call: Call, reply: Value) -> Value:
        if not getattr(call.request, "dry_run", False):
            called.add(call.method.name)
        return reply

    async def recording_unary(pipeline: Pipeline, call: Call) -> Value:
        return record(call, await unary(pipeline, call))

    async def recording_stream(pipeline: Pipeline, call: Call) -> AsyncIterator[Value]:
        async with aclosing(stream(pipeline, call)) as items:
            async for item in items:
                yield record(call, item)

    patch.setattr(Pipeline, "unary", recording_unary)
    patch.setattr(Pipeline, "stream", recording_stream)
    return called


def required_calls(table: Table) -> set[str]:
    """Return the RPCs that a table must call. `GUESTS` has those that no other table names."""
    changing = {method.name for method in METHODS if method.effect is not Effect.READ}
    named = {name for each in TABLES.values() for name in each.calls.split()}
    return set(table.calls.split()) or changing - named


def settings(state: ClusterState) -> dict[str, object]:
    """Return what no data describes."""
    return {
        "placement_rules": state.placement_rules,
        "image_rules": state.image_rules,
        "notifications": set(state.notifications.targets),
        **{
            table: set(getattr(state, table))
            for table in ("schedules", "offsite_copies", "bmcs", "cordons")
        },
    }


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
        if host.daemon
        for domain in await host.backend.observe_all()
        if domain.state is DomainState.RUNNING
    }


async def outside_the_state(cluster: OperatedCluster) -> tuple[object, ...]:
    backups = {backup.id for backup in await cluster.client.vm_backups(store="nas")}
    return await running_guests(cluster), backups, trash_of(cluster)


def missing_image_replicas(cluster: OperatedCluster) -> list[tuple[str, str]]:
    return [
        (key, node)
        for key, image in cluster.state.images.items()
        for node in image.holders
        if not any((cluster[node].data_dir / "images").rglob(image.sha256))
    ]


async def prepare(operator: Operator, rows: dict[str, Row]) -> None:
    cluster = operator.cluster
    (cluster.root / "other.img").write_bytes(b"y" * 65536)
    (cluster.root / "policy").write_text(
        'forbid (principal, action == Action::"VmService/ExecInVm", resource);'
    )
    await cluster.add_hosts("node2", "node3")
    await cluster.add_shared_pool()
    await cluster.run("cluster retention --keep 1d")
    for name, row in rows.items():
        await cluster.add_vm(name, node=row.node)
        await operator.run(name, row.before)


async def check_table(restore: RaftRestore, table: Table, patch: pytest.MonkeyPatch) -> None:
    cluster, is_etcd = restore.cluster, isinstance(restore, EtcdRestore)
    rows = {name: row for name, row in table.rows.items() if not (is_etcd and row.needs_raft)}
    operator = OperatorWithServers(cluster, patch)
    with operator.cleanup:
        await prepare(operator, rows)
        await restore.save()
        saved, called = settings(cluster.state), record_calls(patch)
        for name, row in rows.items():
            await operator.run(name, row.after)
        missing = required_calls(table) - called - set(NOT_ON_ETCD if is_etcd else ())
        assert not missing, "add a row to catch_up_rows.py"
        lost, outside = cluster.state, await outside_the_state(cluster)
        assert {key for key in saved if settings(lost)[key] != saved[key]} == {*table.reset.split()}
        texts = write_texts(disk_files(cluster), "last write")

        await restore.restore(*sorted({*lost.members} - {"node1"}, reverse=True))
        await cluster.run("cluster recovery resume")
        for name, row in rows.items():
            await operator.run(name, row.repeat)
        state, plan = cluster.state, await cluster.client.recovery_plan()
        assert (plan.undecided, plan.awaited_nodes, plan.awaited_pools) == ((), (), ())
        assert len(state.history_gaps) == 1, "the restore was reported twice"
        assert records(state) == records(lost)
        assert list(map(read_text, disk_files(cluster))) == texts
        assert await outside_the_state(cluster) == outside
        assert settings(state) == saved and state.maintenance_lock is None
        assert state.ha_disarmed == any(vm.spec.ha == "restart" for vm in state.vms.values())
        assert all(token.revoked for token in state.tokens.values())
        assert not {*state.enrolments} & {*lost.enrolments}
        await cluster.until(lambda: not missing_image_replicas(cluster))


@pytest.mark.parametrize(
    ("method", "table"),
    [
        (RaftRestore, "guests"),
        (RolledBackLogs, "guests"),
        (RaftRestore, "resources"),
    ],
)
async def test_last_write_is_in_use(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, method: type[RaftRestore], table: str
) -> None:
    await check_table(method(cluster), TABLES[table], monkeypatch)


@pytest.mark.long
@pytest.mark.parametrize("table", ["operations", "members", "servers"])
async def test_last_write_is_in_use_in_real_time(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, table: str
) -> None:
    await check_table(RaftRestore(cluster), TABLES[table], monkeypatch)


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
@pytest.mark.parametrize("table", TABLES)
async def test_last_write_is_in_use_with_etcd(
    on_etcd: EtcdRestore, monkeypatch: pytest.MonkeyPatch, table: str
) -> None:
    await check_table(on_etcd, TABLES[table], monkeypatch)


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
