"""No effect can be had by a way with weaker rules: a policy on a method binds each way to do the
same, and who may only call that method may have the same declared.

A new method that changes something goes into WAYS, or into ALONE if nothing else does what it does.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import governing_requests as g
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.image import Placing
from blixard.model.vm import DesiredState, DiskSpec, Power, VmSpec, WaitCondition
from blixard.schema.methods import BY_KEY, METHODS, Effect, Kind
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks
from tests.support.vm.archives import MANIFEST, valid_archive

CONTENT = b"boot" * 1024
SHA256 = hashlib.sha256(CONTENT).hexdigest()
ARCHIVE = valid_archive(MANIFEST, CONTENT * 3)


class Way(NamedTuple):
    """Another call that does the same. `alone`: the right to the method is enough for it."""

    method: str
    request: Value
    alone: bool = True


def _vm(name: str = "on", **more: Any) -> Way:
    spec = {key: more.pop(key) for key in list(more) if key in VmSpec.__struct_fields__}
    return Way("VmService/ApplyVm", r.ApplyVmRequest(spec=VmSpec(name=name, **spec), **more))


def _volume(**more: Any) -> Way:
    return Way("VolumeService/ApplyVolume", r.ApplyVolumeRequest(**more))


def _image(**more: Any) -> Way:
    request = r.ApplyVmImageRequest(**{"name": "tiny", "version": "1"} | more)
    return Way("VmImageService/ApplyVmImage", request)


def _placing(**more: Any) -> Way:
    return _image(sha256=SHA256, placing=Placing(**more), placing_mask=tuple(more))


S = DesiredState
_NEW_DISK = (DiskSpec(volume="fresh", size_mib=1),)
_CLONE = Way("VmService/CloneVm", r.CloneVmRequest(name="off", spec=VmSpec(name="new")), False)
_IMPORT = Way("VmService/ImportVm", r.ImportVmRequest(name="new"), False)
_ADOPT = Way("VmService/AdoptVm", r.AdoptVmRequest(domain="old", spec=VmSpec(name="new")), False)
_MOVES = (
    _vm("off", new_tenant="acme")._replace(alone=False),
    Way("VmService/UpdateVm", r.UpdateVmRequest(spec=VmSpec(name="off"), new_tenant="acme"), False),
)
"""One tenant loses a VM by it, and another one gets one."""
WAYS: dict[str, tuple[Way, ...]] = {
    "VmService/CreateVm": (
        _vm("new", image="tiny"),
        _CLONE,
        _vm("new", clone_of="off")._replace(alone=False),
        _IMPORT,
        _ADOPT,
        *_MOVES,
    ),
    "VmService/UpdateVm": (_vm(vcpus=2), *_MOVES),
    "VmService/DeleteVm": (_vm(state=S.ABSENT, force=True), *_MOVES),
    "VmService/StartVm": (
        _vm("off", state=S.STARTED),
        _vm("new", image="tiny", state=S.STARTED)._replace(alone=False),
        Way("VmService/RestartVm", r.RestartVmRequest(name="off"), alone=False),
        Way(
            "VmService/CreateVm",
            r.CreateVmRequest(spec=VmSpec(name="new", image="tiny"), power=Power.RUNNING),
            alone=False,
        ),
        Way(
            "VmService/CloneVm",
            r.CloneVmRequest(name="off", spec=VmSpec(name="new"), power=Power.RUNNING),
            alone=False,
        ),
    ),
    "VmService/StopVm": (
        _vm(state=S.STOPPED),
        Way(
            "VmService/RevertVmSnapshot",
            r.RevertVmSnapshotRequest(name="on", snapshot="s", power=Power.STOPPED),
            alone=False,
        ),
    ),
    "VmService/PauseVm": (_vm(state=S.PAUSED),),
    "VmService/ResumeVm": (
        _vm("paused", state=S.STARTED)._replace(alone=False),
        Way("VmService/StartVm", r.StartVmRequest(name="paused"), alone=False),
    ),
    "VmService/RestartVm": (_vm(state=S.RESTARTED),),
    "VmService/CloneVm": (_vm("new", clone_of="off"),),
    "VmService/RenameVm": (_vm("off", new_name="new"),),
    "VolumeService/CreateVolume": (
        _volume(name="fresh", size_mib=1),
        _vm("off", disks=_NEW_DISK)._replace(alone=False),
        _vm("new", image="tiny", disks=_NEW_DISK)._replace(alone=False),
    ),
    "VolumeService/ResizeVolume": (
        _volume(name="data", size_mib=2),
        _vm("off", disks=(DiskSpec(volume="data", size_mib=2),))._replace(alone=False),
    ),
    "VolumeService/DeleteVolume": (_volume(name="data", absent=True),),
    "QuotaService/RemoveTenantQuota": (
        Way("QuotaService/SetTenantQuota", g.SetTenantQuotaRequest(tenant="acme"), False),
    ),
    "VmImageService/GetVmImage": (
        _vm("new", image="tiny")._replace(alone=False),
        _vm("new", image=f"sha256:{SHA256}")._replace(alone=False),
        _vm("off", cdrom="tiny")._replace(alone=False),
        _vm("new", clone_of="off")._replace(alone=False),
        _CLONE,
        Way("VmService/ExportVm", r.ExportVmRequest(name="off"), False),
        Way(
            "VmImageService/ExportVmImage", r.ExportVmImageRequest(name="tiny", version="1"), False
        ),
    ),
    "VmImageService/DeleteVmImage": (_image(version="2", absent=True),),
    "VmImageService/PinVmImage": (_placing(pins=("n1",)),),
    "VmImageService/PrefetchVmImage": (_placing(prefetch=("zone=a",)),),
    "VmImageService/ReplicateVmImage": (_placing(replicas=1),),
}
"""By method, the other ways to what it does."""
STANDING = {"VmService/ApplyVm", "VolumeService/ApplyVolume", "VmImageService/ApplyVmImage"}
"""They do what others do: the rows of those have them."""
ALONE = {
    *("VmService/ResetVm", "VmService/OpenVmConsole", "VmService/OpenVmDisplay"),
    *("VmService/ExecInVm", "VmService/CopyToVm", "VmService/CopyFromVm"),
    *(f"VmService/{verb}VmSnapshot" for verb in ("Create", "Delete", "Revert")),
    *("VmService/ImportVm", "VmService/AdoptVm", "VmService/DiscardForeignDomain"),
    *("VmService/BackupVm", "VmService/RestoreVm", "VmService/InitVmBackupStore"),
    *("VmService/VerifyVmBackups", "VmService/DeleteVmBackups", "VmService/RestoreVmDisk"),
    *(f"VmImageService/{verb}VmImage" for verb in ("Share", "Upload", "Fetch", "Verify")),
    *("VmImageService/DropVmImageCopy", "VmImageService/CancelImageTransfer"),
    *("ClusterService/SetImageRules", "ClusterService/RaisePlatform"),
    "ClusterService/SetPlacementRules",
    *(f"BackupScheduleService/{verb}BackupSchedule" for verb in ("Set", "Delete", "Prune")),
    "ClusterService/JoinCluster",
    *("ClusterService/RenewCertificate", "NodeService/EnterCluster", "NodeService/LeaveCluster"),
    *("NodeService/StartVmAlone",),
    *("VmService/RecoverVm", "OperationService/CheckVmDisks", "NodeService/DeleteOldDisk"),
    *("TokenService/CreateToken", "TokenService/RevokeToken"),
    *("MemberService/SetMemberRole", "MemberService/RemoveMember", "MemberService/LocateMember"),
    *("MemberService/CreateEnrolment", "MemberService/RevokeEnrolment"),
    *("MemberService/TransferLeadership", "MemberService/RenewMemberCertificate"),
    *("PolicyService/SetPolicy", "PolicyService/DeletePolicy", "QuotaService/SetTenantQuota"),
    *("VmService/MigrateVm", "OperationService/AdmitMigration"),
    *("NodeService/CordonNode", "NodeService/UncordonNode"),
    *("NodeService/DrainNode", "NodeService/ReturnVms", "ClusterService/BalanceCluster"),
    *("OperationService/CancelOperation", "OperationService/ResolveOperation"),
}
"""Nothing else does what these do; a new image of known content is tested below."""


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    """With VMs that run, are off and are paused, a volume, and an image in two versions."""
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
    taken = r.CreateVmSnapshotRequest(name="on", snapshot="s")
    await node.call("VmService/CreateVmSnapshot", taken)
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


async def carry_out(
    node: InProcessNode, method: str, request: Value, role: Role = Role.ADMIN
) -> list[Any]:
    """Do it to the end; a VM that is imported comes in an archive."""
    if BY_KEY[method].kind is Kind.SERVER_STREAM:
        return [item async for item in node.stream(method, request, role=role)]
    return [await node.call(method, request, role=role, body=iter_chunks(ARCHIVE))]


def _on(method: str) -> str:
    return f'(principal, action == Action::"{method}", resource);'


def test_each_method_that_changes_something_is_in_the_table() -> None:
    changing = {method.key for method in METHODS if method.effect is not Effect.READ}
    assert changing == {*WAYS, *STANDING, *ALONE} - {"VmImageService/GetVmImage"}


@pytest.mark.parametrize("method", WAYS)
async def test_what_is_forbidden_cannot_be_had_another_way(
    node: InProcessNode, method: str
) -> None:
    await set_policy(node, f"forbid {_on(method)}")
    before = node.state
    for way in WAYS[method]:
        dry = hasattr(way.request, "dry_run")
        for request in (way.request, *([replace(way.request, dry_run=True)] if dry else [])):
            with pytest.raises(BlixardError, match="by policy night") as caught:
                await carry_out(node, way.method, request)
            assert caught.value.code is Code.PERMISSION_DENIED
    assert (before.vms, before.volumes) == (node.state.vms, node.state.volumes)
    assert before.images == node.state.images


@pytest.mark.parametrize("method", WAYS)
async def test_what_is_permitted_may_be_declared(node: InProcessNode, method: str) -> None:
    for way in WAYS[method]:
        if not way.alone:
            continue
        with pytest.raises(BlixardError, match="lacks the permission"):
            await node.call(way.method, way.request, role=Role.VIEWER)
        await set_policy(node, f"permit {_on(method)}")
        assert (await node.call(way.method, way.request, role=Role.VIEWER)).changed
        other = _vm("paused", vcpus=4) if "Delete" in method else _vm("paused", state=S.ABSENT)
        with pytest.raises(BlixardError, match="lacks the permission"):
            await node.call(other.method, other.request, role=Role.VIEWER)


@pytest.mark.parametrize("way", [_CLONE, _IMPORT, _ADOPT], ids=lambda way: way.method)
async def test_a_permit_for_one_way_to_a_new_vm_is_enough(node: InProcessNode, way: Way) -> None:
    """CreateVm takes these away, and need not give them: permits are older than that."""
    await set_policy(node, f"permit {_on(way.method)}")
    done = await carry_out(node, way.method, way.request, role=Role.VIEWER)
    assert done[-1].vm.spec.name == "new"


async def test_a_call_that_names_what_declares_binds_as_ever(node: InProcessNode) -> None:
    await set_policy(node, f"permit {_on('VmService/ApplyVm')}")
    await node.apply("off", vcpus=2, role=Role.VIEWER)
    await node.apply("off", state=S.ABSENT, role=Role.VIEWER)
    await set_policy(node, f"forbid {_on('VmService/ApplyVm')}")
    with pytest.raises(BlixardError, match="by policy night"):
        await node.apply("on", vcpus=2)


async def test_a_vm_moves_to_no_node_where_it_could_not_be_made(node: InProcessNode) -> None:
    for number in (8, 9):
        await node.join(number)
        name = f"n{number}"
        await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name=name)), name)
    named = r.MigrateVmRequest(vm_name="off", target_node_id="n8", dry_run=True)
    for method in ("CreateVm", "MigrateVm"):
        where = 'when { resource.node == "n8" };'
        await set_policy(node, f"forbid {_on(f'VmService/{method}')[:-1]} {where}")
        with pytest.raises(BlixardError, match="by policy night"):
            await node.call("VmService/MigrateVm", named)
        chosen = await node.call("VmService/MigrateVm", replace(named, target_node_id=""))
        assert chosen.operation.target == "n9"


async def test_both_names_of_a_rename_are_judged(node: InProcessNode) -> None:
    await set_policy(node, 'forbid (principal, action, resource == Vm::"prod");')
    for key, request in (
        ("VmService/RenameVm", r.RenameVmRequest(name="off", new_name="prod")),
        ("VmService/ApplyVm", r.ApplyVmRequest(spec=VmSpec(name="off"), new_name="prod")),
    ):
        with pytest.raises(BlixardError, match="vm prod by policy night"):
            await node.call(key, request)


async def test_a_hash_does_not_give_what_a_policy_hides(node: InProcessNode) -> None:
    """The caller is asked for the bytes, as where only another tenant has them."""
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
