"""Scheduled backups on complete daemons, interrupted by kill -9 and by a migration."""

from __future__ import annotations

import asyncio
import signal
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.backups.pruning import Pruner, PruneResult
from blixard.client.aio import AsyncClient
from blixard.model.schedule import BackupScheduleSpec, Retention, RunState, ScheduledVm
from blixard.model.vm import VmSpec, WaitCondition
from blixard.reconcile.backup import backup_operation
from blixard.reconcile.backup.schedule_loop import ScheduleLoop
from tests.collection.test_rolling_migration_live import put_vms
from tests.support.clusters.operated import OperatedCluster
from tests.support.programs.daemon import DaemonProcess, scratch_directory

pytestmark = pytest.mark.slow
HOURLY = BackupScheduleSpec(name="hourly", all_vms=True, every_seconds=3600)
# Kills the daemon once, when a backup's chunks are in the store but its manifest is not.
KILL_BEFORE_MANIFEST = """
import os, pathlib, signal
from blixard.backups import manifest
written, once = manifest.encode_manifest, pathlib.Path({once!r})
def dies(backup, cipher):
    if not once.exists():
        once.touch()
        os.kill(os.getpid(), signal.SIGKILL)
    return written(backup, cipher)
manifest.encode_manifest = dies
"""


async def wait_for_backups(client: AsyncClient) -> set[ScheduledVm]:
    """Wait until every VM has a backup, and return all VM states seen while waiting."""
    seen: set[ScheduledVm] = set()
    async with asyncio.timeout(120):
        while True:
            vms = (await client.backup_schedule(HOURLY.name)).vms
            seen |= set(vms)
            if all(vm.backup for vm in vms):
                return seen
            await asyncio.sleep(0.1)  # schedules cannot be watched


@pytest.mark.long
async def test_killed_daemon_retries_the_backup_after_a_restart(tmp_path: Path) -> None:
    (tmp_path / "disk").write_bytes(b"boot" * 1024)
    prelude = KILL_BEFORE_MANIFEST.format(once=str(tmp_path / "once"))
    settings = {"backup.stores": f"nas={tmp_path}/nas"}
    with (
        scratch_directory() as root,
        closing(DaemonProcess(root, settings=settings, prelude=prelude)) as daemon,
    ):
        await asyncio.to_thread(daemon.start)
        async with AsyncClient(daemon.endpoint) as client:
            await client.init_vm_backup_store("nas")
            await client.upload_image(tmp_path / "disk", "tiny", "1")
            await client.create_vm(VmSpec(name="web1", image="tiny", memory_mib=64))
            await client.wait_vm("web1", [WaitCondition.DEFINED])
            await client.set_backup_schedule(HOURLY)
        assert await asyncio.to_thread(daemon.wait) == -signal.SIGKILL
        await asyncio.to_thread(daemon.start)
        async with AsyncClient(daemon.endpoint) as client:
            seen = await wait_for_backups(client)
            verdicts = [backup async for backup in client.verify_vm_backups() if backup.backup]
    assert [verdict.problem for verdict in verdicts] == [""]
    failures = {vm.message for vm in seen if vm.state is RunState.FAILED}
    assert failures == {"blixardd on n1 was stopped or disconnected during the backup"}


async def test_each_node_backs_up_its_vms_including_a_migrated_vm(
    new_cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    started, migrated, take = asyncio.Event(), asyncio.Event(), backup_operation.take_backup

    async def delayed_backup(ports: Any, *arguments: Any, **options: Any) -> Any:
        if ports.node == "node1":
            started.set()
            await migrated.wait()
        return await take(ports, *arguments, **options)

    monkeypatch.setattr(backup_operation, "take_backup", delayed_backup)
    await new_cluster.start_voters(3)
    async with AsyncClient(new_cluster["node2"].endpoint, timeout=60) as client:
        await put_vms(client, new_cluster.root)
        unready = await client.set_backup_schedule(HOURLY, dry_run=True)
        assert sum("cannot take backups" in text for text in unready.warnings) == 3
        await client.init_vm_backup_store("nas")
        await client.set_backup_schedule(HOURLY)
        await asyncio.wait_for(started.wait(), 60)
        migration = await client.migrate_vm("web1", "node3")
        async for _ in client.follow_operation(migration.id):
            pass
        migrated.set()
        seen = await wait_for_backups(client)
        taken = sorted(
            (backup.name, backup.node, backup.schedule) for backup in await client.vm_backups()
        )
        pruned = await client.prune_backup_schedule(HOURLY.name, node="node3")
    nodes = (("db1", "node3"), ("web1", "node3"), ("web2", "node2"))
    assert taken == [(name, node, "hourly") for name, node in nodes]
    assert "the VM left node1 during the backup" in {vm.message for vm in seen}
    assert len(pruned.backups) == 3


async def test_one_node_prunes_a_store_after_the_backups_of_all_nodes(
    new_cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    prunings, run_pruner = list[PruneResult](), Pruner.run
    take, free_space = backup_operation.take_backup, ScheduleLoop._free_space
    night, last_node_prunes = 0, True

    def ended_runs() -> int:
        runs = (run for runs in new_cluster.state.runs.values() for run in runs)
        return sum(run.number == night and run.ended_ms > 0 for run in runs)

    async def node1_is_last(ports: Any, *arguments: Any, **options: Any) -> Any:
        if ports.node == "node1":
            await new_cluster.until(lambda: ended_runs() == 2)
            assert not prunings
        return await take(ports, *arguments, **options)

    async def free_space_or_skip(loop: ScheduleLoop, *arguments: Any, **options: Any) -> str:
        is_skipped = loop._ports.node == "node1" and not last_node_prunes
        return "" if is_skipped else await free_space(loop, *arguments, **options)

    def recording(pruner: Pruner) -> PruneResult:
        prunings.append(result := run_pruner(pruner))
        return result

    monkeypatch.setattr(backup_operation, "take_backup", node1_is_last)
    monkeypatch.setattr(ScheduleLoop, "_free_space", free_space_or_skip)
    monkeypatch.setattr(Pruner, "run", recording)
    await new_cluster.start_voters(3)
    async with AsyncClient(new_cluster["node2"].endpoint, timeout=60) as client:
        await put_vms(client, new_cluster.root)
        await client.init_vm_backup_store("nas")
        for night, last_node_prunes, count in ((1, True, 0), (2, True, 1), (3, False, 1)):  # noqa: B007
            prunings.clear()
            # A new interval makes a backup due now.
            spec = replace(HOURLY, every_seconds=night * 3600, keep=Retention(last=1))
            await client.set_backup_schedule(spec)
            await new_cluster.until(lambda: ended_runs() == 3)
            if count:
                await new_cluster.until(lambda: prunings)
            assert not any(vm.message for vm in (await client.backup_schedule(HOURLY.name)).vms)
            assert (len(prunings), len(await client.vm_backups())) == (count, 3)
