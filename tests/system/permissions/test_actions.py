"""A policy on a method applies to every other call that has the same effect.

A forbid cannot be bypassed with another method, and a permit also covers the declarative form of
the method. Add each new mutating method to ALTERNATIVES, or to WITHOUT_ALTERNATIVE if no other call
has its effect.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.foreign import ForeignDomain
from blixard.model.image import Placing
from blixard.model.replicated import commands as c
from blixard.model.requests import policies as g
from blixard.model.vm import DesiredState, DiskSpec, Power, VmSpec, WaitCondition
from blixard.schema.methods import BY_KEY, METHODS, Effect, Kind
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks
from tests.support.vm.archives import MANIFEST, valid_archive

CONTENT = b"boot" * 1024
SHA256 = hashlib.sha256(CONTENT).hexdigest()
ARCHIVE = valid_archive(MANIFEST, CONTENT * 3)


class Alternative(NamedTuple):
    """Another call with the same effect as a method.

    :param permit_suffices: a permit for that method is enough to make this call.
    """

    method: str
    request: Value
    permit_suffices: bool = True


def _vm(name: str = "on", **fields: Any) -> Alternative:
    spec = {key: fields.pop(key) for key in list(fields) if key in VmSpec.__struct_fields__}
    return Alternative(
        "VmService/ApplyVm", r.ApplyVmRequest(spec=VmSpec(name=name, **spec), **fields)
    )


def _volume(**fields: Any) -> Alternative:
    return Alternative("VolumeService/ApplyVolume", r.ApplyVolumeRequest(**fields))


def _image(**fields: Any) -> Alternative:
    request = r.ApplyVmImageRequest(**{"name": "tiny", "version": "1"} | fields)
    return Alternative("VmImageService/ApplyVmImage", request)


def _placement(**fields: Any) -> Alternative:
    return _image(sha256=SHA256, placing=Placing(**fields), placing_mask=tuple(fields))


S = DesiredState
_NEW_DISK = (DiskSpec(volume="fresh", size_mib=1),)
_CLONE = Alternative(
    "VmService/CloneVm", r.CloneVmRequest(name="off", spec=VmSpec(name="new")), False
)
_IMPORT = Alternative("VmService/ImportVm", r.ImportVmRequest(name="new"), False)
_ADOPT = Alternative(
    "VmService/AdoptVm", r.AdoptVmRequest(domain="old", spec=VmSpec(name="new")), False
)
_TENANT_TRANSFERS = (
    _vm("off", new_tenant="acme")._replace(permit_suffices=False),
    Alternative(
        "VmService/UpdateVm", r.UpdateVmRequest(spec=VmSpec(name="off"), new_tenant="acme"), False
    ),
)
"""A transfer deletes a VM from one tenant and creates it in another."""
ALTERNATIVES: dict[str, tuple[Alternative, ...]] = {
    "VmService/CreateVm": (
        _vm("new", image="tiny"),
        _CLONE,
        _vm("new", clone_of="off")._replace(permit_suffices=False),
        _IMPORT,
        _ADOPT,
        *_TENANT_TRANSFERS,
    ),
    "VmService/UpdateVm": (_vm(vcpus=2), *_TENANT_TRANSFERS),
    "VmService/DeleteVm": (_vm(state=S.ABSENT, force=True), *_TENANT_TRANSFERS),
    "VmService/StartVm": (
        _vm("off", state=S.STARTED),
        _vm("new", image="tiny", state=S.STARTED)._replace(permit_suffices=False),
        Alternative("VmService/RestartVm", r.RestartVmRequest(name="off"), permit_suffices=False),
        Alternative(
            "VmService/CreateVm",
            r.CreateVmRequest(spec=VmSpec(name="new", image="tiny"), power=Power.RUNNING),
            permit_suffices=False,
        ),
        Alternative(
            "VmService/CloneVm",
            r.CloneVmRequest(name="off", spec=VmSpec(name="new"), power=Power.RUNNING),
            permit_suffices=False,
        ),
    ),
    "VmService/StopVm": (
        _vm(state=S.STOPPED),
        Alternative(
            "VmService/RevertVmSnapshot",
            r.RevertVmSnapshotRequest(name="on", snapshot="s", power=Power.STOPPED),
            permit_suffices=False,
        ),
    ),
    "VmService/PauseVm": (_vm(state=S.PAUSED),),
    "VmService/ResumeVm": (
        _vm("paused", state=S.STARTED)._replace(permit_suffices=False),
        Alternative("VmService/StartVm", r.StartVmRequest(name="paused"), permit_suffices=False),
    ),
    "VmService/RestartVm": (_vm(state=S.RESTARTED),),
    "VmService/CloneVm": (_vm("new", clone_of="off"),),
    "VmService/RenameVm": (_vm("off", new_name="new"),),
    "VolumeService/CreateVolume": (
        _volume(name="fresh", size_mib=1),
        _vm("off", disks=_NEW_DISK)._replace(permit_suffices=False),
        _vm("new", image="tiny", disks=_NEW_DISK)._replace(permit_suffices=False),
    ),
    "VolumeService/ResizeVolume": (
        _volume(name="data", size_mib=2),
        _vm("off", disks=(DiskSpec(volume="data", size_mib=2),))._replace(permit_suffices=False),
    ),
    "VolumeService/DeleteVolume": (_volume(name="data", absent=True),),
    "QuotaService/RemoveTenantQuota": (
        Alternative("QuotaService/SetTenantQuota", g.SetTenantQuotaRequest(tenant="acme"), False),
    ),
    "VmImageService/GetVmImage": (
        _vm("new", image="tiny")._replace(permit_suffices=False),
        _vm("new", image=f"sha256:{SHA256}")._replace(permit_suffices=False),
        _vm("off", cdrom="tiny")._replace(permit_suffices=False),
        _vm("new", clone_of="off")._replace(permit_suffices=False),
        _CLONE,
        Alternative("VmService/ExportVm", r.ExportVmRequest(name="off"), False),
        Alternative(
            "VmImageService/ExportVmImage", r.ExportVmImageRequest(name="tiny", version="1"), False
        ),
    ),
    "VmImageService/DeleteVmImage": (_image(version="2", absent=True),),
    "VmImageService/PinVmImage": (_placement(pins=("n1",)),),
    "VmImageService/PrefetchVmImage": (_placement(prefetch=("zone=a",)),),
    "VmImageService/ReplicateVmImage": (_placement(replicas=1),),
}
"""For each method, the other calls that have the same effect."""
DECLARATIVE = {"VmService/ApplyVm", "VolumeService/ApplyVolume", "VmImageService/ApplyVmImage"}
"""These methods have the effects of other methods, and are listed as their alternatives."""
WITHOUT_ALTERNATIVE = {
    *("VmService/ResetVm", "VmService/OpenVmConsole", "VmService/OpenVmDisplay"),
    *("VmService/ExecInVm", "VmService/CopyToVm", "VmService/CopyFromVm"),
    *(f"VmService/{verb}VmSnapshot" for verb in ("Create", "Delete", "Revert")),
    *("VmService/ImportVm", "VmService/AdoptVm"),
    *("VmService/BackupVm", "VmService/RestoreVm", "VmService/InitVmBackupStore"),
    *("VmService/VerifyVmBackups", "VmService/DeleteVmBackups", "VmService/RestoreVmDisk"),
    *("VmService/ReadVmBackupFile", "VmService/DrillVmBackup"),
    *(f"VmImageService/{verb}VmImage" for verb in ("Share", "Upload", "Fetch", "Verify")),
    *("VmImageService/DropVmImageCopy", "VmImageService/CancelImageTransfer"),
    *("ClusterService/SetImageRules", "ClusterService/RaisePlatform"),
    *("ClusterService/SetPlacementRules", "ClusterService/SetHaArmed"),
    "ClusterService/EndFailoverWait",
    *(f"ClusterService/{verb}MaintenanceLock" for verb in ("Acquire", "Renew", "Release")),
    *("ClusterService/SetRestorePause", "ClusterService/DeclareLost"),
    *("ClusterService/SetVmRetention", "VmService/UndeleteVm", "VmService/PurgeDeletedVm"),
    "VmService/RebuildVm",
    *("VmService/RecreateVmDisk", "VmService/CancelLiveCopy"),
    *("UnusedDataService/AdoptUnusedData", "UnusedDataService/DeleteUnusedData"),
    *("PoolService/SetPool", "PoolService/DeletePool", "PoolService/AcceptEmptyPool"),
    *(f"BackupScheduleService/{verb}BackupSchedule" for verb in ("Set", "Delete", "Prune")),
    *(f"NotificationService/{verb}NotificationTarget" for verb in ("Set", "Delete")),
    "NotificationService/SendTestNotification",
    *(f"OffsiteCopyService/{verb}OffsiteCopy" for verb in ("Set", "Start", "Delete")),
    *("NetworkService/SetNetwork", "NetworkService/DeleteNetwork"),
    *("DeviceService/SetDeviceClass", "DeviceService/DeleteDeviceClass"),
    *(f"SecurityGroupService/{verb}SecurityGroup" for verb in ("Set", "Delete")),
    "ClusterService/JoinCluster",
    *("ClusterService/RenewCertificate", "NodeService/EnterCluster", "NodeService/LeaveCluster"),
    *("NodeService/StartVmAlone", "MemberService/RenewLease", "ProblemService/GetNodeDiagnostics"),
    *("VmService/RecoverVm", "OperationService/CheckVmDisks", "NodeService/DeleteOldDisk"),
    *("TokenService/CreateToken", "TokenService/RevokeToken", "SessionService/CreateSignInLink"),
    *("MemberService/SetMemberRole", "MemberService/RemoveMember", "MemberService/LocateMember"),
    *("MemberService/CreateEnrolment", "MemberService/RevokeEnrolment"),
    "MemberService/ResyncState",
    *("MemberService/TransferLeadership", "MemberService/RenewMemberCertificate"),
    *("PolicyService/SetPolicy", "PolicyService/DeletePolicy", "QuotaService/SetTenantQuota"),
    *("VmService/MigrateVm", "OperationService/AdmitMigration"),
    *("NodeService/CordonNode", "NodeService/UncordonNode"),
    *(f"NodeService/{verb}NodeBmc" for verb in ("Set", "Check", "Delete")),
    *("NodeService/DrainNode", "NodeService/ReturnVms", "ClusterService/BalanceCluster"),
    *("OperationService/CancelOperation", "OperationService/ResolveOperation"),
}
"""No other call has the effect of these methods. Reuse of known image content is tested below."""


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    """A node with a running, a stopped and a paused VM, a volume, and two versions of an image."""
    node = InProcessNode(tmp_path)
    await node.start()
    disk = tmp_path / "old.img"
    disk.write_bytes(CONTENT)
    old = ForeignDomain(name="old", uuid="u", vcpus=1, memory_mib=64, disk_path=str(disk))
    node.backend.foreign_domains.append(old)
    await node.upload(CONTENT)
    await node.upload(CONTENT * 2, version="2")
    for name in ("on", "off", "paused"):
        state = S.PRESENT if name == "off" else S.STARTED
        await node.apply(name, image="tiny:1", state=state)
        await node.wait(name, WaitCondition.DEFINED if name == "off" else WaitCondition.RUNNING)
    create_snapshot = r.CreateVmSnapshotRequest(name="on", snapshot="s")
    await node.call("VmService/CreateVmSnapshot", create_snapshot)
    snapshot = r.WaitVmSnapshotRequest(name="on", snapshot="s", timeout_seconds=60)
    await node.call("VmService/WaitVmSnapshot", snapshot)
    await node.apply("paused", state=S.PAUSED)
    await node.until(lambda: node.vm("paused").settled)
    await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest(name="data", size_mib=1))
    await node.until(lambda: node.state.volumes["data"].settled)
    yield node
    await node.stop()


async def set_policy(node: InProcessNode, text: str) -> None:
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="night", text=text))


async def call_method(
    node: InProcessNode, method: str, request: Value, role: Role = Role.ADMIN
) -> list[Any]:
    """Run a call to completion. Uploads get a VM archive as their body."""
    if BY_KEY[method].kind is Kind.SERVER_STREAM:
        return [item async for item in node.stream(method, request, role=role)]
    return [await node.call(method, request, role=role, body=iter_chunks(ARCHIVE))]


def _scope(method: str) -> str:
    return f'(principal, action == Action::"{method}", resource);'


def test_every_mutating_method_is_classified() -> None:
    changing = {method.key for method in METHODS if method.effect is not Effect.READ}
    assert changing == {*ALTERNATIVES, *DECLARATIVE, *WITHOUT_ALTERNATIVE} - {
        "VmImageService/GetVmImage"
    }


@pytest.mark.parametrize("method", ALTERNATIVES)
async def test_forbid_applies_to_every_call_with_the_same_effect(
    node: InProcessNode, method: str
) -> None:
    await set_policy(node, f"forbid {_scope(method)}")
    before = node.state
    for alternative in ALTERNATIVES[method]:
        has_dry_run = hasattr(alternative.request, "dry_run")
        for request in (
            alternative.request,
            *([replace(alternative.request, dry_run=True)] if has_dry_run else []),
        ):
            with pytest.raises(BlixardError, match="by policy night") as caught:
                await call_method(node, alternative.method, request)
            assert caught.value.code is Code.PERMISSION_DENIED
            assert caught.value.reason == Reason.POLICY_FORBIDS
    assert (before.vms, before.volumes) == (node.state.vms, node.state.volumes)
    assert before.images == node.state.images


@pytest.mark.parametrize("method", ALTERNATIVES)
async def test_permit_covers_the_declarative_call(node: InProcessNode, method: str) -> None:
    for alternative in ALTERNATIVES[method]:
        if not alternative.permit_suffices:
            continue
        with pytest.raises(BlixardError, match="lacks the permission"):
            await node.call(alternative.method, alternative.request, role=Role.VIEWER)
        await set_policy(node, f"permit {_scope(method)}")
        assert (await node.call(alternative.method, alternative.request, role=Role.VIEWER)).changed
        other = _vm("paused", vcpus=4) if "Delete" in method else _vm("paused", state=S.ABSENT)
        with pytest.raises(BlixardError, match="lacks the permission"):
            await node.call(other.method, other.request, role=Role.VIEWER)


@pytest.mark.parametrize(
    "alternative", [_CLONE, _IMPORT, _ADOPT], ids=lambda alternative: alternative.method
)
async def test_permit_for_clone_import_or_adopt_is_sufficient(
    node: InProcessNode, alternative: Alternative
) -> None:
    """A forbid on CreateVm applies to these calls, but they need no permit for CreateVm.

    Requiring one would invalidate existing permits.
    """
    await set_policy(node, f"permit {_scope(alternative.method)}")
    result = await call_method(node, alternative.method, alternative.request, role=Role.VIEWER)
    assert result[-1].vm.spec.name == "new"


async def test_policy_on_apply_vm_applies_to_all_its_effects(node: InProcessNode) -> None:
    await set_policy(node, f"permit {_scope('VmService/ApplyVm')}")
    await node.apply("off", vcpus=2, role=Role.VIEWER)
    await node.apply("off", state=S.ABSENT, role=Role.VIEWER)
    await set_policy(node, f"forbid {_scope('VmService/ApplyVm')}")
    with pytest.raises(BlixardError, match="by policy night"):
        await node.apply("on", vcpus=2)


async def test_vm_cannot_migrate_to_a_node_where_creating_it_is_forbidden(
    node: InProcessNode,
) -> None:
    for number in (8, 9):
        await node.join(number)
        name = f"n{number}"
        await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name=name)), name)
    named = r.MigrateVmRequest(vm_name="off", target_node_id="n8", dry_run=True)
    for method in ("CreateVm", "MigrateVm"):
        where = 'when { resource.node == "n8" };'
        await set_policy(node, f"forbid {_scope(f'VmService/{method}')[:-1]} {where}")
        with pytest.raises(BlixardError, match="by policy night"):
            await node.call("VmService/MigrateVm", named)
        chosen = await node.call("VmService/MigrateVm", replace(named, target_node_id=""))
        assert chosen.operation.target == "n9"


async def test_rename_is_authorized_on_both_names(node: InProcessNode) -> None:
    await set_policy(node, 'forbid (principal, action, resource == Vm::"prod");')
    for key, request in (
        ("VmService/RenameVm", r.RenameVmRequest(name="off", new_name="prod")),
        ("VmService/ApplyVm", r.ApplyVmRequest(spec=VmSpec(name="off"), new_name="prod")),
    ):
        with pytest.raises(BlixardError, match="vm prod by policy night"):
            await node.call(key, request)


async def test_hash_gives_no_access_to_an_image_that_a_policy_hides(node: InProcessNode) -> None:
    """The caller must upload the content, as if only another tenant had the image."""
    mine = r.ApplyVmImageRequest(name="mine", version="1", sha256=SHA256)
    for hidden in ("VmImageService/GetVmImage", "VmImageService/UploadVmImage"):
        await set_policy(
            node,
            f'forbid (principal, action == Action::"{hidden}", resource)\n'
            'when { resource.name like "tiny:*" || resource.name like "mine:*" };',
        )
        for request in (mine, replace(mine, dry_run=True)):
            reply = await node.call("VmImageService/ApplyVmImage", request)
            assert reply.needs_content
    assert "mine:1" not in node.state.images
    await node.call("PolicyService/DeletePolicy", g.DeletePolicyRequest(name="night"))
    assert not (await node.call("VmImageService/ApplyVmImage", mine)).needs_content
