"""The verdicts of backups, and how lists, restores, retention and deletions use them."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from blixard.backups.keys import create_key
from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import Code, Reason
from blixard.model.recovery_point import PointKind, PointVerdict
from blixard.model.schedule import Retention
from blixard.model.vm import DesiredState, WaitCondition
from tests.services.backup.test_schedules import (
    audit_lines,
    prune,
    run_hourly,
    set_schedule,
    stored_backups,
)
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backup_operations import client_of
from tests.support.vm.backups import (
    back_up,
    delete,
    disk,
    disks,
    expect_error,
    limit_backups,
    list_backups,
    restore,
    store_files,
    store_path,
    verify_backups,
)
from tests.support.waiting import until
from tests.system.permissions.test_actions import set_policy


@pytest.fixture
def key(tmp_path: Path) -> Path:
    create_key(tmp_path / "key")
    return tmp_path / "key"


async def drill(node: InProcessNode, command: str) -> None:
    request = r.DrillVmBackupRequest("web1", command=(command,))
    operation = (await node.call("VmService/DrillVmBackup", request)).operation
    await node.until(lambda: node.state.backup_operations[operation.id].ended)


async def drilled_backup(node: InProcessNode, command: str) -> str:
    backup = await back_up(node)
    await drill(node, command)
    return backup.id


async def ranked(node: InProcessNode) -> list[tuple[str, PointVerdict]]:
    points = (await client_of(node).list_recovery_points("web1", timeout_seconds=600)).points
    return [(point.id or point.kind, point.verdict) for point in points]


async def stop(node: InProcessNode) -> None:
    await node.apply(state=DesiredState.STOPPED)
    await node.wait("web1", WaitCondition.STOPPED)


async def test_verdicts_survive_the_cluster(node: InProcessNode, other: InProcessNode) -> None:
    passed, verified = await drilled_backup(node, "true"), (await back_up(node)).id
    failed = await drilled_backup(node, "false")
    await verify_backups(node)
    backups = [
        (verified, PointVerdict.VERIFIED),
        (passed, PointVerdict.DRILL_PASSED),
        (failed, PointVerdict.DRILL_FAILED),
    ]
    assert await ranked(node) == [(PointKind.DISKS, PointVerdict.UNCHECKED), *backups]
    assert await ranked(other) == backups
    assert (await restore(other, new_identity=True, dry_run=True)).backup == verified
    await drill(node, "true")
    assert (await ranked(other))[0] == (failed, PointVerdict.DRILL_PASSED)
    await client_of(node).delete_vm_backups([passed, verified, failed])
    assert not store_files(store_path(node), "findings")


async def test_restore_skips_a_bad_backup_and_says_why(node: InProcessNode) -> None:
    good, expected = await back_up(node), disks(node)
    assert "is the newest good" in (await restore(node, new_name="x", dry_run=True)).selection
    content.write(disk(node), 0, b"does not boot")
    bad = await drilled_backup(node, "false")
    await stop(node)
    restored, listing = await restore(node, replace=True), await list_backups(node, "web1")
    assert (restored.backup, listing.best_backup, disks(node)) == (good.id, good.id, expected)
    assert not listing.default_backup
    assert f"{bad} failed its restore drill. To restore that backup" in restored.selection
    assert restored.warnings == listing.warnings == (restored.selection,)

    await delete(node, good)
    assert "has no good backup" in (await expect_error(restore(node, replace=True))).message
    assert not (await list_backups(node, "web1")).best_backup
    explicit = await restore(node, backup=bad, replace=True)
    assert explicit.warnings == (f"backup {bad} failed its restore drill",)


@pytest.mark.long
async def test_retention_keeps_the_drilled_backup_even_at_the_quota(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.backup.schedule_loop.MAX_INTERVAL_SECONDS", 0.05)
    await limit_backups(node, backups=2)
    await set_schedule(node, vms=("web1",), every_seconds=3600, keep=Retention(last=2))
    taken = []
    for number, command in enumerate(["true", "false", "false", "false"], 1):
        taken += await run_hourly(node, range(number, number + 1))
        await drill(node, command)
    assert await prune(node) == {taken[0]: "last passed drill", taken[2]: "last", taken[3]: "last"}
    await drill(node, "true")
    await prune(node)
    assert await stored_backups(node) == taken[2:]


async def test_deleting_the_best_copy_needs_the_override(node: InProcessNode) -> None:
    older, best = await back_up(node), await back_up(node)
    disk(node).unlink()
    error = await expect_error(delete(node, older, best))
    assert (error.field, error.reason) == ("data_lost", Reason.BEST_RECOVERY_POINT)
    assert (await delete(node, older)).deleted == (older.id,)
    reply = await client_of(node).delete_vm_backups([best.id], data_lost=True)
    assert reply.deleted == (best.id,)
    assert f"vm/web1 deleted (data_lost) store=nas backup={best.id}" in await audit_lines(node)


async def test_forged_finding_is_ignored(node: InProcessNode) -> None:
    backup = await back_up(node)
    await verify_backups(node)
    (finding,) = store_files(store_path(node), "findings")
    finding.with_name(finding.name.replace(".verified.", ".source_damaged.")).touch()
    assert (await ranked(node))[1] == (backup.id, PointVerdict.VERIFIED)


async def test_result_that_only_the_state_has_is_used_and_saved(node: InProcessNode) -> None:
    failed = await drilled_backup(node, "false")
    await node.stop()
    shutil.rmtree(store_path(node) / "findings")
    await node.start()
    assert (await ranked(node))[1] == (failed, PointVerdict.DRILL_FAILED)
    await until(lambda: store_files(store_path(node), "findings"))


async def test_list_respects_tenants_and_policies(node: InProcessNode) -> None:
    await back_up(node)
    stranger = client_of(node, Role.OPERATOR, ("acme",))
    error = await expect_error(stranger.list_recovery_points("web1", timeout_seconds=600))
    assert error.code is Code.NOT_FOUND
    await set_policy(
        node, 'forbid (principal, action == Action::"VmService/ListVmBackups", resource);'
    )
    reply = await client_of(node, Role.OPERATOR).list_recovery_points("web1", timeout_seconds=600)
    assert [point.kind for point in reply.points] == [PointKind.DISKS]
    assert "policies deny access" in reply.warnings[0]
