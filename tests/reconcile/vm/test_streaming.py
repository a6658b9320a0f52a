"""A new VM starts while its image arrives, and other work on its disks waits with a reason."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.hypervisor.contract.backend import DomainState
from blixard.images.download.prefix import PrefixHash
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageRules, ImageStreaming
from blixard.model.operation import OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.boot_traces import BootTrace, RecordBootTrace
from blixard.model.replicated.records import ImageRecord
from blixard.model.standby import StandbyRecord
from blixard.model.vm import DesiredState, SnapshotState, VmState, WaitCondition
from blixard.reconcile.images import streams
from blixard.reconcile.replication.plan import is_update_suspended
from blixard.reconcile.vm import streaming
from blixard.state import codec
from tests.reconcile.vm.test_image_wait import SHA, create, image_source, mover
from tests.services.pools.test_pools import put
from tests.support.clusters.in_process_node import InProcessNode

__all__ = ["image_source"]

pytestmark = pytest.mark.usefixtures("image_source")


@pytest.fixture(autouse=True)
def quick_ticks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streams, "TICK_SECONDS", 0.02)
    monkeypatch.setattr(streams, "RETRY_SECONDS", {Code.UNAVAILABLE: 0.02})
    monkeypatch.setattr(streaming, "SWITCH_RETRY_SECONDS", 0.02)
    monkeypatch.setattr("blixard.reconcile.migration.image_wait.POLL_SECONDS", 0.02)


async def start_streaming(node: InProcessNode) -> str:
    """Start web1 while its transfer is held, and return its UUID."""
    mover(node).gate.clear()
    await create(node, image_streaming=ImageStreaming.ENABLED)
    await node.wait("web1", WaitCondition.RUNNING)
    assert node.vm("web1").report.streaming is True
    return node.vm("web1").uuid


async def finish_transfer(node: InProcessNode) -> None:
    mover(node).gate.set()
    await node.until(lambda: node.vm("web1").report.streaming is not True)


async def wait_for_message(node: InProcessNode, text: str) -> None:
    await node.until(lambda: text in node.vm("web1").report.message)


async def test_guest_runs_before_its_image_is_stored_and_then_switches(node: InProcessNode) -> None:
    await start_streaming(node)
    await wait_for_message(node, "streaming image tiny:1")
    assert not await node.images.is_intact(SHA)
    (export,) = mover(node).streams
    export.trace = ((0, 1),)
    await finish_transfer(node)
    report = node.vm("web1").report
    assert (report.state, report.message, node.calls["start"]) == (VmState.RUNNING, "", 1)
    assert node.state.images["tiny:1"].holders == ("n1", "n2")
    assert node.state.boot_traces[SHA].runs == ((0, 1),)
    await asyncio.wait_for(export.closed.wait(), 60)


@pytest.mark.parametrize(
    ("rule", "setting", "expected"),
    [
        (False, ImageStreaming.INHERIT, VmState.CREATING),
        (True, ImageStreaming.INHERIT, VmState.RUNNING),
        (True, ImageStreaming.DISABLED, VmState.CREATING),
    ],
)
async def test_vm_setting_overrides_the_cluster_rule(
    node: InProcessNode, rule: bool, setting: ImageStreaming, expected: VmState
) -> None:
    await node.propose(c.SetImageRules(rules=ImageRules(streaming=rule)))
    mover(node).gate.clear()
    await create(node, image_streaming=setting)
    await wait_for_message(node, "image tiny:1")
    assert node.vm("web1").state is expected


async def test_unconfirmed_manifest_must_be_the_only_one(node: InProcessNode) -> None:
    await start_streaming(node)
    own, vm = node.state.images["tiny:1"], node.vm("web1")
    assert mover(node).streams[0].order.trusted_manifest == own.manifest
    rival = replace(own, name="rival", manifest="0" * 64, witnesses=("n3",))

    def may_stream(*records: ImageRecord) -> bool:
        images = node.state.images.update({record.key: record for record in records})
        return streaming.may_stream(replace(node.state, images=images), vm)

    assert may_stream(replace(own, witnesses=("n2",)))
    assert not may_stream(replace(own, witnesses=("n2",)), rival)
    assert may_stream(replace(own, witnesses=("n2", "n4")), rival)


async def test_export_is_closed_if_the_complete_file_has_the_wrong_hash(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(streams, "PROGRESS_SECONDS", 0.0)
    await start_streaming(node)
    monkeypatch.setattr(PrefixHash, "hexdigest", lambda _: "0" * 64)
    mover(node).gate.set()
    await wait_for_message(node, "the streamed data is not image tiny:1")
    (export,) = mover(node).streams
    assert export.closed.is_set()
    assert not await node.images.is_intact(SHA)


async def test_trace_is_passed_to_the_export_and_is_deleted_with_its_image(
    node: InProcessNode,
) -> None:
    mover(node).gate.clear()
    record = RecordBootTrace(trace=BootTrace(sha256=SHA, runs=((0, 1),)))
    assert (await node.propose(record)).code is Code.PERMISSION_DENIED
    await create(node, "n2")
    assert (await node.propose(record, "n2")).code is None
    assert codec.decode(codec.encode(node.state)).boot_traces == node.state.boot_traces
    await node.apply("web1", state=DesiredState.ABSENT)
    await node.propose(c.RemoveVm(uuid=node.vm("web1").uuid), "n2")
    await start_streaming(node)
    assert mover(node).streams[0].order.boot_trace == ((0, 1),)
    await node.apply("web1", state=DesiredState.ABSENT, force=True)
    await node.wait("web1", WaitCondition.ABSENT)
    await asyncio.wait_for(mover(node).streams[0].closed.wait(), 60)
    await node.propose(c.DropImage(name="tiny", version="1"))
    assert not node.state.boot_traces


async def test_guest_pauses_with_a_reason_and_resumes_when_its_blocks_arrive(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(streams, "STALL_SECONDS", 0.0)
    monkeypatch.setattr(streams, "PROGRESS_SECONDS", 0.0)
    mover(node).unreachable = {"n2"}
    uuid = await start_streaming(node)
    (export,) = mover(node).streams
    export.is_readable = False
    await node.backend.fail_disk_read(uuid)
    await wait_for_message(node, "I/O error; image tiny:1 is not arriving (none of n2 answers)")
    assert (node.vm("web1").state, node.calls["resume"]) == (VmState.PAUSED, 0)
    export.is_readable = True
    await node.until(lambda: node.vm("web1").state is VmState.RUNNING)
    mover(node).unreachable = set()
    await finish_transfer(node)


async def test_guest_that_a_user_has_paused_is_not_resumed(node: InProcessNode) -> None:
    uuid = await start_streaming(node)
    await node.apply("web1", state=DesiredState.PAUSED)
    await node.wait("web1", WaitCondition.PAUSED)
    await node.backend.fail_disk_read(uuid)
    await node.wait_called("observe", node.calls["observe"] + 5)
    await finish_transfer(node)
    observed = await node.backend.observe(uuid)
    assert observed is not None
    assert observed.state is DomainState.PAUSED


async def test_stream_continues_after_a_restart_of_the_daemon(node: InProcessNode) -> None:
    uuid = await start_streaming(node)
    transfers = mover(node)
    await node.backend.fail_disk_read(uuid)
    await node.stop()
    await node.start(serve=False)
    node.peers.mover = transfers
    await node.start_local_loops()
    await node.until_backend(lambda: len(transfers.streams) == 2)
    await finish_transfer(node)
    await node.wait("web1", WaitCondition.RUNNING)
    assert node.calls["start"] == 1


async def test_failed_switch_is_reported_and_repeated(node: InProcessNode) -> None:
    await start_streaming(node)
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")
    node.fail = lambda operation, uuid: full if operation == "end_streaming" else None
    mover(node).gate.set()
    await wait_for_message(node, "local replica of image tiny:1 (retrying: the disk is full)")
    assert node.vm("web1").state is VmState.RUNNING
    node.fail = lambda operation, uuid: None
    await finish_transfer(node)


async def test_work_on_the_disks_waits_with_a_reason(node: InProcessNode) -> None:
    reason = "waiting until image tiny:1 of VM web1 has arrived on node n1"
    await node.call("VmService/InitVmBackupStore", r.InitVmBackupStoreRequest(store="nas"))
    await start_streaming(node)
    assert is_update_suspended(node.state, node.vm("web1"), StandbyRecord(node="n2"))
    await node.call(
        "VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest(name="web1", snapshot="early")
    )
    await node.apply("web1", disk_mib=8, vcpus=2)
    await wait_for_message(node, "waiting for the image: snapshot early, growing the disk")
    backup = node.stream("VmService/BackupVm", r.BackupVmRequest(name="web1"))
    assert (await anext(backup)).warnings == (reason,)

    async def remaining_items() -> list[Any]:
        return [item async for item in backup]

    backing_up = spawn(remaining_items(), name="backup", on_failure=node.defects.append)
    await node.wait_called("observe", node.calls["observe"] + 5)
    assert [node.calls[call] for call in ("checkpoint", "snapshot_create", "grow_disk")] == [0] * 3

    await finish_transfer(node)
    assert (await backing_up)[-1].backup is not None
    await node.until(lambda: node.vm("web1").kept_snapshots[0].state is SnapshotState.READY)
    await node.wait_called("grow_disk")


async def test_stopped_vm_switches_too_and_its_clone_and_export_wait(node: InProcessNode) -> None:
    await start_streaming(node)
    await node.apply("web1", state=DesiredState.STOPPED, force=True)
    await node.wait("web1", WaitCondition.STOPPED)
    with pytest.raises(BlixardError, match="waiting until image tiny:1 of VM web1 has arrived"):
        await anext(node.stream("VmService/ExportVm", r.ExportVmRequest(name="web1")))
    await node.apply("web2", clone_of="web1")
    await node.until(lambda: "waiting until image tiny:1" in node.vm("web2").report.message)
    await finish_transfer(node)
    await node.wait("web2", WaitCondition.DEFINED)
    assert node.vm("web2").report.streaming is not True


async def test_migration_waits_with_a_reason_and_switches_the_disk_itself(
    node: InProcessNode,
) -> None:
    uuid = await start_streaming(node)
    target = replace(node.state.nodes["n1"], name="n2")
    await node.propose(c.PutNode(node=target), "n2")
    reply = await node.call(
        "VmService/MigrateVm",
        r.MigrateVmRequest(vm_name="web1", target_node_id="n2", live_migration=True, force=True),
    )
    operation = reply.operation.id

    prepared = c.AdvanceOperation(
        id=operation, seen=OperationState.PREPARING, state=OperationState.TRANSFERRING
    )
    assert (await node.propose(prepared, "n2")).code is None
    reason = "waiting for the VM's image on n1: streaming image tiny:1"
    await node.until(lambda: node.state.operations[operation].message.startswith(reason))
    assert node.state.operations[operation].sending is not True
    mover(node).gate.set()
    await node.until(lambda: node.state.operations[operation].turns > 1)
    observed = await node.backend.observe(uuid)
    assert observed is not None
    assert not observed.streaming


async def test_a_disk_in_a_local_pool_streams(node: InProcessNode) -> None:
    await put(node)
    mover(node).gate.clear()
    await create(node, image_streaming=ImageStreaming.ENABLED, pool="fast")
    await node.wait("web1", WaitCondition.RUNNING)
    (disk,) = node.root.rglob("streaming.qcow2")
    assert disk.is_relative_to(node.root / "fast")
    await finish_transfer(node)
    assert list(node.root.rglob("streaming.*")) == []
    assert (node.vm("web1").state, node.calls["start"]) == (VmState.RUNNING, 1)
