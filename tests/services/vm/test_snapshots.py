"""VM snapshots on an in-process node."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Event, Observation
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.snapshots import SNAPSHOTS_MAX, SnapshotRecord
from blixard.model.vm import DesiredState, Power, SnapshotState, VmState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
STARTED, STOPPED = DesiredState.STARTED, DesiredState.STOPPED
MIB = 1024 * 1024


async def create(node: InProcessNode, snapshot: str = "s1", **overrides: Any) -> r.VmSnapshotReply:
    request = r.CreateVmSnapshotRequest(name="web1", snapshot=snapshot, **overrides)
    reply: r.VmSnapshotReply = await node.call("VmService/CreateVmSnapshot", request)
    return reply


async def delete(node: InProcessNode, snapshot: str = "s1", **overrides: Any) -> r.VmSnapshotReply:
    request = r.DeleteVmSnapshotRequest(name="web1", snapshot=snapshot, **overrides)
    reply: r.VmSnapshotReply = await node.call("VmService/DeleteVmSnapshot", request)
    return reply


async def revert(
    node: InProcessNode, snapshot: str = "s1", request_id: str = "", **overrides: Any
) -> r.VmSnapshotReply:
    request = r.RevertVmSnapshotRequest(name="web1", snapshot=snapshot, **overrides)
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


async def take_snapshot(node: InProcessNode, snapshot: str = "s1") -> None:
    await create(node, snapshot)
    await wait(node, snapshot)


async def running(node: InProcessNode, **overrides: Any) -> str:
    await node.apply(image="tiny", state=STARTED, **overrides)
    await node.wait("web1", W.RUNNING)
    return node.vm("web1").uuid


async def stopped(node: InProcessNode, **overrides: Any) -> str:
    await node.apply(image="tiny", **overrides)
    await node.wait("web1", W.DEFINED)
    return node.vm("web1").uuid


async def observe(node: InProcessNode) -> Observation:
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


async def test_snapshot_of_a_running_vm_includes_its_memory(node: InProcessNode) -> None:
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


async def test_deleting_the_last_snapshot_restores_the_record(node: InProcessNode) -> None:
    await stopped(node)
    before = node.vm("web1")
    await take_snapshot(node)
    await delete(node)
    assert (await wait(node)).snapshot is None
    after = replace(node.vm("web1"), revision=before.revision)
    assert (after, node.calls["snapshot_delete"]) == (before, 1)


async def test_revert_restores_the_disk_and_power_state(node: InProcessNode) -> None:
    await stopped(node)
    write(node, "old")
    await take_snapshot(node)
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


async def test_revert_with_memory_resumes_the_guest_without_booting(node: InProcessNode) -> None:
    await running(node)
    await take_snapshot(node)
    boot = (await observe(node)).pid
    await node.apply(state=STOPPED, force=True)
    await node.wait("web1", W.STOPPED)
    await revert(node)
    vm = (await wait(node)).vm
    assert vm is not None
    assert (vm.status.state, vm.power) == (VmState.RUNNING, Power.RUNNING)
    assert (node.calls["start"], (await observe(node)).pid != boot) == (1, True)


@pytest.mark.parametrize(
    ("is_running", "power", "state"),
    [
        (True, Power.STOPPED, VmState.STOPPED),
        (True, Power.RUNNING, VmState.RUNNING),
        (False, Power.RUNNING, VmState.RUNNING),
        (False, Power.STOPPED, VmState.STOPPED),
    ],
)
async def test_revert_ends_in_the_requested_power_state(
    node: InProcessNode, is_running: bool, power: Power, state: VmState
) -> None:
    await (running(node) if is_running else stopped(node))
    await take_snapshot(node)
    await revert(node, power=power)
    vm = (await wait(node)).vm
    assert vm is not None
    assert (vm.status.state, vm.power, vm.reverting_to) == (state, power, "")
    assert (await observe(node)).state.value == state.value
    assert node.vm("web1").settled


async def test_revert_to_a_snapshot_of_a_paused_guest_pauses_it(node: InProcessNode) -> None:
    await running(node)
    await node.call("VmService/PauseVm", r.PauseVmRequest(name="web1"))
    await node.wait("web1", W.PAUSED)
    await take_snapshot(node)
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


async def test_revert_without_memory_keeps_the_current_spec(node: InProcessNode) -> None:
    await stopped(node, vcpus=1, disk_mib=8)
    await take_snapshot(node)
    await node.apply(vcpus=2, disk_mib=16)
    await revert(node, power=Power.RUNNING)
    vm = (await wait(node)).vm
    assert vm is not None
    assert (vm.spec.vcpus, vm.spec.disk_mib) == (2, 16)
    assert not vm.status.reboot_required
    found = await observe(node)
    assert (found.revision, found.disk_bytes) == (node.vm("web1").config_revision, 16 * MIB)
    assert node.backend._records[vm.uuid].booted is not None
    assert node.backend._records[vm.uuid].booted.vcpus == 2  # type: ignore[union-attr]


async def test_revert_with_memory_restores_the_old_config_until_a_restart(
    node: InProcessNode,
) -> None:
    await running(node, vcpus=1, disk_mib=8)
    await take_snapshot(node)
    await node.apply(vcpus=2, disk_mib=16, state=DesiredState.RESTARTED)
    await node.wait("web1", W.RUNNING)
    assert not node.vm("web1").reboot_required
    await revert(node)
    vm = (await wait(node)).vm
    assert vm is not None
    assert (vm.spec.vcpus, vm.status.reboot_required) == (2, True)

    def is_redefined() -> bool:
        kept = node.backend._records[vm.uuid]
        return kept.domain.vcpus == 2 and kept.disk_bytes == 16 * MIB

    async with asyncio.timeout(60):
        while not is_redefined():
            await asyncio.sleep(0.01)  # the fake backend has no change event for its files
    assert node.backend._records[vm.uuid].booted.vcpus == 1  # type: ignore[union-attr]
    await node.apply(state=DesiredState.RESTARTED)
    await node.wait("web1", W.RUNNING)
    assert not node.vm("web1").reboot_required


async def test_duplicate_missing_and_invalid_names_are_refused(node: InProcessNode) -> None:
    await stopped(node)
    await take_snapshot(node)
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


async def test_snapshot_count_is_limited(node: InProcessNode) -> None:
    await stopped(node)
    for number in range(SNAPSHOTS_MAX):
        await create(node, f"s{number}")
    error = await refusal(create(node, "one-more"))
    assert (error.code, error.field) == (Code.RESOURCE_EXHAUSTED, "snapshot")
    await wait(node, f"s{SNAPSHOTS_MAX - 1}")
    await delete(node, "s0")
    await wait(node, "s0")
    await take_snapshot(node, "one-more")


async def test_dry_run_predicts_the_result_and_changes_nothing(node: InProcessNode) -> None:
    await stopped(node)
    index = node.node.consensus.applied_index
    assert (await create(node, dry_run=True)).changed
    error = await refusal(delete(node, dry_run=True))
    assert error.code is Code.NOT_FOUND
    assert node.node.consensus.applied_index == index
    await take_snapshot(node)
    index = node.node.consensus.applied_index
    error = await refusal(create(node, dry_run=True))
    assert error.code is Code.ALREADY_EXISTS
    assert (await delete(node, dry_run=True)).changed
    assert (await revert(node, dry_run=True)).changed
    assert node.node.consensus.applied_index == index


async def test_full_disk_fails_the_snapshot_and_not_the_guest(node: InProcessNode) -> None:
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


async def test_failed_snapshot_can_be_deleted(node: InProcessNode) -> None:
    await stopped(node)
    failure = BlixardError(Code.FAILED_PRECONDITION, "cannot", field="firmware")
    node.fail = lambda operation, _: failure if operation == "snapshot_create" else None
    await create(node)
    error = await refusal(wait(node))
    assert "firmware: cannot" in error.message
    await delete(node)
    assert (await wait(node)).snapshot is None


async def test_snapshot_that_cannot_be_deleted_stays_and_reports_why(node: InProcessNode) -> None:
    await stopped(node)
    await take_snapshot(node)
    failure = BlixardError(Code.FAILED_PRECONDITION, "it is in use")
    node.fail = lambda operation, _: failure if operation == "snapshot_delete" else None
    await delete(node)
    error = await refusal(wait(node))
    assert (error.code, error.message) == (Code.FAILED_PRECONDITION, "it is in use")
    (snapshot,) = (await listed(node)).snapshots
    assert (snapshot.state, snapshot.message) == (SnapshotState.READY, "it is in use")
    node.fail = lambda operation, _: None
    await delete(node)
    assert (await wait(node)).snapshot is None


@pytest.mark.parametrize("is_running", [True, False])
async def test_failed_revert_is_reported_and_not_retried(
    node: InProcessNode, is_running: bool
) -> None:
    await (running(node) if is_running else stopped(node))
    await take_snapshot(node)
    failure = BlixardError(Code.FAILED_PRECONDITION, "damaged")
    node.fail = lambda operation, _: failure if operation == "snapshot_revert" else None
    await revert(node)
    error = await refusal(wait(node))
    assert (error.code, error.message) == (Code.FAILED_PRECONDITION, "damaged")
    await node.until(lambda: node.vm("web1").settled)
    state = VmState.RUNNING if is_running else VmState.STOPPED
    assert (node.vm("web1").state, node.calls["snapshot_revert"]) == (state, 1)
    observations = node.calls["observe"]
    node.backend._events.put(Event(uuid=node.vm("web1").uuid))
    await node.wait_called("observe", observations + 1)
    await asyncio.sleep(0.1)  # an observation that changes nothing has no event to wait for
    assert node.vm("web1").report.message == "damaged"
    node.fail = lambda operation, _: None
    await revert(node)
    await wait(node)
    assert (node.vm("web1").state, node.calls["snapshot_revert"]) == (state, 2)


async def test_pending_revert_blocks_power_requests(node: InProcessNode) -> None:
    await running(node)
    await take_snapshot(node, "s1")
    await take_snapshot(node, "s2")
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: unavailable if operation == "snapshot_revert" else None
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
    assert not (await revert(node)).changed, "the same revert is pending"
    await node.apply(description="a spec change is not a power request")
    await delete(node, "s2")
    error = await refusal(wait(node, seconds=0.05))
    assert (error.code, "being reverted to" in error.message) == (Code.DEADLINE_EXCEEDED, True)
    node.fail = lambda operation, _: None
    await node.apply(labels={"wake": "worker"})
    await wait(node)
    assert node.vm("web1").state is VmState.RUNNING


async def test_snapshot_captures_the_power_state_at_its_request(node: InProcessNode) -> None:
    """Requests that arrive faster than the node handles them are handled in order."""
    await running(node)
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: unavailable if operation == "observe" else None
    await create(node, "on")
    await node.apply(state=STOPPED, force=True)
    await create(node, "off")
    node.fail = lambda operation, _: None
    await node.apply(labels={"wake": "worker"})
    await wait(node, "on")
    await wait(node, "off")
    found = {snapshot.name: snapshot.memory for snapshot in (await listed(node)).snapshots}
    assert found == {"on": True, "off": False}


async def test_snapshot_includes_earlier_spec_changes(
    node: InProcessNode,
) -> None:
    uuid = await stopped(node, vcpus=1)
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: unavailable if operation == "observe" else None
    await node.apply(vcpus=2)
    await create(node)
    node.fail = lambda operation, _: None
    await node.apply(labels={"wake": "worker"})
    await wait(node)
    kept = node.backend._snapshot_files.load(uuid)["s1"]
    assert kept.record.domain.vcpus == 2


async def test_deleting_a_vm_removes_its_snapshots(node: InProcessNode) -> None:
    uuid = await stopped(node)
    await take_snapshot(node)
    await node.apply(state=DesiredState.ABSENT)
    error = await refusal(create(node, "s2"))
    assert (error.code, error.field) in {
        (Code.FAILED_PRECONDITION, "name"),
        (Code.NOT_FOUND, "name"),
    }
    await node.until(lambda: node.state.vm("web1") is None)
    assert not (node.root / "fake" / f"{uuid}.snapshots").exists()


async def test_snapshot_calls_are_refused_for_a_vm_being_deleted(node: InProcessNode) -> None:
    await stopped(node)
    await take_snapshot(node)
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: unavailable if operation == "undefine" else None
    await node.apply(state=DesiredState.ABSENT)
    for call in (create(node, "s2"), revert(node), delete(node)):
        error = await refusal(call)
        assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "name")


async def test_wait_fails_when_the_vm_is_deleted(node: InProcessNode) -> None:
    await stopped(node)
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: unavailable if operation == "snapshot_create" else None
    await create(node)
    async with asyncio.TaskGroup() as group:
        waiting = group.create_task(refusal(wait(node)))
        await node.wait_called("snapshot_create")
        await node.apply(state=DesiredState.ABSENT)
    assert (waiting.result().code, waiting.result().field) == (Code.NOT_FOUND, "name")


async def test_externally_removed_snapshot_is_marked_failed(node: InProcessNode) -> None:
    uuid = await running(node)
    await take_snapshot(node)
    await node.backend.snapshot_delete(uuid, "s1")
    await node.backend.force_off_externally(uuid)
    await node.until(lambda: record(node).state is SnapshotState.FAILED)
    assert "no longer exists" in record(node).message


async def test_vm_that_cannot_be_defined_has_no_snapshot(node: InProcessNode) -> None:
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "no space left")
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: unavailable if operation == "define" else None
    await node.apply(image="tiny")
    await create(node)
    node.fail = lambda operation, _: full if operation == "define" else None
    await node.apply(labels={"wake": "worker"})
    error = await refusal(wait(node))
    assert (error.code, "no space left" in error.message) == (Code.FAILED_PRECONDITION, True)


async def test_snapshot_is_not_deleted_while_its_vm_cannot_be_defined(node: InProcessNode) -> None:
    await stopped(node, vcpus=1)
    await take_snapshot(node)
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "no space left")
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: unavailable if operation == "observe" else None
    await node.apply(vcpus=2)
    await delete(node)
    node.fail = lambda operation, _: full if operation == "define" else None
    await node.apply(labels={"wake": "worker"})
    error = await refusal(wait(node))
    assert (error.code, "no space left" in error.message) == (Code.FAILED_PRECONDITION, True)
    assert record(node).state is SnapshotState.READY
    node.fail = lambda operation, _: None
    await delete(node)
    assert (await wait(node)).snapshot is None


def record(node: InProcessNode, name: str = "s1") -> SnapshotRecord:
    return next(snapshot for snapshot in node.vm("web1").kept_snapshots if snapshot.name == name)


CRASHES = [
    (operation, is_running)
    for operation in (
        "snapshots",
        "snapshot_create",
        "snapshot_create:done",
        "revert_note",
        "snapshot_revert",
        "snapshot_revert:done",
    )
    for is_running in (True, False)
]


@pytest.mark.parametrize(("operation", "is_running"), CRASHES)
async def test_crash_at_any_step_snapshots_and_reverts_exactly_once(
    node: InProcessNode, operation: str, is_running: bool
) -> None:
    """The daemon stops in the middle of a step, and finishes the work after a restart."""
    await (running(node) if is_running else stopped(node))
    write(node, "old")
    reached = asyncio.Event()

    def stop(called: str, _: str) -> BlixardError | None:
        if called != operation:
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
    state = VmState.RUNNING if is_running else VmState.STOPPED
    assert (node.vm("web1").state, record(node).state) == (state, SnapshotState.READY)
    assert (await observe(node)).state is (
        DomainState.RUNNING if is_running else DomainState.STOPPED
    )


async def test_repeated_request_reverts_once(node: InProcessNode) -> None:
    await stopped(node)
    await take_snapshot(node)
    request_id = node.new_id()
    await revert(node, request_id=request_id)
    await wait(node)
    write(node, "since")
    assert (await revert(node, request_id=request_id)).changed
    await wait(node)
    assert (read(node), node.calls["snapshot_revert"]) == ("since", 1)


async def test_audit_log_names_the_snapshot(node: InProcessNode) -> None:
    await stopped(node)
    await take_snapshot(node)
    await revert(node)
    await wait(node)
    await delete(node)
    await wait(node)
    request = r.ListAuditEventsRequest(vm="web1")
    events = [item.event async for item in node.stream("AuditService/ListAuditEvents", request)]
    summaries = [(e.method, e.fields) for e in events if "Snapshot" in e.method]
    assert summaries == [
        ("VmService/CreateVmSnapshot", ("snapshot=s1",)),
        ("VmService/RevertVmSnapshot", ("snapshot=s1", "power=stopped")),
        ("VmService/DeleteVmSnapshot", ("snapshot=s1",)),
    ]


async def test_waiting_ends_when_the_node_stops(node: InProcessNode) -> None:
    await stopped(node)
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: unavailable if operation == "snapshot_create" else None
    await create(node)
    async with asyncio.TaskGroup() as group:
        waiting = group.create_task(refusal(wait(node, seconds=60)))
        await node.wait_called("snapshot_create")
        node.pipeline.shutdown.stop()
    assert waiting.result().code is Code.UNAVAILABLE
