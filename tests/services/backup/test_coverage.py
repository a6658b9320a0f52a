"""A VM's last backup, and the warnings about changes that end its scheduled backups."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.backup_coverage import BackupCoverage
from blixard.model.vm import VmSpec
from blixard.services.watch.tracker import Tracker
from blixard.state.scope import Scope
from tests.services.backup.test_schedules import (
    ACME,
    create_vm,
    set_schedule,
    store_and_vm,
    wait_for_run,
)
from tests.services.watch.test_tracker import rows, update
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backup_operations import client_of
from tests.support.vm.backups import back_up

__all__ = ["store_and_vm"]

PROD = {"env": "prod"}
NIGHTLY: dict[str, Any] = {"labels": PROD, "at": ("02:30",)}


async def coverage(node: InProcessNode, name: str = "web1", **caller: Any) -> BackupCoverage:
    return (await client_of(node, **caller).vm(name)).status.backup


def ended(reply: Any) -> str:
    return "".join(text for text in reply.warnings if text.startswith("no schedule backs up"))


async def test_last_backup_follows_backups_and_deletions(node: InProcessNode) -> None:
    assert await coverage(node) == BackupCoverage()
    await set_schedule(node, all_vms=True, every_seconds=3600)
    scheduled = (await wait_for_run(node, 1)).backup
    assert (await coverage(node)).schedules == ("s",)
    manual = await back_up(node)
    await client_of(node).delete_backup_schedule("s")
    await client_of(node).rename_vm("web1", "web2")
    for newest in (manual.id, scheduled):
        assert (await coverage(node, "web2")).last.id == newest
        request = r.DeleteVmBackupsRequest(name="web2", backups=(newest,))
        await node.call("VmService/DeleteVmBackups", request)
    assert await coverage(node, "web2") == BackupCoverage()


async def test_only_leaving_the_last_schedule_warns(node: InProcessNode) -> None:
    await node.apply("web1", labels=PROD | {"tier": "db"})
    await set_schedule(node, **NIGHTLY)
    await set_schedule(node, "db", **NIGHTLY | {"labels": {"tier": "db"}})
    assert not ended(await node.apply("web1", labels=PROD))
    for dry_run in (True, False):
        reply = await node.apply("web1", labels={"owner": "dba"}, dry_run=dry_run)
        assert "schedule s selects the VMs with env=prod" in ended(reply)
    assert not ended(await node.apply("web1", labels={"owner": "ops"}))


async def test_transfer_to_another_tenant_warns(node: InProcessNode) -> None:
    await set_schedule(node, all_vms=True, at=("02:30",), tenant="default")
    request = r.UpdateVmRequest(spec=VmSpec(name="web1"), new_tenant="acme")
    assert "all VMs in tenant default" in ended(await node.call("VmService/UpdateVm", request))


async def test_restore_of_older_labels_warns(node: InProcessNode) -> None:
    await back_up(node)
    await node.apply("web1", labels=PROD)
    await set_schedule(node, **NIGHTLY)
    request = r.RestoreVmRequest(name="web1", replace=True, labels_from_backup=True, dry_run=True)
    assert any([ended(item) async for item in node.stream("VmService/RestoreVm", request)])


@pytest.mark.parametrize("change", [{"paused": True}, {"labels": {"env": "test"}}])
async def test_schedule_names_the_vms_that_it_leaves(
    node: InProcessNode, change: dict[str, Any]
) -> None:
    for name in ("db1", "db2"):
        await create_vm(node, name, labels=PROD)
    await set_schedule(node, **NIGHTLY)
    await set_schedule(node, "other", vms=("db2",), at=("02:30",))
    for dry_run in (True, False):
        assert "backs up db1 after" in ended(await set_schedule(node, **change, dry_run=dry_run))
    request = r.DeleteBackupScheduleRequest(name="other")
    reply = await node.call("BackupScheduleService/DeleteBackupSchedule", request)
    assert "backs up db2 after" in ended(reply)


async def test_tenant_sees_the_effect_of_a_hidden_schedule(node: InProcessNode) -> None:
    request = r.UpdateVmRequest(spec=VmSpec(name="web1", labels=PROD), new_tenant="acme")
    await node.call("VmService/UpdateVm", request)
    tracker, scope = Tracker([r.WatchKind.VMS]), Scope(["acme"])
    assert rows(update(tracker, scope.view(node.state)))["web1"].backup == BackupCoverage()
    await set_schedule(node, "hidden", **NIGHTLY)
    watched = rows(update(tracker, scope.view(node.state)))["web1"].backup
    assert watched == await coverage(node, **ACME) == BackupCoverage(scheduled=True)
    warning = ended(await node.apply("web1", labels={"a": "b"}, **ACME))
    assert "a schedule for all tenants" in warning and "hidden" not in warning
