"""Snapshots through the pipeline of a real node."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Event, Observation
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.snapshot import SNAPSHOTS_MAX, SnapshotRecord
from blixard.model.vm import DesiredState, Power, SnapshotState, VmState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
STARTED, STOPPED = DesiredState.STARTED, DesiredState.STOPPED
MIB = 1024 * 1024


async def create(node: InProcessNode, snapshot: str = "s1", **more: Any) -> r.VmSnapshotReply:
    request = r.CreateVmSnapshotRequest(name="web1", snapshot=snapshot, **more)
    reply: r.VmSnapshotReply = await node.call("VmService/CreateVmSnapshot", request)
    return reply


async def delete(node: InProcessNode, snapshot: str = "s1", **more: Any) -> r.VmSnapshotReply:
    request = r.DeleteVmSnapshotRequest(name="web1", snapshot=snapshot, **more)
    reply: r.VmSnapshotReply = await node.call("VmService/DeleteVmSnapshot", request)
    return reply


async def revert(
    node: InProcessNode, snapshot: str = "s1", request_id: str = "", **more: Any
) -> r.VmSnapshotReply:
    request = r.RevertVmSnapshotRequest(name="web1", snapshot=snapshot, **more)
    reply: r.VmSnapshotReply = await node.call(
        "VmService/RevertVmSnapshot", request, request_id=request_id
    )
    return reply


async def wait(
    node: InProcessNode, snapshot: str = "s1", seconds: float = 60, name: str = "web1"
) -> r.VmSnapshotReply:
    request = r.WaitVmSnapshotRequest(name=name, snapshot=snapshot, timeout_seconds=seconds)
    reply: r.VmSnapshotReply = await node.call("VmService/WaitVmSnapshot", request)
    return reply


async def listed(node: InProcessNode) -> r.ListVmSnapshotsReply:
    request = r.ListVmSnapshotsRequest(name="web1")
    reply: r.ListVmSnapshotsReply = await node.call("VmService/ListVmSnapshots", request)
    return reply


async def taken(node: InProcessNode, snapshot: str = "s1") -> None:
    await create(node, snapshot)
    await wait(node, snapshot)


async def running(node: InProcessNode, **more: Any) -> str:
    await node.apply(image="tiny", state=STARTED, **more)
    await node.wait("web1", W.RUNNING)
    return node.vm("web1").uuid


async def stopped(node: InProcessNode, **more: Any) -> str:
    await node.apply(image="tiny", **more)
    await node.wait("web1", W.DEFINED)
    return node.vm("web1").uuid


async def seen(node: InProcessNode) -> Observation:
    found = await node.backend.observe(node.vm("web1").uuid)
    assert found is not None
    return found


async def refusal(call: object) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call  # type: ignore[misc]
    return caught.value


def disk(node: InProcessNode) -> Path:
    return node.root / "vms" / node.vm("web1").uuid / "root.qcow2"


def write(node: InProcessNode, text: str) -> None:
    first, *_ = disk(node).read_text().split("\n")
    disk(node).write_text(f"{first}\n{text}")


def read(node: InProcessNode) -> str:
    return disk(node).read_text().split("\n")[1]


async def test_a_snapshot_of_a_running_vm(node: InProcessNode) -> None:
    await running(node, disk_mib=8)
    reply = await create(node, description="before the upgrade")
    assert reply.changed
    assert reply.snapshot is not None
    assert (reply.snapshot.state, reply.snapshot.memory) == (SnapshotState.CREATING, False)
    ready = (await wait(node)).snapshot
    assert ready is not None
    assert (ready.state, ready.memory, ready.power) == (SnapshotState.READY, True, Power.RUNNING)
    assert (ready.description, ready.disk_mib, ready.code) == ("before the upgrade", 8, "")
    assert ready.created_at_ms > 0
    vm = (await node.call("VmService/GetVmStatus", r.GetVmStatusRequest(name="web1"))).vm
    assert (vm.snapshots, vm.reverting_to) == ((ready,), "")
    assert vm.status.state is VmState.RUNNING
    assert await listed(node) == r.ListVmSnapshotsReply(snapshots=(ready,))


async def test_without_snapshots_nothing_is_recorded_of_them(node: InProcessNode) -> None:
    await stopped(node)
    before = node.vm("web1")
    await taken(node)
    await delete(node)
    assert (await wait(node)).snapshot is None
    after = replace(node.vm("web1"), revision=before.revision)
    assert (after, node.calls["snapshot_delete"]) == (before, 1)


async def test_a_revert_takes_disk_and_power_back(node: InProcessNode) -> None:
    await stopped(node)
    write(node, "old")
    await taken(node)
    await node.apply(state=STARTED)
    await node.wait("web1", W.RUNNING)
    write(node, "new")
    reply = await revert(node)
    assert reply.vm is not None
    assert (reply.changed, reply.vm.reverting_to, reply.vm.power) == (True, "s1", Power.STOPPED)
    assert reply.vm.status.state is VmState.STOPPING
    vm = (await wait(node)).vm
    assert vm is not None
    assert (vm.reverting_to, vm.status.state) == ("", VmState.STOPPED)
    assert read(node) == "old"
    assert (node.calls["snapshot_revert"], node.calls["start"]) == (1, 1)


async def test_a_revert_with_memory_goes_on_where_it_was(node: InProcessNode) -> None:
    await running(node)
    await taken(node)
    boot = (await seen(node)).pid
    await node.apply(state=STOPPED, force=True)
    await node.wait("web1", W.STOPPED)
    await revert(node)
    vm = (await wait(node)).vm
    assert vm is not None
    assert (vm.status.state, vm.power) == (VmState.RUNNING, Power.RUNNING)
    assert (node.calls["start"], (await seen(node)).pid != boot) == (1, True)


@pytest.mark.parametrize(
    ("on", "power", "state"),
    [
        (True, Power.STOPPED, VmState.STOPPED),
        (True, Power.RUNNING, VmState.RUNNING),
        (False, Power.RUNNING, VmState.RUNNING),
        (False, Power.STOPPED, VmState.STOPPED),
    ],
)
async def test_the_power_afterwards_is_as_asked(
    node: InProcessNode, on: bool, power: Power, state: VmState
) -> None:
    await (running(node) if on else stopped(node))
    await taken(node)
    await revert(node, power=power)
    vm = (await wait(node)).vm
    assert vm is not None
    assert (vm.status.state, vm.power, vm.reverting_to) == (state, power, "")
    assert (await seen(node)).state.value == state.value
    assert node.vm("web1").settled


async def test_a_paused_guest_is_paused_again(node: InProcessNode) -> None:
    await running(node)
    await node.call("VmService/PauseVm", r.PauseVmRequest(name="web1"))
    await node.wait("web1", W.PAUSED)
    await taken(node)
    await node.call("VmService/ResumeVm", r.ResumeVmRequest(name="web1"))
    await node.wait("web1", W.RUNNING)
    await revert(node)
    await wait(node)
    assert (node.vm("web1").state, node.vm("web1").power) == (VmState.PAUSED, Power.PAUSED)
    await revert(node, power=Power.RUNNING)
    await wait(node)
    assert (node.vm("web1").state, node.vm("web1").power) == (VmState.RUNNING, Power.RUNNING)
    error = await refusal(revert(node, power=Power.PAUSED))
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, "power")


async def test_disks_alone_keep_the_present_spec(node: InProcessNode) -> None:
    await stopped(node, vcpus=1, disk_mib=8)
    await taken(node)
    await node.apply(vcpus=2, disk_mib=16)
    await revert(node, power=Power.RUNNING)
    vm = (await wait(node)).vm
    assert vm is not None
    assert (vm.spec.vcpus, vm.spec.disk_mib) == (2, 16)
    assert not vm.status.reboot_required
    found = await seen(node)
    assert (found.revision, found.disk_bytes) == (node.vm("web1").config_revision, 16 * MIB)
    assert node.backend._records[vm.uuid].booted is not None
    assert node.backend._records[vm.uuid].booted.vcpus == 2  # type: ignore[union-attr]


async def test_with_memory_the_guest_has_its_old_config_until_it_restarts(
    node: InProcessNode,
) -> None:
    await running(node, vcpus=1, disk_mib=8)
    await taken(node)
    await node.apply(vcpus=2, disk_mib=16, state=DesiredState.RESTARTED)
    await node.wait("web1", W.RUNNING)
    assert not node.vm("web1").reboot_required
    await revert(node)
    vm = (await wait(node)).vm
    assert vm is not None
    assert (vm.spec.vcpus, vm.status.reboot_required) == (2, True)

    def at_rest() -> bool:
        kept = node.backend._records[vm.uuid]
        return kept.domain.vcpus == 2 and kept.disk_bytes == 16 * MIB

    async with asyncio.timeout(60):
        while not at_rest():
            await asyncio.sleep(0.01)  # the fake's files announce nothing
    assert node.backend._records[vm.uuid].booted.vcpus == 1  # type: ignore[union-attr]
    await node.apply(state=DesiredState.RESTARTED)
    await node.wait("web1", W.RUNNING)
    assert not node.vm("web1").reboot_required


async def test_names(node: InProcessNode) -> None:
    await stopped(node)
    await taken(node)
    error = await refusal(create(node))
    assert (error.code, error.field) == (Code.ALREADY_EXISTS, "snapshot")
    error = await refusal(revert(node, "s2"))
    assert (error.code, error.field) == (Code.NOT_FOUND, "snapshot")
    assert "(snapshots: s1)" in error.message
    error = await refusal(delete(node, "s2"))
    assert (error.code, error.field) == (Code.NOT_FOUND, "snapshot")
    assert (await wait(node, "s2")).snapshot is None
    for bad in ("", "S1", "a b", "../x", "a" * 64):
        error = await refusal(create(node, bad))
        assert (error.code, error.field) == (Code.INVALID_ARGUMENT, "snapshot")
    error = await refusal(create(node, "s2", description="a\nb"))
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, "description")
    for key in ("CreateVmSnapshot", "DeleteVmSnapshot", "RevertVmSnapshot", "WaitVmSnapshot"):
        request = getattr(r, f"{key}Request")(name="nobody", snapshot="s1")
        error = await refusal(node.call(f"VmService/{key}", request))
        assert (error.code, error.field) == (Code.NOT_FOUND, "name")


async def test_there_is_a_limit(node: InProcessNode) -> None:
    await stopped(node)
    for number in range(SNAPSHOTS_MAX):
        await create(node, f"s{number}")
    error = await refusal(create(node, "one-more"))
    assert (error.code, error.field) == (Code.RESOURCE_EXHAUSTED, "snapshot")
    await wait(node, f"s{SNAPSHOTS_MAX - 1}")
    await delete(node, "s0")
    await wait(node, "s0")
    await taken(node, "one-more")


async def test_a_dry_run_says_what_would_be_and_changes_nothing(node: InProcessNode) -> None:
    await stopped(node)
    index = node.node.consensus.applied_index
    assert (await create(node, dry_run=True)).changed
    error = await refusal(delete(node, dry_run=True))
    assert error.code is Code.NOT_FOUND
    assert node.node.consensus.applied_index == index
    await taken(node)
    index = node.node.consensus.applied_index
    error = await refusal(create(node, dry_run=True))
    assert error.code is Code.ALREADY_EXISTS
    assert (await delete(node, dry_run=True)).changed
    assert (await revert(node, dry_run=True)).changed
    assert node.node.consensus.applied_index == index


async def test_a_full_disk_fails_the_snapshot_and_not_the_guest(node: InProcessNode) -> None:
    await running(node)
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "no space left")
    node.fail = lambda operation, _: full if operation == "snapshot_create" else None
    await create(node)
    error = await refusal(wait(node))
    assert (error.code, error.field) == (Code.RESOURCE_EXHAUSTED, "snapshot")
    assert "no space left" in error.message
    assert node.vm("web1").state is VmState.RUNNING
    (failed,) = (await listed(node)).snapshots
    assert (failed.state, failed.code) == (SnapshotState.FAILED, "resource_exhausted")
    error = await refusal(revert(node))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "snapshot")
    node.fail = lambda operation, _: None
    await create(node, description="again")
    ready = (await wait(node)).snapshot
    assert ready is not None
    assert (ready.state, ready.description) == (SnapshotState.READY, "again")


async def test_a_failed_one_can_be_deleted(node: InProcessNode) -> None:
    await stopped(node)
    no = BlixardError(Code.FAILED_PRECONDITION, "cannot", field="firmware")
    node.fail = lambda operation, _: no if operation == "snapshot_create" else None
    await create(node)
    error = await refusal(wait(node))
    assert "firmware: cannot" in error.message
    await delete(node)
    assert (await wait(node)).snapshot is None


async def test_one_that_cannot_be_deleted_is_there_and_says_why(node: InProcessNode) -> None:
    await stopped(node)
    await taken(node)
    no = BlixardError(Code.FAILED_PRECONDITION, "it is in use")
    node.fail = lambda operation, _: no if operation == "snapshot_delete" else None
    await delete(node)
    error = await refusal(wait(node))
    assert (error.code, error.message) == (Code.FAILED_PRECONDITION, "it is in use")
    (one,) = (await listed(node)).snapshots
    assert (one.state, one.message) == (SnapshotState.READY, "it is in use")
    node.fail = lambda operation, _: None
    await delete(node)
    assert (await wait(node)).snapshot is None


@pytest.mark.parametrize("on", [True, False])
async def test_a_revert_that_cannot_be_done_says_so_once(node: InProcessNode, on: bool) -> None:
    await (running(node) if on else stopped(node))
    await taken(node)
    no = BlixardError(Code.FAILED_PRECONDITION, "damaged")
    node.fail = lambda operation, _: no if operation == "snapshot_revert" else None
    await revert(node)
    error = await refusal(wait(node))
    assert (error.code, error.message) == (Code.FAILED_PRECONDITION, "damaged")
    await node.until(lambda: node.vm("web1").settled)
    state = VmState.RUNNING if on else VmState.STOPPED
    assert (node.vm("web1").state, node.calls["snapshot_revert"]) == (state, 1)
    looks = node.calls["observe"]
    node.backend._events.put(Event(uuid=node.vm("web1").uuid))
    await node.wait_called("observe", looks + 1)
    await asyncio.sleep(0.1)  # what follows a look that finds nothing new announces nothing
    assert node.vm("web1").report.message == "damaged"
    node.fail = lambda operation, _: None
    await revert(node)
    await wait(node)
    assert (node.vm("web1").state, node.calls["snapshot_revert"]) == (state, 2)


async def test_meanwhile_nothing_else_is_ordered(node: InProcessNode) -> None:
    await running(node)
    await taken(node, "s1")
    await taken(node, "s2")
    away = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: away if operation == "snapshot_revert" else None
    await revert(node)
    await node.wait_called("snapshot_revert")
    assert (await listed(node)).reverting_to == "s1"
    for call in (
        node.apply(state=STOPPED),
        node.call("VmService/StopVm", r.StopVmRequest(name="web1")),
        node.call("VmService/ResetVm", r.ResetVmRequest(name="web1")),
        revert(node, "s2"),
        revert(node, power=Power.STOPPED),
        delete(node),
    ):
        error = await refusal(call)
        assert error.code is Code.FAILED_PRECONDITION
    assert not (await revert(node)).changed, "just that is pending"
    await node.apply(description="a change of the spec is none of the power")
    await delete(node, "s2")
    error = await refusal(wait(node, seconds=0.05))
    assert (error.code, "being reverted to" in error.message) == (Code.DEADLINE_EXCEEDED, True)
    node.fail = lambda operation, _: None
    await node.apply(labels={"ring": "the bell"})
    await wait(node)
    assert node.vm("web1").state is VmState.RUNNING


async def test_a_snapshot_shows_what_the_vm_was_when_it_was_asked_for(node: InProcessNode) -> None:
    """Orders given faster than they are carried out are carried out in turn."""
    await running(node)
    away = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: away if operation == "observe" else None
    await create(node, "on")
    await node.apply(state=STOPPED, force=True)
    await create(node, "off")
    node.fail = lambda operation, _: None
    await node.apply(labels={"ring": "the bell"})
    await wait(node, "on")
    await wait(node, "off")
    found = {one.name: one.memory for one in (await listed(node)).snapshots}
    assert found == {"on": True, "off": False}


async def test_a_snapshot_holds_the_definition_that_was_asked_for_before(
    node: InProcessNode,
) -> None:
    uuid = await stopped(node, vcpus=1)
    away = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: away if operation == "observe" else None
    await node.apply(vcpus=2)
    await create(node)
    node.fail = lambda operation, _: None
    await node.apply(labels={"ring": "the bell"})
    await wait(node)
    kept = node.backend._snapshot_files.load(uuid)["s1"]
    assert kept.record.domain.vcpus == 2


async def test_deleting_a_vm_with_snapshots(node: InProcessNode) -> None:
    uuid = await stopped(node)
    await taken(node)
    await node.apply(state=DesiredState.ABSENT)
    error = await refusal(create(node, "s2"))
    assert (error.code, error.field) in {
        (Code.FAILED_PRECONDITION, "name"),
        (Code.NOT_FOUND, "name"),
    }
    await node.until(lambda: node.state.vm("web1") is None)
    assert not (node.root / "fake" / f"{uuid}.snapshots").exists()


async def test_a_vm_that_is_being_deleted(node: InProcessNode) -> None:
    await stopped(node)
    await taken(node)
    away = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: away if operation == "undefine" else None
    await node.apply(state=DesiredState.ABSENT)
    for call in (create(node, "s2"), revert(node), delete(node)):
        error = await refusal(call)
        assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "name")


async def test_waiting_for_a_vm_that_goes_away(node: InProcessNode) -> None:
    await stopped(node)
    away = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: away if operation == "snapshot_create" else None
    await create(node)
    async with asyncio.TaskGroup() as group:
        waiting = group.create_task(refusal(wait(node)))
        await node.wait_called("snapshot_create")
        await node.apply(state=DesiredState.ABSENT)
    assert (waiting.result().code, waiting.result().field) == (Code.NOT_FOUND, "name")


async def test_one_that_somebody_removed_is_lost(node: InProcessNode) -> None:
    uuid = await running(node)
    await taken(node)
    await node.backend.snapshot_delete(uuid, "s1")
    await node.backend.force_off_externally(uuid)
    await node.until(lambda: record(node).state is SnapshotState.FAILED)
    assert "no longer has it" in record(node).message


async def test_a_vm_that_cannot_be_defined_has_no_snapshot(node: InProcessNode) -> None:
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "no space left")
    away = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: away if operation == "define" else None
    await node.apply(image="tiny")
    await create(node)
    node.fail = lambda operation, _: full if operation == "define" else None
    await node.apply(labels={"ring": "the bell"})
    error = await refusal(wait(node))
    assert (error.code, "no space left" in error.message) == (Code.FAILED_PRECONDITION, True)


async def test_one_to_delete_of_a_vm_that_cannot_be_defined_stays(node: InProcessNode) -> None:
    await stopped(node, vcpus=1)
    await taken(node)
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "no space left")
    away = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: away if operation == "observe" else None
    await node.apply(vcpus=2)
    await delete(node)
    node.fail = lambda operation, _: full if operation == "define" else None
    await node.apply(labels={"ring": "the bell"})
    error = await refusal(wait(node))
    assert (error.code, "no space left" in error.message) == (Code.FAILED_PRECONDITION, True)
    assert record(node).state is SnapshotState.READY
    node.fail = lambda operation, _: None
    await delete(node)
    assert (await wait(node)).snapshot is None


def record(node: InProcessNode, name: str = "s1") -> SnapshotRecord:
    return next(one for one in node.vm("web1").kept_snapshots if one.name == name)


CRASHES = [
    (operation, on)
    for operation in (
        "snapshots",
        "snapshot_create",
        "snapshot_create:done",
        "revert_note",
        "snapshot_revert",
        "snapshot_revert:done",
    )
    for on in (True, False)
]


@pytest.mark.parametrize(("operation", "on"), CRASHES)
async def test_a_crash_at_any_step_takes_and_reverts_once(
    node: InProcessNode, operation: str, on: bool
) -> None:
    """The daemon ends in the middle of a call; the next one finishes what that one began."""
    await (running(node) if on else stopped(node))
    write(node, "old")
    reached = asyncio.Event()

    def stop(asked: str, _: str) -> BlixardError | None:
        if asked != operation:
            return None
        reached.set()
        return BlixardError(Code.UNAVAILABLE, "the daemon ends here")

    async def crash() -> None:
        await reached.wait()
        await node.stop()
        node.fail = lambda operation, _: None
        await node.start()

    creating = operation.startswith("snapshot_create") or operation == "snapshots"
    if creating:
        node.fail = stop
    await create(node)
    if creating:
        await crash()
    await wait(node)
    write(node, "new")
    if not creating:
        node.fail = stop
    await revert(node)
    if not creating:
        await crash()
        if operation == "snapshot_revert:done":
            write(node, "since")
    await wait(node)
    assert read(node) == ("since" if operation == "snapshot_revert:done" else "old")
    state = VmState.RUNNING if on else VmState.STOPPED
    assert (node.vm("web1").state, record(node).state) == (state, SnapshotState.READY)
    assert (await seen(node)).state is (DomainState.RUNNING if on else DomainState.STOPPED)


async def test_a_repeated_request_reverts_once(node: InProcessNode) -> None:
    await stopped(node)
    await taken(node)
    request_id = node.new_id()
    await revert(node, request_id=request_id)
    await wait(node)
    write(node, "since")
    assert (await revert(node, request_id=request_id)).changed
    await wait(node)
    assert (read(node), node.calls["snapshot_revert"]) == ("since", 1)


async def test_the_audit_log_names_the_snapshot(node: InProcessNode) -> None:
    await stopped(node)
    await taken(node)
    await revert(node)
    await wait(node)
    await delete(node)
    await wait(node)
    request = r.ListAuditEventsRequest(vm="web1")
    events = [item.event async for item in node.stream("AuditService/ListAuditEvents", request)]
    told = [(e.method, e.fields) for e in events if "Snapshot" in e.method]
    assert told == [
        ("VmService/CreateVmSnapshot", ("snapshot=s1",)),
        ("VmService/RevertVmSnapshot", ("snapshot=s1", "power=stopped")),
        ("VmService/DeleteVmSnapshot", ("snapshot=s1",)),
    ]


async def test_waiting_ends_when_the_node_stops(node: InProcessNode) -> None:
    await stopped(node)
    away = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: away if operation == "snapshot_create" else None
    await create(node)
    async with asyncio.TaskGroup() as group:
        waiting = group.create_task(refusal(wait(node, seconds=60)))
        await node.wait_called("snapshot_create")
        node.pipeline.shutdown.stop()
    assert waiting.result().code is Code.UNAVAILABLE
