"""Scheduled backups on real daemons: kill -9 in the middle of one, and a move."""

from __future__ import annotations

import asyncio
import signal
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.schedule import BackupScheduleSpec, RunState, ScheduledVm
from blixard.model.vm import VmSpec, WaitCondition
from blixard.reconcile.backup import scheduled_runs
from tests.collection.test_rolling_migration_live import Cluster, cluster, put_vms
from tests.support.programs.daemon import DaemonProcess, scratch_directory

__all__ = ["cluster"]

pytestmark = pytest.mark.long
HOURLY = BackupScheduleSpec(name="hourly", all_vms=True, every_seconds=3600)
# Once, when the pieces of a backup are in the store and its manifest is not.
DIES = """
import os, pathlib, signal
from blixard.backups import manifest
written, once = manifest.encode_manifest, pathlib.Path({once!r})
def dies(backup):
    if not once.exists():
        once.touch()
        os.kill(os.getpid(), signal.SIGKILL)
    return written(backup)
manifest.encode_manifest = dies
"""


async def until_all_have_one(client: AsyncClient) -> set[ScheduledVm]:
    """All that was seen of the VMs meanwhile."""
    seen: set[ScheduledVm] = set()
    async with asyncio.timeout(120):
        while True:
            vms = (await client.backup_schedule(HOURLY.name)).vms
            seen |= set(vms)
            if all(vm.backup for vm in vms):
                return seen
            await asyncio.sleep(0.1)  # a schedule tells when it is asked


async def test_a_daemon_that_is_killed_takes_the_backup_when_it_is_back(tmp_path: Path) -> None:
    (tmp_path / "disk").write_bytes(b"boot" * 1024)
    prelude = DIES.format(once=str(tmp_path / "once"))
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
            seen = await until_all_have_one(client)
            verdicts = [one async for one in client.verify_vm_backups() if one.backup]
    assert [one.problem for one in verdicts] == [""]
    failures = {vm.message for vm in seen if vm.state is RunState.FAILED}
    assert failures == {"blixardd on n1 was stopped or cut off meanwhile"}


async def test_each_node_takes_its_own_and_that_of_a_vm_that_comes(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    begun, moved, take = asyncio.Event(), asyncio.Event(), scheduled_runs.take_backup

    async def held(ports: Any, *arguments: Any, **more: Any) -> Any:
        if ports.node == "node1":
            begun.set()
            await moved.wait()
        return await take(ports, *arguments, **more)

    monkeypatch.setattr(scheduled_runs, "take_backup", held)
    async with AsyncClient(cluster.endpoints["node2"], timeout=60) as client:
        await put_vms(client, cluster.root)
        unready = await client.set_backup_schedule(HOURLY, dry_run=True)
        assert sum("can take no backups" in text for text in unready.warnings) == 3
        await client.init_vm_backup_store("nas")
        await client.set_backup_schedule(HOURLY)
        await asyncio.wait_for(begun.wait(), 60)
        move = await client.migrate_vm("web1", "node3")
        async for _ in client.follow_operation(move.id):
            pass
        moved.set()
        seen = await until_all_have_one(client)
        taken = sorted((one.name, one.node, one.schedule) for one in await client.vm_backups())
        pruned = await client.prune_backup_schedule(HOURLY.name, node="node3")
    nodes = (("db1", "node3"), ("web1", "node3"), ("web2", "node2"))
    assert taken == [(name, node, "hourly") for name, node in nodes]
    assert "the VM left node1 meanwhile" in {vm.message for vm in seen}
    assert len(pruned.backups) == 3
