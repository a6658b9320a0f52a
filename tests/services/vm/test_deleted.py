"""Deleted VMs: what they keep, what they release, and who may undelete them."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any

import pytest

from blixard.daemon.telemetry.gauges import update_state_gauges
from blixard.hypervisor.host.layout import VmFiles
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.forward import Forward
from blixard.model.governing import Amounts
from blixard.model.network import NetworkSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import PurgeDeletedVm, SetVmRetention
from blixard.model.requests import policies as g
from blixard.model.security_group import SecurityGroupSpec
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, VmState, WaitCondition
from blixard.observability.metrics import Metrics
from blixard.services.views import records as views
from blixard.services.watch.tracker import Tracker
from blixard.state import codec
from blixard.state.images.replicas import drop_blocker, is_used_on
from tests.observability.test_metrics import key, scrape
from tests.services.vm.test_installation import install
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm import backups
from tests.support.vm.deleted import create_deleted_vms, delete_and_retain

LAB: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("lab",)}
ACME: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}
UNDELETE, PURGE = "VmService/UndeleteVm", "VmService/PurgeDeletedVm"


async def undelete(node: InProcessNode, **fields: Any) -> tuple[str, ...]:
    reply: r.UndeleteVmReply = await node.call(UNDELETE, r.UndeleteVmRequest(name="web1", **fields))
    await node.wait(fields.get("new_name", "web1"), WaitCondition.DEFINED)
    return reply.warnings


async def purge(node: InProcessNode) -> None:
    assert not (await node.call(PURGE, r.PurgeDeletedVmRequest(name="web1"))).pending


async def take_snapshot(node: InProcessNode, name: str) -> None:
    await node.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("web1", name))
    await node.call(
        "VmService/WaitVmSnapshot",
        r.WaitVmSnapshotRequest(name="web1", snapshot=name, timeout_seconds=60),
    )


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


def files_of(node: InProcessNode, uuid: str) -> VmFiles:
    (directory,) = node.root.rglob(f"vms/{uuid}")
    return VmFiles(directory)


async def test_retention_is_off_by_default(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    await node.apply(state=DesiredState.ABSENT)
    await node.wait("web1", WaitCondition.ABSENT)
    assert "turned off" in (await refusal(undelete(node))).message


@pytest.mark.parametrize("disks", [(), (DiskSpec("data", 2),)])
async def test_vm_returns_after_a_restart(node: InProcessNode, disks: tuple[DiskSpec, ...]) -> None:
    await node.apply(image="tiny", disks=disks, user_data="#!/bin/sh\n", state=DesiredState.STARTED)
    await take_snapshot(node, "s1")
    old = await delete_and_retain(node, "web1")
    assert await node.backend.observe(old.uuid) is None
    assert node.state.secret_keys()
    assert codec.decode(codec.encode(node.state)).deleted_vms == node.state.deleted_vms
    await node.stop()
    await node.start()
    await node.propose(c.CordonNode(node="n1"))
    assert await undelete(node) == ()
    new = node.vm("web1")
    for field in ("uuid", "spec", "sealed_user_data", "created_at_ms"):
        assert getattr(new, field) == getattr(old, field)
    assert new.state is VmState.STOPPED
    assert new.kept_snapshots == (() if disks else old.kept_snapshots)
    assert len(await node.backend.snapshots(new.uuid)) == len(new.kept_snapshots)


async def test_successor_keeps_what_it_has_taken(node: InProcessNode) -> None:
    nics = (NicSpec(network="nat", forwards=(Forward(host_port=18022, guest_port=22),)),)
    taken, recreated, free = (DiskSpec(name, 2) for name in ("taken", "recreated", "free"))
    await create_deleted_vms(node, "web1", nics=nics, disks=(taken, recreated, free))
    await node.apply(image="tiny", nics=nics, disks=(taken,))
    await node.call("VolumeService/DeleteVolume", r.DeleteVolumeRequest(name="recreated"))
    await node.until(lambda: "recreated" not in node.state.volumes)
    for name in ("recreated", "free"):
        await node.call("VolumeService/ApplyVolume", r.ApplyVolumeRequest(name=name, size_mib=3))
    assert (await refusal(undelete(node))).reason == Reason.NAME_IN_USE

    warnings = await undelete(node, new_name="old")

    subjects = [warning.split()[1] for warning in warnings]
    assert subjects == ["MAC", "address", "18022", "taken", "recreated"]
    assert node.vm("old").spec.disks == (DiskSpec("free", 3),)
    for name, words in (
        ("old", ["undeleted", "retained", "deleted", "created"]),
        ("web1", ["created"]),
    ):
        history = await node.call("VmService/ListVmEvents", r.ListVmEventsRequest(name=name))
        assert [event.fields[0] for event in history.events] == words


async def test_ambiguous_name_needs_a_uuid(node: InProcessNode) -> None:
    first, second = await create_deleted_vms(node, "web1", "web1")
    assert (await refusal(undelete(node))).field == (await refusal(purge(node))).field == "uuid"
    await undelete(node, uuid=first.uuid)
    assert list(node.state.deleted_vms) == [second.uuid]
    await purge(node)
    assert files_of(node, first.uuid).disk.exists()


async def test_vm_is_not_connected_without_its_group(node: InProcessNode) -> None:
    await node.call(
        "SecurityGroupService/SetSecurityGroup",
        r.SetSecurityGroupRequest(spec=SecurityGroupSpec(name="web")),
    )
    await create_deleted_vms(node, "web1", nics=(NicSpec(network="nat"),), security_groups=("web",))
    await node.call(
        "SecurityGroupService/DeleteSecurityGroup", r.DeleteSecurityGroupRequest(name="web")
    )
    assert (await refusal(undelete(node))).field == "without_nics"
    assert await undelete(node, without_nics=True) == ("security group web no longer exists",)
    assert node.vm("web1").spec.nics == ()


async def test_deleted_network_can_be_created_again(node: InProcessNode) -> None:
    network = r.SetNetworkRequest(spec=NetworkSpec(name="inner"))
    await node.call("NetworkService/SetNetwork", network)
    await create_deleted_vms(node, "web1", nics=(NicSpec(network="inner"),))
    await node.call("NetworkService/DeleteNetwork", r.DeleteNetworkRequest(name="inner"))
    assert "network inner" in (await refusal(undelete(node))).message
    await node.call("NetworkService/SetNetwork", network)
    await undelete(node)
    assert node.vm("web1").spec.nics[0].network == "inner"


async def test_image_is_held_until_the_purge(node: InProcessNode) -> None:
    (vm,) = await create_deleted_vms(node, "web1")
    files, drop = files_of(node, vm.uuid), c.DropImage(name="tiny", version="1")
    assert "blixard vm purge web1" in (await node.propose(drop)).message
    assert is_used_on(node.state, "n1", vm.image_sha256)
    assert "web1 (deleted)" in drop_blocker(node.state, vm.image_sha256, "n1", ())
    await purge(node)
    assert not files.directory.exists()
    assert (await node.propose(drop)).code is None


async def test_only_expired_vms_are_purged(node: InProcessNode) -> None:
    (kept,) = await create_deleted_vms(node, "kept")
    await node.apply(image="tiny")
    vm = await delete_and_retain(node, "web1", seconds=1)
    await node.until(lambda: list(node.state.deleted_vms) == [kept.uuid])
    assert not list(node.root.rglob(f"vms/{vm.uuid}"))


async def test_late_expiry_spares_a_vm_that_was_deleted_again(node: InProcessNode) -> None:
    (vm,) = await create_deleted_vms(node, "web1")
    late = PurgeDeletedVm(vm.uuid, node.state.deleted_vms[vm.uuid].vm.revision, expired=True)
    await undelete(node)
    await delete_and_retain(node, "web1")
    assert (await node.propose(late)).code is Code.CONFLICT


async def test_purge_ends_a_deletion_that_cannot_retain(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(uuid: str, directory: str) -> None:
        raise BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")

    monkeypatch.setattr(node.backend, "undefine_keeping_files", fail)
    await node.propose(SetVmRetention(seconds=3600))
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    assert (await refusal(purge(node))).reason == Reason.DELETED_VM_NOT_FOUND
    await node.apply(state=DesiredState.ABSENT)
    await node.until(lambda: "blixard vm purge web1" in node.vm("web1").report.message)
    assert "is being deleted" in (await refusal(undelete(node))).message
    await purge(node)
    assert not list(node.root.rglob("root.qcow2"))


async def test_missing_disk_is_not_replaced_with_an_empty_disk(node: InProcessNode) -> None:
    (vm,) = await create_deleted_vms(node, "web1")
    files_of(node, vm.uuid).disk.unlink()
    assert "is missing" in (await refusal(undelete(node))).message
    assert not files_of(node, vm.uuid).disk.exists()


async def test_quota_counts_only_the_disk(node: InProcessNode) -> None:
    await node.call(
        "QuotaService/SetTenantQuota",
        g.SetTenantQuotaRequest(tenant="default", limits=Amounts(vms=1, disk_mib=10)),
    )
    await create_deleted_vms(node, "web1", disk_mib=6)
    assert (
        "deleted VMs use 6" in (await refusal(node.apply("web2", image="tiny", disk_mib=6))).message
    )
    await node.apply("web2", image="tiny", disk_mib=4)
    assert "quota vms" in (await refusal(undelete(node))).message
    await delete_and_retain(node, "web2")
    await undelete(node)


async def test_tenants_reach_only_their_own(node: InProcessNode) -> None:
    await create_deleted_vms(node, "web1", tenant="lab")
    for caller, count in ((LAB, 1), (ACME, 0)):
        listed = await node.call("VmService/ListDeletedVms", r.ListDeletedVmsRequest(), **caller)
        assert len(listed.deleted_vms) == count
    request = r.UndeleteVmRequest(name="web1")
    assert (await refusal(node.call(UNDELETE, request, **ACME))).code is Code.NOT_FOUND
    error = await refusal(node.call(PURGE, r.PurgeDeletedVmRequest(name="web1"), **ACME))
    assert error.code is Code.NOT_FOUND
    assert (await node.call(UNDELETE, request, **LAB)).vm.tenant == "lab"


@pytest.mark.parametrize(
    ("forbidden", "method", "body"),
    [
        ("CreateVm", UNDELETE, r.UndeleteVmRequest(name="web1")),
        ("RenameVm", UNDELETE, r.UndeleteVmRequest(name="web1", new_name="other")),
        ("DeleteVm", PURGE, r.PurgeDeletedVmRequest(name="web1")),
    ],
)
async def test_policies_apply(node: InProcessNode, forbidden: str, method: str, body: Any) -> None:
    await create_deleted_vms(node, "web1")
    text = f'forbid (principal, action == Action::"VmService/{forbidden}", resource);'
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="rule", text=text))
    error = await refusal(node.call(method, body, role=Role.OPERATOR))
    assert error.reason == Reason.POLICY_FORBIDS


async def test_vm_without_an_image_is_retained_and_measured(empty: InProcessNode) -> None:
    def gauges() -> list[float]:
        metrics = Metrics(version="1", node="n1")
        update_state_gauges(metrics, empty.state, applied_index=1, local_node="n1")
        return [scrape(metrics)[key(f"blixard_cluster_deleted_{n}")] for n in ("vms", "vm_bytes")]

    await install(empty)
    saved = backups.disks(empty)
    vm = await delete_and_retain(empty, "web1")
    count, size_bytes = gauges()
    assert count == 1
    assert size_bytes == empty.state.deleted_vms[vm.uuid].size_bytes > 0
    await undelete(empty)
    await empty.apply(state=DesiredState.STARTED)
    await empty.wait("web1", WaitCondition.RUNNING)
    assert backups.disks(empty) == saved
    assert gauges() == [0, 0]


async def test_revert_ends_although_the_snapshot_has_an_old_mark(node: InProcessNode) -> None:
    async def revert(snapshot: str) -> None:
        vm = node.vm("web1")
        await node.propose(
            c.RevertVm(uuid=vm.uuid, expect_revision=vm.revision, snapshot=snapshot, power=vm.power)
        )
        await node.until(lambda: node.vm("web1").settled)

    await node.apply(image="tiny")
    await take_snapshot(node, "s1")
    error = BlixardError(Code.FAILED_PRECONDITION, "injected")
    node.backend.faults.failure = lambda call, uuid: error if call == "snapshot_revert" else None
    await revert("s1")  # The failure leaves the request's mark in the definition.
    node.backend.faults.failure = lambda call, uuid: None
    await take_snapshot(node, "s2")
    await delete_and_retain(node, "web1")
    await undelete(node)
    await revert("s2")
    assert node.vm("web1").kept_snapshots[-1].code is None


async def test_image_counts_as_used_until_the_purge(node: InProcessNode) -> None:
    tracker = Tracker([r.WatchKind.IMAGES])

    def check(used_by: int) -> None:
        image = views.image(node.state.images["tiny:1"], node.state)
        assert image.used_by == used_by
        *_, snapshot = tracker.update(node.state, 1, "n1")
        assert snapshot.rows[r.WatchKind.IMAGES]["tiny:1"] == image

    await create_deleted_vms(node, "web1")
    check(1)
    await purge(node)
    check(0)
