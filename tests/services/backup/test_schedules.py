"""Backup schedules on an in-process node, with a real store and a clock that tests advance."""

from __future__ import annotations

import asyncio
import shutil
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.backups.pruning import Pruner, PruneResult
from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.requests import policies as g
from blixard.model.schedule import (
    BackupScheduleSpec,
    EndRun,
    PutSchedule,
    Retention,
    RunRecord,
    RunState,
    ScheduledVm,
)
from blixard.model.vm import WaitCondition
from blixard.reconcile.backup import backup_operation
from blixard.reconcile.backup.schedule_loop import ScheduleLoop
from blixard.scheduler.backup.ownership import is_owned_by_schedule
from blixard.state.backup.schedules import last_run
from tests.support.clusters.in_process_node import CALL_KEYWORDS, ROLES, InProcessNode
from tests.support.vm import live_copies
from tests.support.vm.backups import (
    BLOCK,
    back_up,
    disk,
    init,
    limit_backups,
    list_backups,
    seeded_bytes,
    store_path,
)

HOUR = 3_600_000
ACME: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}


@pytest.fixture(autouse=True)
async def store_and_vm(node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """A store, and the VM web1."""
    monkeypatch.setattr("blixard.reconcile.backup.schedule_loop.MAX_INTERVAL_SECONDS", 0.05)
    monkeypatch.setattr("blixard.reconcile.backup.schedule_loop.MIN_INTERVAL_SECONDS", 0.01)
    await init(node)
    await create_vm(node, "web1")


async def create_vm(node: InProcessNode, name: str, **overrides: Any) -> None:
    await node.apply(name, image="tiny:1", memory_mib=64, **overrides)
    await node.wait(name, WaitCondition.DEFINED)


async def set_schedule(
    node: InProcessNode, name: str = "s", **overrides: Any
) -> r.BackupScheduleReply:
    """Set the given fields of a schedule."""
    call_options = {key: overrides.pop(key) for key in CALL_KEYWORDS if key in overrides}
    own = {key: overrides.pop(key) for key in ("tenant", "dry_run") if key in overrides}
    spec = BackupScheduleSpec(name=name, **overrides)
    request = r.SetBackupScheduleRequest(spec=spec, update_mask=tuple(overrides), **own)
    return await node.call("BackupScheduleService/SetBackupSchedule", request, **call_options)


async def wait_for_run(
    node: InProcessNode, number: int, vm: str = "web1", name: str = "s"
) -> RunRecord:
    """Wait until the run with that number has ended."""

    def ended() -> bool:
        run = last_run(node.state, name, node.vm(vm).uuid)
        return run is not None and run.number >= number and bool(run.ended_ms)

    await node.until(ended)
    run = last_run(node.state, name, node.vm(vm).uuid)
    assert run is not None and run.number == number
    return run


async def run_hourly(node: InProcessNode, numbers: range) -> list[str]:
    """Advance the clock by an hour for each run, and return the IDs of the backups."""
    taken = []
    for number in numbers:
        node.clock_offset_ms += HOUR * (number > 1)
        taken.append((await wait_for_run(node, number)).backup)
    return taken


async def vm_status(node: InProcessNode) -> ScheduledVm:
    request = r.GetBackupScheduleRequest(name="s")
    return (await node.call("BackupScheduleService/GetBackupSchedule", request)).schedule.vms[0]


async def stored_backups(node: InProcessNode) -> list[str]:
    reply = await node.call("VmService/ListVmBackups", r.ListVmBackupsRequest())
    return [backup.id for backup in reply.backups]


async def prune(
    node: InProcessNode, *, dry_run: bool = False, **call_options: Any
) -> dict[str, str]:
    request = r.PruneBackupScheduleRequest(name="s", dry_run=dry_run)
    reply = await node.call("BackupScheduleService/PruneBackupSchedule", request, **call_options)
    return {backup.backup.id: " ".join(backup.kept_by) for backup in reply.backups}


async def audit_lines(node: InProcessNode) -> list[str]:
    events = node.stream("AuditService/ListAuditEvents", r.ListAuditEventsRequest())
    return [" ".join((event.event.resource, *event.event.fields)) async for event in events]


async def test_schedule_takes_backups_and_prunes_only_its_own(node: InProcessNode) -> None:
    manual = await back_up(node)
    await set_schedule(node, "other", vms=("web1",), every_seconds=86400)
    others = (await wait_for_run(node, 1, name="other")).backup
    await set_schedule(node, all_vms=True, every_seconds=3600, keep=Retention(last=2))
    first, *later = await run_hourly(node, range(1, 4))
    assert set(await stored_backups(node)) == {manual.id, others, *later}
    log = await audit_lines(node)
    assert f"vm/web1 schedule=s backup={first}" in log
    assert any("deleted" in line and first in line for line in log)
    assert any(line.startswith("schedule/s created all_vms=true") for line in log)


async def test_live_restore_keeps_its_backup_and_delays_its_own(node: InProcessNode) -> None:
    await set_schedule(node, all_vms=True, every_seconds=3600, keep=Retention(last=1))
    (restored,) = await run_hourly(node, range(1, 2))
    await live_copies.begin(node, new_name="copy")
    await run_hourly(node, range(2, 3))
    assert (await prune(node))[restored] == "live restore"
    assert (await vm_status(node)).message == "the live restore of VM copy has to finish first"
    await live_copies.finish(node, "copy")
    assert (await wait_for_run(node, 1, "copy")).backup
    assert (await prune(node))[restored] == ""


async def test_failure_is_reported_and_counted_until_a_run_succeeds(node: InProcessNode) -> None:
    await set_schedule(node, all_vms=True, every_seconds=3600, keep=Retention(last=1))
    good = (await wait_for_run(node, 1)).backup
    unmounted = store_path(node).rename(node.root / "unmounted")
    node.clock_offset_ms += 3 * HOUR
    await wait_for_run(node, 2)
    vm = await vm_status(node)
    assert (vm.state, vm.overdue, vm.backup) == (RunState.FAILED, True, good)
    assert str(store_path(node)) in vm.message
    page = (await node.pipeline.metrics_text(ROLES[Role.ADMIN])).decode()
    assert 'blixard_cluster_backups_overdue{schedule="s"} 1.0' in page
    assert 'blixard_cluster_scheduled_vms{schedule="s",state="failed"} 1.0' in page

    unmounted.rename(store_path(node))
    node.clock_offset_ms += 60_000
    await node.until(lambda: node.state.runs[node.vm("web1").uuid][0].backup != good)
    vm = await vm_status(node)
    assert (vm.state, vm.overdue, vm.message) == (RunState.WAITING, False, "")
    assert await stored_backups(node) == [vm.backup]
    await node.call(
        "BackupScheduleService/DeleteBackupSchedule", r.DeleteBackupScheduleRequest("s")
    )
    assert b'schedule="s"' not in await node.pipeline.metrics_text(ROLES[Role.ADMIN])
    assert await stored_backups(node) == [vm.backup]


async def test_node_takes_at_most_two_backups_at_a_time(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    names, gate, take_backup = (
        ("web1", "web2", "web3"),
        asyncio.Event(),
        backup_operation.take_backup,
    )

    async def gated_backup(*arguments: Any, **overrides: Any) -> Any:
        await gate.wait()
        return await take_backup(*arguments, **overrides)

    monkeypatch.setattr(backup_operation, "take_backup", gated_backup)
    for name in names[1:]:
        await create_vm(node, name)
    await set_schedule(node, all_vms=True, every_seconds=3600)
    await node.until(lambda: len(node.state.runs) >= 2)
    gate.set()
    first, second, third = [await wait_for_run(node, 1, name) for name in names]
    assert third.began_ms >= min(first.ended_ms, second.ended_ms)
    assert len(await stored_backups(node)) == 3


async def test_the_store_is_pruned_once_after_the_last_backup_of_a_run(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    names, results, run = ("web1", "web2", "web3"), list[PruneResult](), Pruner.run

    def recording(pruner: Pruner) -> PruneResult:
        results.append(run(pruner))
        return results[-1]

    monkeypatch.setattr(Pruner, "run", recording)
    for name in names[1:]:
        await create_vm(node, name)
    for number in (1, 2):
        for name in names:
            content.write(disk(node, name), 0, seeded_bytes((name, number)))
        node.clock_offset_ms += HOUR
        await set_schedule(node, all_vms=True, every_seconds=3600, keep=Retention(last=1))
        for name in names:
            assert not (await wait_for_run(node, number, name)).message
    (result,) = results
    assert result.freed_bytes >= len(names) * BLOCK
    assert len(await stored_backups(node)) == len(names)


async def test_backup_completed_before_a_crash_is_not_taken_again(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    try_propose, end_withheld = ScheduleLoop._try_propose, asyncio.Event()

    async def never_ends(loop: ScheduleLoop, body: Any) -> bool:
        if isinstance(body, EndRun):
            end_withheld.set()
            await asyncio.Future()
        return await try_propose(loop, body)

    with monkeypatch.context() as patched:
        patched.setattr(ScheduleLoop, "_try_propose", never_ends)
        await set_schedule(node, all_vms=True, every_seconds=3600)
        await asyncio.wait_for(end_withheld.wait(), 60)
        assert (await vm_status(node)).state is RunState.RUNNING
        await node.stop()
    await node.start()
    run = await wait_for_run(node, 1)
    assert (await stored_backups(node), run.failures) == ([run.backup], 0)


async def test_prune_on_request_matches_its_dry_run(node: InProcessNode) -> None:
    await set_schedule(node, all_vms=True, every_seconds=3600)
    first, second, third = await run_hourly(node, range(1, 4))
    await set_schedule(node, paused=True, keep=Retention(last=2))
    verdicts = {first: "", second: "last", third: "last"}
    assert await prune(node, dry_run=True) == verdicts
    assert await stored_backups(node) == [first, second, third]
    assert await prune(node) == verdicts
    assert await stored_backups(node) == [second, third]


async def test_newest_complete_backup_is_kept_if_a_newer_one_is_damaged(
    node: InProcessNode,
) -> None:
    await set_schedule(node, all_vms=True, every_seconds=3600)
    first, second = await run_hourly(node, range(1, 3))
    packs = store_path(node) / "packs"
    before = shutil.copytree(packs, node.root / "before")
    content.write(disk(node), 0, b"news" * 99)
    (third,) = await run_hourly(node, range(3, 4))
    shutil.rmtree(packs)
    before.rename(packs)
    await set_schedule(node, paused=True, keep=Retention(last=1))
    assert await prune(node) == {first: "", second: "last", third: "damaged"}


async def test_omitted_fields_are_kept_and_equal_values_change_nothing(node: InProcessNode) -> None:
    when = {"at": ("9pm, 2:30",), "weekdays": ("Weekend",), "time_zone": "berlin"}
    dry = await set_schedule(node, vms=("web9", "web1"), dry_run=True, **when)
    assert not node.state.schedules
    created = await set_schedule(node, vms=("web9", "web1"), **when)
    assert dry.schedule is not None and created.schedule is not None
    spec = created.schedule.spec
    assert (spec, created.warnings) == (dry.schedule.spec, dry.warnings)
    assert (spec.at, spec.weekdays) == (("02:30", "21:00"), ("sat", "sun"))
    assert [text[:20] for text in created.warnings] == [
        "there is no VM web9 ",
        "the schedule keeps a",
    ]
    assert not (await set_schedule(node, vms=("web1", "web9"), at=("21:00", "02:30"))).changed
    other = (await set_schedule(node, labels={"tier": "db"}, every_seconds=60)).schedule
    assert other is not None
    assert other.spec == replace(
        spec, vms=(), labels={"tier": "db"}, at=(), weekdays=(), every_seconds=60
    )


async def test_invalid_schedule_is_refused_with_its_field(node: InProcessNode) -> None:
    good: dict[str, Any] = {"all_vms": True, "at": ("02:30",)}
    for field, change in (
        ("vms", {"all_vms": False}),
        ("all_vms", {"vms": ("web1",)}),
        ("at", {"at": ()}),
        ("at", {"at": ("25:00",)}),
        ("at", {"every_seconds": 60}),
        ("at", {"at": tuple(f"{hour}:00,{hour}:20,{hour}:40" for hour in range(24))}),
        ("weekdays", {"at": (), "every_seconds": 60, "weekdays": ("sun",)}),
        ("every_seconds", {"at": (), "every_seconds": 59}),
        ("time_zone", {"time_zone": "CEST"}),
        ("keep.daily", {"keep": Retention(daily=-1)}),
        ("store", {"store": "tape"}),
    ):
        with pytest.raises(BlixardError) as caught:
            await set_schedule(node, **good | change)
        assert caught.value.field == f"spec.{field}", caught.value.message
    assert not node.state.schedules


async def test_schedule_of_a_tenant_covers_only_its_vms(node: InProcessNode) -> None:
    await create_vm(node, "theirs", tenant="acme")
    await set_schedule(node, "whole", all_vms=True, at=("02:30",), paused=True)
    created = (
        await set_schedule(node, vms=("theirs", "web1"), every_seconds=3600, **ACME)
    ).schedule
    assert created is not None and created.tenant == "acme"
    assert created.vms[1].state is RunState.MISSING
    taken = (await wait_for_run(node, 1, "theirs")).backup
    assert await stored_backups(node) == [taken]
    reply = await node.call(
        "BackupScheduleService/ListBackupSchedules", r.ListBackupSchedulesRequest(), **ACME
    )
    assert [schedule.spec.name for schedule in reply.schedules] == ["s"]
    spec = BackupScheduleSpec(name="whole", all_vms=True, every_seconds=60)
    new = replace(spec, name="new")
    for verb, request, code in (
        ("Get", r.GetBackupScheduleRequest(name="whole"), Code.NOT_FOUND),
        ("Delete", r.DeleteBackupScheduleRequest(name="whole"), Code.NOT_FOUND),
        ("Prune", r.PruneBackupScheduleRequest(name="whole"), Code.NOT_FOUND),
        ("Set", r.SetBackupScheduleRequest(spec=spec), Code.ALREADY_EXISTS),
        ("Set", r.SetBackupScheduleRequest(spec=new, tenant="default"), Code.PERMISSION_DENIED),
    ):
        with pytest.raises(BlixardError) as caught:
            await node.call(f"BackupScheduleService/{verb}BackupSchedule", request, **ACME)
        assert caught.value.code is code
        reasons = {
            Code.NOT_FOUND: Reason.SCHEDULE_NOT_FOUND,
            Code.ALREADY_EXISTS: Reason.NAME_UNAVAILABLE,
        }
        assert caught.value.reason == reasons.get(code, "")


async def test_policies_apply_to_scheduled_backups_and_pruning(node: InProcessNode) -> None:
    async def forbid(method: str) -> None:
        text = f'forbid (principal, action == Action::"VmService/{method}", resource)'
        text += ' when { resource.name == "web1" };'
        await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="night", text=text))

    await set_schedule(node, all_vms=True, every_seconds=3600, keep=Retention(last=1))
    await wait_for_run(node, 1)
    await forbid("DeleteVmBackups")
    await run_hourly(node, range(2, 3))
    assert "failed to prune older backups: policy night" in (await vm_status(node)).message
    for refused in (prune(node), set_schedule(node, keep=Retention(daily=1))):
        with pytest.raises(BlixardError, match="policy"):
            await refused
    await forbid("BackupVm")
    await run_hourly(node, range(3, 4))
    vm = await vm_status(node)
    assert (
        vm.state is RunState.FAILED
        and "policy night denies BackupVm on VM web1 to token:the-admin" in vm.message
    )
    assert len(await stored_backups(node)) == 2
    with pytest.raises(BlixardError, match="policy night"):
        await set_schedule(node, "another", all_vms=True, every_seconds=60)
    assert (await audit_lines(node)).count("vm/web1 schedule=s") >= 2, "both denials"


async def test_recreated_schedule_keeps_the_backups_of_its_predecessor(node: InProcessNode) -> None:
    await set_schedule(node, all_vms=True, every_seconds=3600, keep=Retention(last=9))
    earlier = await run_hourly(node, range(1, 3))
    await node.call(
        "BackupScheduleService/DeleteBackupSchedule", r.DeleteBackupScheduleRequest("s")
    )
    await set_schedule(node, all_vms=True, every_seconds=3600, keep=Retention(last=2))
    await wait_for_run(node, 1)
    await set_schedule(node, keep=Retention(last=1))
    (newest,) = await run_hourly(node, range(2, 3))
    assert set(await stored_backups(node)) == {*earlier, newest}
    assert await prune(node) == {newest: "last"}


async def test_schedule_without_a_uuid_prunes_by_name_in_its_cluster(node: InProcessNode) -> None:
    """Version 0.10.0 created such schedules."""
    spec = BackupScheduleSpec(name="s", all_vms=True, store="nas", every_seconds=3600)
    await node.propose(PutSchedule(spec=replace(spec, time_zone="UTC")))
    await wait_for_run(node, 1)
    (own,) = (await list_backups(node)).backups
    await set_schedule(node, keep=Retention(last=1))
    newest = await run_hourly(node, range(2, 3))
    assert await stored_backups(node) == newest
    schedule, cluster_id = node.state.schedules["s"], node.state.cluster_id
    assert is_owned_by_schedule(cluster_id, schedule, own)
    assert not is_owned_by_schedule(cluster_id, schedule, replace(own, cluster_id="another"))


async def test_backup_protected_by_its_recorded_label_does_not_stop_pruning(
    node: InProcessNode,
) -> None:
    await node.apply(labels={"protected": "true"})
    await set_schedule(node, all_vms=True, every_seconds=3600, keep=Retention(last=1))
    protected = (await wait_for_run(node, 1)).backup
    await node.apply(labels={"protected": "false"})
    text = 'forbid (principal, action == Action::"VmService/DeleteVmBackups", resource)'
    text += ' when { resource.labels.contains("protected=true") };'
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="night", text=text))
    _, newest = await run_hourly(node, range(2, 4))
    assert await stored_backups(node) == [protected, newest]
    assert "policy night" in (await vm_status(node)).message
    with pytest.raises(BlixardError, match="a policy denies"):
        await prune(node)


async def test_schedule_rotates_at_the_quota_and_does_not_grow_beyond_it(
    node: InProcessNode,
) -> None:
    await limit_backups(node, backups=2)
    await set_schedule(node, all_vms=True, every_seconds=3600, keep=Retention(last=2))
    _, *kept = await run_hourly(node, range(1, 4))
    assert await stored_backups(node) == kept
    await set_schedule(node, keep=Retention())
    assert await run_hourly(node, range(4, 5)) == kept[-1:]
    assert "quota backups of tenant default is 2" in (await vm_status(node)).message
    assert await stored_backups(node) == kept
    await limit_backups(node, backups=1)
    await set_schedule(node, keep=Retention(last=1))
    node.clock_offset_ms += HOUR
    await node.until(lambda: node.state.runs[node.vm("web1").uuid][0].backup not in kept)
    assert await stored_backups(node) == [(await vm_status(node)).backup]
