"""Request IDs, role permissions and dry runs, across all methods."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.daemon.cluster.timekeeping import monotonic_seconds
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.device import DeviceClassSpec
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.foreign import ForeignDomain
from blixard.model.governing import Amounts
from blixard.model.image import ImageRules
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.network import NetworkSpec
from blixard.model.notification import NotificationTargetSpec, TargetType
from blixard.model.offsite import OffsiteCopySpec, PutOffsiteCopy
from blixard.model.placement import PlacementRules
from blixard.model.pool import PoolReport, PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.bmc import BmcSettings
from blixard.model.replicated.disk_damage import MISSING, DiskDamageRecord
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.maintenance import AcquireMaintenanceLock
from blixard.model.replicated.members import MemberRole
from blixard.model.replicated.pools import PutPool, ReportPool
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.requests import policies as g
from blixard.model.restore_pause import SetRestorePause
from blixard.model.schedule import BackupScheduleSpec, PutSchedule
from blixard.model.security_group import SecurityGroupSpec
from blixard.model.standby import StandbyRecord
from blixard.model.vm import DesiredState, Power, Vm, VmSpec, WaitCondition
from blixard.schema.methods import BY_KEY, METHODS, Effect, Kind
from blixard.security.policy import Permission, has_permission
from blixard.services.problems.service import ProblemService
from blixard.services.registry import build_handlers
from blixard.state.results import FUTURE_SLACK_MS
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks
from tests.support.migration.operations import begin_two_migrations, record_drain
from tests.support.network.web_server import file, web_server
from tests.support.storage.orphans import ORPHAN_UUID, add_orphaned_volume
from tests.support.vm.archives import MANIFEST, valid_archive
from tests.support.vm.backups import KNOWN_ID, create_known_backup
from tests.support.vm.deleted import create_deleted_vms

SHA = hashlib.sha256(CONTENT).hexdigest()
BODY = b"other content" * 100
BODY_SHA = hashlib.sha256(BODY).hexdigest()
TOKEN = r.CreateTokenRequest(
    id="0123456789ab", name="ci", role=Role.OPERATOR, secret_sha256="ab" * 32
)
ENROLMENT = r.CreateEnrolmentRequest(id="0123456789ab", secret_sha256="ab" * 32)
SCHEDULE = BackupScheduleSpec(name="old", all_vms=True, at=("02:30",), paused=True)
POLICY = 'forbid (principal == Caller::"token:nobody", action, resource);'
HOOK = NotificationTargetSpec(name="hook", type=TargetType.WEBHOOK)
BMC = BmcSettings(address="bmc.invalid", username="u", system_uri="/redfish/v1/Systems/1")
REQUESTS: dict[str, tuple[Value, Value]] = {
    "VmService/CreateVm": (
        r.CreateVmRequest(spec=VmSpec(name="new", image="tiny")),
        r.CreateVmRequest(spec=VmSpec(name="new", image="tiny", vcpus=2)),
    ),
    "VmService/UpdateVm": (
        r.UpdateVmRequest(spec=VmSpec(name="old", vcpus=2)),
        r.UpdateVmRequest(spec=VmSpec(name="old", vcpus=3)),
    ),
    "VmService/ApplyVm": (
        r.ApplyVmRequest(spec=VmSpec(name="new", image="tiny")),
        r.ApplyVmRequest(spec=VmSpec(name="new", image="tiny"), state=DesiredState.STARTED),
    ),
    "VmService/StartVm": (r.StartVmRequest(name="old"), r.StartVmRequest(name="new")),
    "VmService/StopVm": (r.StopVmRequest(name="on"), r.StopVmRequest(name="on", force=True)),
    "VmService/DeleteVm": (r.DeleteVmRequest(name="old"), r.DeleteVmRequest(name="on")),
    "VmImageService/ShareVmImage": (
        r.ShareVmImageRequest(name="shared", version="1", path="{import}/a.raw"),
        r.ShareVmImageRequest(name="shared", version="2", path="{import}/a.raw"),
    ),
    "VmImageService/UploadVmImage": (
        r.UploadVmImageRequest(name="up", version="1"),
        r.UploadVmImageRequest(name="up", version="2"),
    ),
    "VmImageService/ApplyVmImage": (
        r.ApplyVmImageRequest(name="alias", version="1", sha256=SHA),
        r.ApplyVmImageRequest(name="alias", version="1", absent=True),
    ),
    "VmImageService/DeleteVmImage": (
        r.DeleteVmImageRequest(name="spare", version="1"),
        r.DeleteVmImageRequest(name="spare", version="2"),
    ),
    "VmImageService/FetchVmImage": (
        r.FetchVmImageRequest(name="far", version="1", url="{far}", sha256=BODY_SHA),
        r.FetchVmImageRequest(name="far", version="2", url="{far}", sha256=BODY_SHA),
    ),
    "VmImageService/PrefetchVmImage": (
        r.PrefetchVmImageRequest(name="tiny", version="1", on=("zone=b",)),
        r.PrefetchVmImageRequest(name="tiny", version="1", on=("zone=c",)),
    ),
    "VmImageService/PinVmImage": (
        r.PinVmImageRequest(name="tiny", version="1", on=("n1",)),
        r.PinVmImageRequest(name="tiny", version="1", on=("*",)),
    ),
    "VmImageService/ReplicateVmImage": (
        r.ReplicateVmImageRequest(name="tiny", version="1", replicas=1),
        r.ReplicateVmImageRequest(name="spare", version="1", replicas=1),
    ),
    "ClusterService/SetImageRules": (
        r.SetImageRulesRequest(rules=ImageRules(versions=3), update_mask=("versions",)),
        r.SetImageRulesRequest(rules=ImageRules(versions=4), update_mask=("versions",)),
    ),
    "ClusterService/SetPlacementRules": (
        r.SetPlacementRulesRequest(
            rules=PlacementRules(cpus_per_mille=8000), update_mask=("cpus_per_mille",)
        ),
        r.SetPlacementRulesRequest(
            rules=PlacementRules(cpus_per_mille=9000), update_mask=("cpus_per_mille",)
        ),
    ),
    "ClusterService/SetHaArmed": (
        r.SetHaArmedRequest(disarm=True),
        r.SetHaArmedRequest(disarm=False),
    ),
    "ClusterService/RaisePlatform": (
        r.RaisePlatformRequest(),
        r.RaisePlatformRequest(dry_run=True),
    ),
    "TokenService/CreateToken": (TOKEN, replace(TOKEN, name="other")),
    "TokenService/RevokeToken": (
        r.RevokeTokenRequest(id="ba9876543210"),
        r.RevokeTokenRequest(id="0123456789ab"),
    ),
    "VmService/PauseVm": (r.PauseVmRequest(name="on"), r.PauseVmRequest(name="paused")),
    "VmService/ResumeVm": (r.ResumeVmRequest(name="paused"), r.ResumeVmRequest(name="on")),
    "VmService/RestartVm": (r.RestartVmRequest(name="on"), r.RestartVmRequest(name="old")),
    "VolumeService/CreateVolume": (
        r.CreateVolumeRequest(name="fresh", size_mib=1),
        r.CreateVolumeRequest(name="fresh", size_mib=2),
    ),
    "VolumeService/ResizeVolume": (
        r.ResizeVolumeRequest(name="vol", size_mib=8),
        r.ResizeVolumeRequest(name="vol", size_mib=9),
    ),
    "VolumeService/DeleteVolume": (
        r.DeleteVolumeRequest(name="vol"),
        r.DeleteVolumeRequest(name="fresh"),
    ),
    "VolumeService/ApplyVolume": (
        r.ApplyVolumeRequest(name="fresh", size_mib=1),
        r.ApplyVolumeRequest(name="vol", absent=True),
    ),
    "VmService/ResetVm": (r.ResetVmRequest(name="on"), r.ResetVmRequest(name="paused")),
    "VmService/CreateVmSnapshot": (
        r.CreateVmSnapshotRequest(name="old", snapshot="s1"),
        r.CreateVmSnapshotRequest(name="old", snapshot="s2"),
    ),
    "VmService/DeleteVmSnapshot": (
        r.DeleteVmSnapshotRequest(name="old", snapshot="kept"),
        r.DeleteVmSnapshotRequest(name="on", snapshot="kept"),
    ),
    "VmService/RevertVmSnapshot": (
        r.RevertVmSnapshotRequest(name="old", snapshot="kept"),
        r.RevertVmSnapshotRequest(name="old", snapshot="kept", power=Power.RUNNING),
    ),
    "VmService/CloneVm": (
        r.CloneVmRequest(name="plain", spec=VmSpec(name="new")),
        r.CloneVmRequest(name="plain", spec=VmSpec(name="newer")),
    ),
    "VmService/RenameVm": (
        r.RenameVmRequest(name="old", new_name="new"),
        r.RenameVmRequest(name="on", new_name="new"),
    ),
    "VmService/ImportVm": (
        r.ImportVmRequest(name="new"),
        r.ImportVmRequest(name="newer"),
    ),
    "VmService/AdoptVm": (
        r.AdoptVmRequest(domain="foreign", spec=VmSpec(name="new")),
        r.AdoptVmRequest(domain="foreign", spec=VmSpec(name="newer")),
    ),
    "VmService/BackupVm": (r.BackupVmRequest(name="plain"), r.BackupVmRequest(name="old")),
    "VmService/RestoreVm": (
        r.RestoreVmRequest(name="plain", new_name="back"),
        r.RestoreVmRequest(name="plain", replace=True),
    ),
    "VmService/RestoreVmDisk": (
        r.RestoreVmDiskRequest(name="plain", volume="back"),
        r.RestoreVmDiskRequest(name="plain", volume="other"),
    ),
    "VmService/DrillVmBackup": (
        r.DrillVmBackupRequest(name="plain"),
        r.DrillVmBackupRequest(name="plain", console_text="booted"),
    ),
    "VmService/DeleteVmBackups": (
        r.DeleteVmBackupsRequest(backups=(KNOWN_ID,)),
        r.DeleteVmBackupsRequest(),
    ),
    "MemberService/SetMemberRole": (
        r.SetMemberRoleRequest(name="n2", role=MemberRole.VOTER),
        r.SetMemberRoleRequest(name="n2", role=MemberRole.LEARNER),
    ),
    "MemberService/RemoveMember": (
        r.RemoveMemberRequest(name="n2"),
        r.RemoveMemberRequest(name="n3"),
    ),
    "MemberService/CreateEnrolment": (ENROLMENT, replace(ENROLMENT, uses=2)),
    "MemberService/RevokeEnrolment": (
        r.RevokeEnrolmentRequest(id=f"{3:012x}"),
        r.RevokeEnrolmentRequest(id=f"{2:012x}"),
    ),
    "BackupScheduleService/SetBackupSchedule": (
        r.SetBackupScheduleRequest(spec=replace(SCHEDULE, name="night")),
        r.SetBackupScheduleRequest(spec=replace(SCHEDULE, name="day")),
    ),
    "BackupScheduleService/DeleteBackupSchedule": (
        r.DeleteBackupScheduleRequest(name="old"),
        r.DeleteBackupScheduleRequest(name="night"),
    ),
    "OffsiteCopyService/SetOffsiteCopy": (
        r.SetOffsiteCopyRequest(OffsiteCopySpec("old", paused=False), ("paused",)),
        r.SetOffsiteCopyRequest(OffsiteCopySpec("old", paused=True), ("paused",)),
    ),
    "OffsiteCopyService/StartOffsiteCopy": (
        r.StartOffsiteCopyRequest(name="old"),
        r.StartOffsiteCopyRequest(name="other"),
    ),
    "OffsiteCopyService/DeleteOffsiteCopy": (
        r.DeleteOffsiteCopyRequest(name="old"),
        r.DeleteOffsiteCopyRequest(name="other"),
    ),
    "PolicyService/SetPolicy": (
        g.SetPolicyRequest(name="night", text=POLICY),
        g.SetPolicyRequest(name="day", text=POLICY),
    ),
    "PolicyService/DeletePolicy": (
        g.DeletePolicyRequest(name="old"),
        g.DeletePolicyRequest(name="night"),
    ),
    "QuotaService/SetTenantQuota": (
        g.SetTenantQuotaRequest(tenant="acme", limits=Amounts(vms=1)),
        g.SetTenantQuotaRequest(tenant="acme", limits=Amounts(vms=2)),
    ),
    "QuotaService/RemoveTenantQuota": (
        g.RemoveTenantQuotaRequest(tenant="old"),
        g.RemoveTenantQuotaRequest(tenant="acme"),
    ),
    "VmService/MigrateVm": (
        r.MigrateVmRequest(vm_name="plain", target_node_id="n4"),
        r.MigrateVmRequest(vm_name="old", target_node_id="n4"),
    ),
    "PoolService/SetPool": (
        r.SetPoolRequest(spec=PoolSpec(name="fresh", path="/nonexistent/a")),
        r.SetPoolRequest(spec=PoolSpec(name="fresh", path="/nonexistent/b")),
    ),
    "UnusedDataService/AdoptUnusedData": (
        r.AdoptUnusedDataRequest(id=ORPHAN_UUID),
        r.AdoptUnusedDataRequest(id=ORPHAN_UUID, new_name="x"),
    ),
    "PoolService/AcceptEmptyPool": (
        r.AcceptEmptyPoolRequest(name="emptied", node="n4"),
        r.AcceptEmptyPoolRequest(name="never", node="n4"),
    ),
    "PoolService/DeletePool": (r.DeletePoolRequest(name="old"), r.DeletePoolRequest(name="never")),
    "NodeService/CordonNode": (r.CordonNodeRequest(name="n4"), r.CordonNodeRequest(name="n1")),
    "NetworkService/SetNetwork": (
        r.SetNetworkRequest(spec=NetworkSpec(name="fresh", subnet="10.20.0.0/24")),
        r.SetNetworkRequest(spec=NetworkSpec(name="fresh", bridge="br0", vlan=20)),
    ),
    "NetworkService/DeleteNetwork": (
        r.DeleteNetworkRequest(name="old"),
        r.DeleteNetworkRequest(name="never"),
    ),
    "DeviceService/SetDeviceClass": (
        r.SetDeviceClassRequest(spec=DeviceClassSpec(name="fresh", ids=("10de:2236",))),
        r.SetDeviceClassRequest(spec=DeviceClassSpec(name="fresh", ids=("10de:2237",))),
    ),
    "DeviceService/DeleteDeviceClass": (
        r.DeleteDeviceClassRequest(name="old"),
        r.DeleteDeviceClassRequest(name="never"),
    ),
    "SecurityGroupService/SetSecurityGroup": (
        r.SetSecurityGroupRequest(spec=SecurityGroupSpec(name="fresh")),
        r.SetSecurityGroupRequest(spec=SecurityGroupSpec(name="fresh", description="other")),
    ),
    "SecurityGroupService/DeleteSecurityGroup": (
        r.DeleteSecurityGroupRequest(name="old"),
        r.DeleteSecurityGroupRequest(name="never"),
    ),
    "NotificationService/SetNotificationTarget": (
        r.SetNotificationTargetRequest(spec=HOOK, url="{far}/one"),
        r.SetNotificationTargetRequest(spec=HOOK, url="{far}/two"),
    ),
    "NotificationService/DeleteNotificationTarget": (
        r.DeleteNotificationTargetRequest(name="hook"),
        r.DeleteNotificationTargetRequest(name="never"),
    ),
    "NodeService/SetNodeBmc": (
        r.SetNodeBmcRequest(name="n1", settings=BMC, password="one"),
        r.SetNodeBmcRequest(name="n1", settings=BMC, password="two"),
    ),
    "NodeService/CheckNodeBmc": (
        r.CheckNodeBmcRequest(name="n4"),
        r.CheckNodeBmcRequest(name="n1"),
    ),
    "NodeService/DeleteNodeBmc": (
        r.DeleteNodeBmcRequest(name="n4"),
        r.DeleteNodeBmcRequest(name="n1"),
    ),
    "NodeService/UncordonNode": (
        r.UncordonNodeRequest(name="n5"),
        r.UncordonNodeRequest(name="n4"),
    ),
    "NodeService/DrainNode": (
        r.DrainNodeRequest(name="n1", force=True),
        r.DrainNodeRequest(name="n1", force=True, at_once=1),
    ),
    "NodeService/ReturnVms": (
        r.ReturnVmsRequest(name="n4", which=r.Returning.ALL),
        r.ReturnVmsRequest(name="n4"),
    ),
    "ClusterService/BalanceCluster": (
        r.BalanceClusterRequest(moves=1),
        r.BalanceClusterRequest(moves=2),
    ),
    "OperationService/CancelOperation": (
        r.CancelOperationRequest(id="0000000a"),
        r.CancelOperationRequest(id="0000000b"),
    ),
    "OperationService/ResolveOperation": (
        r.ResolveOperationRequest(id="0000000c", host_is_off=True),
        r.ResolveOperationRequest(id="0000000a", host_is_off=True),
    ),
    "VmService/RebuildVm": (
        r.RebuildVmRequest("plain", "spare:1"),
        r.RebuildVmRequest("x", "spare:1"),
    ),
    "VmService/RecreateVmDisk": (
        r.RecreateVmDiskRequest(name="diskless"),
        r.RecreateVmDiskRequest(name="x"),
    ),
    "VmService/CancelLiveCopy": (
        r.CancelLiveCopyRequest("copying", discard_writes=True),
        r.CancelLiveCopyRequest("x"),
    ),
    "VmService/UndeleteVm": (r.UndeleteVmRequest(name="deleted1"), r.UndeleteVmRequest(name="x")),
    "VmService/PurgeDeletedVm": (
        r.PurgeDeletedVmRequest(name="deleted2"),
        r.PurgeDeletedVmRequest(name="x"),
    ),
    "ClusterService/AcquireMaintenanceLock": (
        r.AcquireMaintenanceLockRequest(owner="alice"),
        r.AcquireMaintenanceLockRequest(owner="bob"),
    ),
    "ClusterService/RenewMaintenanceLock": (
        r.RenewMaintenanceLockRequest(owner="alice"),
        r.RenewMaintenanceLockRequest(owner="bob"),
    ),
    "ClusterService/ReleaseMaintenanceLock": (
        r.ReleaseMaintenanceLockRequest(owner="alice"),
        r.ReleaseMaintenanceLockRequest(owner="bob"),
    ),
    "ClusterService/DeclareLost": (
        r.DeclareLostRequest(pools=("destroyed",)),
        r.DeclareLostRequest(pools=("other",)),
    ),
    "ClusterService/SetRestorePause": (
        r.SetRestorePauseRequest(),
        r.SetRestorePauseRequest(resume=True),
    ),
    "ClusterService/SetVmRetention": (
        r.SetVmRetentionRequest(seconds=60),
        r.SetVmRetentionRequest(),
    ),
    "VmService/RecoverVm": (
        r.RecoverVmRequest(name="lost", host_is_off=True),
        r.RecoverVmRequest(name="lost", node="n4", host_is_off=True),
    ),
    "NodeService/DeleteOldDisk": (
        r.DeleteOldDiskRequest(id="{old}"),
        r.DeleteOldDiskRequest(id="0000000a"),
    ),
}


@pytest.fixture
async def node(node: InProcessNode) -> AsyncIterator[InProcessNode]:
    """The node, with a web server to fetch from."""
    async with web_server(file(BODY)) as server:
        node.remote_url = server.url()
        yield node


async def prepare(node: InProcessNode) -> None:
    """Create the resources that REQUESTS refer to."""
    await create_deleted_vms(node, "deleted1", "deleted2")
    await node.join(2)
    await node.join(3, MemberRole.VOTER)
    (node.import_dir / "a.raw").write_bytes(b"shared" * 300)
    disk = str(node.import_dir / "a.raw")
    node.backend.foreign_domains.append(
        ForeignDomain(name="foreign", vcpus=1, memory_mib=64, disk_path=disk)
    )
    await node.upload(b"spare" * 300, name="spare")
    await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest(name="vol", size_mib=4))
    await node.apply("old", image="tiny")
    await node.apply("on", image="tiny", state=DesiredState.STARTED)
    await node.call("TokenService/CreateToken", replace(TOKEN, id="ba9876543210", name="old"))
    old = g.SetPolicyRequest(name="old", text=POLICY)
    await node.call("PolicyService/SetPolicy", old)
    await node.propose(PutSchedule(spec=SCHEDULE))
    copy = OffsiteCopySpec(name="old", store="nas", every_seconds=3600, paused=True)
    await node.propose(PutOffsiteCopy(spec=copy))
    limits = g.SetTenantQuotaRequest(tenant="old", limits=Amounts(vms=1))
    await node.call("QuotaService/SetTenantQuota", limits)
    old_pool = PoolSpec(name="old", path="/nonexistent/old")
    await node.call("PoolService/SetPool", r.SetPoolRequest(spec=old_pool))
    await node.call("NetworkService/SetNetwork", r.SetNetworkRequest(spec=NetworkSpec(name="old")))
    group = r.SetSecurityGroupRequest(spec=SecurityGroupSpec(name="old"))
    await node.call("SecurityGroupService/SetSecurityGroup", group)
    device_class = r.SetDeviceClassRequest(spec=DeviceClassSpec(name="old", ids=("10de:2236",)))
    await node.call("DeviceService/SetDeviceClass", device_class)
    await node.apply("plain", image="tiny")
    await node.upgrade_hypervisor()
    for name in ("old", "plain"):
        await node.wait(name, WaitCondition.DEFINED)
    await node.wait("on", WaitCondition.RUNNING)
    await node.apply("paused", image="tiny", state=DesiredState.STARTED)
    await node.wait("paused", WaitCondition.RUNNING)
    await node.apply("paused", state=DesiredState.PAUSED)
    await node.wait("paused", WaitCondition.PAUSED)
    for key, request in (
        ("Create", r.CreateVmSnapshotRequest(name="old", snapshot="kept")),
        ("Wait", r.WaitVmSnapshotRequest(name="old", snapshot="kept", timeout_seconds=60)),
    ):
        await node.call(f"VmService/{key}VmSnapshot", request)
    await node.join(4)
    await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name="n4")), "n4")
    bmc = r.SetNodeBmcRequest(name="n4", settings=BMC, password="one")
    await node.call("NodeService/SetNodeBmc", bmc)
    await begin_two_migrations(node)
    await record_drain(node, "n4", "plain")
    await node.propose(c.UncordonNode(node="n4"))
    await node.propose(c.CordonNode(node="n5"))


async def prepare_failover(node: InProcessNode) -> str:
    """Create, once, the VM `lost` with a replica on n4 and an old disk; return the disk's ID."""
    if not any(old_disk.name == "found" for old_disk in node.state.old_disks.values()):
        replica = StandbyRecord(node="n4", checkpoint="one", taken_at_ms=1)
        template = replace(node.vm("plain"), node="n5", report=VmReport(), standbys=(replica,))
        for body in (
            c.UncordonNode(node="n4"),
            c.UncordonNode(node="n5"),
            *(c.CreateVm(vm=_renamed_copy(template, name)) for name in ("lost", "found")),
            c.CordonNode(node="n5"),
            c.NoteSilence(node="n5", silent=True),
            c.RecoverVm(uuid="found", expect_revision=1, node="n4", host_is_off=True),
        ):
            await node.propose(body)
    return next(
        old_disk.id for old_disk in node.state.old_disks.values() if old_disk.name == "found"
    )


async def prepare_lost_disk(node: InProcessNode) -> None:
    """Create, once, the VM `diskless`, whose root disk is lost."""
    if node.state.vm("diskless") is None:
        lost = (DiskDamageRecord("", MISSING),)
        template = replace(node.vm("plain"), node="n4", report=VmReport(), disk_damage=lost)
        await node.propose(c.UncordonNode(node="n4"))
        await node.propose(c.CreateVm(vm=_renamed_copy(template, "diskless")))


async def prepare_live_copy(node: InProcessNode) -> None:
    """Create, once, the VM `copying`, whose live restore is in progress."""
    if node.state.vm("copying") is None:
        copy = LiveCopy("copy", LiveCopyStatus())
        template = replace(node.vm("plain"), node="n4", report=VmReport(), live_copy=copy)
        await node.propose(c.UncordonNode(node="n4"))
        await node.propose(c.CreateVm(vm=_renamed_copy(template, "copying")))


async def prepare_orphan(node: InProcessNode) -> None:
    """Create, once, the shared pool `strays` with an orphaned volume."""
    if "strays" not in node.state.pools:
        (path := node.root / "strays").mkdir(exist_ok=True)
        spec = PoolSpec(
            name="strays", path=str(path), shared=True, plain_directory=True, nodes=("n1",)
        )
        await node.call("PoolService/SetPool", r.SetPoolRequest(spec=spec))
        await node.until(lambda: bool(node.state.pools["strays"].verified))
        await node.backend.create_volume(str(path / "source.qcow2"), 1 << 20)
        add_orphaned_volume(path, path / "source.qcow2")


async def prepare_empty_pool(node: InProcessNode) -> None:
    """Create, once, the pool `emptied`, whose drive on n4 was replaced."""
    if "emptied" not in node.state.pools:
        spec = PoolSpec(name="emptied", path="/nonexistent/emptied", nodes=("n4",))
        await node.propose(PutPool(spec=spec, id="e" * 16))
        for report in (PoolReport(token="t"), PoolReport("t", "no files", is_empty=True)):
            await node.propose(ReportPool("emptied", "e" * 16, report), "n4")


def _renamed_copy(template: VmRecord, name: str) -> VmRecord:
    spec = replace(template.spec, name=name, nics=())
    return replace(template, name=name, uuid=name, spec=spec, revision=1, home=UNSET, moving=UNSET)


async def perform(node: InProcessNode, key: str, request: Any, **overrides: Any) -> Any:
    """Call a method, and return its reply or the last item of its stream."""
    method = BY_KEY[key]
    if isinstance(request, r.ShareVmImageRequest):
        request = replace(request, path=request.path.replace("{import}", str(node.import_dir)))
    if isinstance(request, r.FetchVmImageRequest | r.SetNotificationTargetRequest):
        request = replace(request, url=request.url.replace("{far}", node.remote_url))
    if getattr(request, "name", "") == "lost" or getattr(request, "id", "") == "{old}":
        old = await prepare_failover(node)
        request = replace(request, id=old) if getattr(request, "id", "") == "{old}" else request
    if getattr(request, "name", "") == "diskless":
        await prepare_lost_disk(node)
    if getattr(request, "name", "") == "copying":
        await prepare_live_copy(node)
    if isinstance(request, r.AcceptEmptyPoolRequest):
        await prepare_empty_pool(node)
    if isinstance(request, r.AdoptUnusedDataRequest):
        await prepare_orphan(node)
    if method.kind in {Kind.SERVER_STREAM, Kind.BIDIRECTIONAL}:
        return [item async for item in node.stream(key, request, **overrides)][-1]
    if method.kind is Kind.UPLOAD:
        archived = method.name == "ImportVm"
        overrides["body"] = iter_chunks(valid_archive(MANIFEST, BODY) if archived else BODY)
    reply = await node.call(key, request, **overrides)
    if isinstance(request, r.DrillVmBackupRequest):  # a drill keeps changing the state
        waiting = r.GetOperationRequest(id=reply.operation.id, wait_seconds=60)
        return await node.call("OperationService/GetOperation", waiting)
    return reply


def test_every_method_has_a_handler_and_every_replicated_one_a_case() -> None:
    assert set(build_handlers(str, None, ProblemService(str), None)) == set(BY_KEY)  # type: ignore[arg-type]
    replicated = {method.key for method in METHODS if method.effect is Effect.REPLICATED}
    # JoinCluster needs an enrolment token: see tests/daemon/joining/test_join.py.
    # CreateSignInLink needs the caller's token: see tests/daemon/access/test_sign_in.py.
    # EndFailoverWait needs a missing host: see tests/daemon/ha/test_power_cycle.py.
    others = {
        "ClusterService/JoinCluster",
        "ClusterService/EndFailoverWait",
        "SessionService/CreateSignInLink",
    }
    assert replicated == set(REQUESTS) | others


@pytest.mark.parametrize("key", REQUESTS)
@pytest.mark.slow
async def test_repeated_request_id_gets_the_same_reply_and_is_applied_once(
    node: InProcessNode, key: str
) -> None:
    await prepare(node)
    if "Backup" in key or "Restore" in key:
        await create_known_backup(node, "plain")
    request, other = REQUESTS[key]
    if isinstance(request, r.DeleteNotificationTargetRequest):
        setter = "NotificationService/SetNotificationTarget"
        await perform(node, setter, REQUESTS[setter][0])
    if isinstance(request, r.RenewMaintenanceLockRequest | r.ReleaseMaintenanceLockRequest):
        await node.propose(AcquireMaintenanceLock(owner="alice"))
    if isinstance(request, r.DeclareLostRequest):
        await node.propose(SetRestorePause(paused=True))
        spec = PoolSpec(name="destroyed", path="/mnt/destroyed", nodes=("n4",))
        await node.propose(PutPool(spec=spec, id="ef" * 8))
    request_id = node.new_id()
    first = await perform(node, key, request, request_id=request_id)
    count = len(node.state.results)
    again = await perform(node, key, request, request_id=request_id)
    for name in ("changed", "before", "after", "actions", "reboot_required", "needs_content"):
        assert getattr(again, name, None) == getattr(first, name, None)
    for name in ("vm", "image", "token", "backup", "deleted"):
        first_value, repeated_value = getattr(first, name, None), getattr(again, name, None)
        if (
            first_value is not None
            and repeated_value is not None
            and not isinstance(first_value, Vm)
        ):
            assert repeated_value == first_value
    assert len(node.state.results) == count
    with pytest.raises(BlixardError) as caught:
        await perform(node, key, other, request_id=request_id)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "request_id")
    with pytest.raises(BlixardError) as caught:
        await perform(node, key, request, request_id=request_id, role=Role.OPERATOR)
    assert caught.value.code in {Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED}


async def test_dry_run_is_refused_under_an_id_that_was_used(node: InProcessNode) -> None:
    request_id = node.new_id()
    await node.apply("a", image="tiny", request_id=request_id)
    with pytest.raises(BlixardError) as caught:
        await node.apply("b", image="tiny", request_id=request_id, dry_run=True)
    assert caught.value.field == "request_id"


async def test_dry_run_changes_nothing_and_does_not_consume_its_id(node: InProcessNode) -> None:
    before, request_id = node.digest(), node.new_id()
    dry = await node.apply("a", image="tiny", request_id=request_id, dry_run=True)
    assert (node.digest(), dry.vm) == (before, None)
    applied = await node.apply("a", image="tiny")
    assert (applied.changed, applied.before, applied.after, applied.actions) == (
        dry.changed,
        dry.before,
        dry.after,
        dry.actions,
    )


async def test_concurrent_calls_with_one_id_are_applied_once(node: InProcessNode) -> None:
    request, request_id = r.CreateVmRequest(spec=VmSpec(name="a", image="tiny")), node.new_id()
    replies = await asyncio.gather(
        *(node.call("VmService/CreateVm", request, request_id=request_id) for _ in range(10))
    )
    assert len({reply.vm.uuid for reply in replies}) == 1


async def test_repeated_request_gets_the_stored_refusal(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    delete, request_id = r.DeleteVmImageRequest(name="tiny", version="1"), node.new_id()
    for _ in range(2):
        with pytest.raises(BlixardError) as caught:
            await node.call("VmImageService/DeleteVmImage", delete, request_id=request_id)
        assert caught.value.code is Code.FAILED_PRECONDITION
        await node.apply(state=DesiredState.ABSENT)
        await node.wait("web1", WaitCondition.ABSENT)


@pytest.mark.parametrize(
    ("issued_ago_ms", "is_accepted"),
    [(3_599_000, True), (3_601_000, False), (1 - FUTURE_SLACK_MS, True), (-400_000, False)],
)
async def test_ids_outside_the_window_are_refused(
    node: InProcessNode, issued_ago_ms: int, is_accepted: bool
) -> None:
    request = r.CreateVmRequest(spec=VmSpec(name="a", image="tiny"))
    request_id = node.new_id(issued_ago_ms)
    if is_accepted:
        await node.call("VmService/CreateVm", request, request_id=request_id)
        return
    with pytest.raises(BlixardError) as caught:
        await node.call("VmService/CreateVm", request, request_id=request_id)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "request_id")
    assert node.state.vm("a") is None


async def test_request_is_not_applied_again_after_its_result_is_evicted(
    node: InProcessNode,
) -> None:
    request_id = node.new_id()
    await node.apply("a", image="tiny", request_id=request_id)
    node.clock_offset_ms = 2 * 3_600_000
    clocks, passed = node.node.clocks, node.clock_offset_ms / 1000
    clocks.monotonic = lambda: monotonic_seconds() + passed
    await node.apply("a", state=DesiredState.ABSENT)
    await node.wait("a", WaitCondition.ABSENT)
    assert request_id not in node.state.results
    with pytest.raises(BlixardError, match="older than the 3600 s"):
        await node.apply("a", image="tiny", request_id=request_id)


async def test_requests_are_accepted_after_a_fast_clock_is_corrected(
    node: InProcessNode,
) -> None:
    before = node.new_id()
    await node.apply("a", image="tiny", request_id=before)
    node.clock_offset_ms = 6 * 3_600_000
    await node.apply("b", image="tiny", request_id=node.new_id())
    node.clock_offset_ms = 0
    await node.apply("c", image="tiny", request_id=node.new_id())
    assert node.state.vm("c") is not None
    first = await node.apply("a", image="tiny", request_id=before)
    assert first.changed, "the stored result is returned"
    # A call without an ID gets a generated one, which a node with a slower clock accepts too.
    await node.apply("e", image="tiny", request_id="")
    generated_id = next(iter(reversed(list(node.state.result_order))))
    node.clock_offset_ms = -60_000
    assert (await node.apply("e", image="tiny", request_id=generated_id)).changed


@pytest.mark.long
@pytest.mark.parametrize("key", BY_KEY)
async def test_each_method_is_authorized_by_role_before_validation(
    empty: InProcessNode, key: str
) -> None:
    """A caller without the permission must learn nothing from validation errors."""
    for role in Role:
        await check_authorization(empty, key, role)


async def check_authorization(empty: InProcessNode, key: str, role: Role) -> None:
    method = BY_KEY[key]
    is_allowed = has_permission(role, Permission(method.permission))
    request = method.request()
    try:
        if method.kind in {Kind.SERVER_STREAM, Kind.BIDIRECTIONAL}:
            async for _ in empty.stream(key, request, role=role):
                break  # some streams never end
        else:
            await empty.call(key, request, role=role, body=iter_chunks(b""))
    except BlixardError as error:
        assert (error.code is not Code.PERMISSION_DENIED) == is_allowed, role
        assert is_allowed or role.value in error.message
    else:
        assert is_allowed, role


async def test_node_that_is_not_ready_gives_the_reason(empty: InProcessNode) -> None:
    empty.node.not_ready_reason = "recovering the state"
    for method in METHODS:
        if (
            has_permission(Role.ADMIN, Permission(method.permission))
            and method.name != "HealthCheck"
            and method.service != "ProblemService"  # diagnoses a node that is not ready
        ):
            with pytest.raises(BlixardError, match="recovering") as caught:
                await perform(empty, method.key, method.request())
            assert (caught.value.code, caught.value.retry_after) == (Code.UNAVAILABLE, 1.0), method
            assert caught.value.reason == Reason.NOT_READY, method
    health = await empty.call("ClusterService/HealthCheck", r.HealthCheckRequest())
    assert (health.healthy, health.message) == (False, "recovering the state")


async def test_failover_from_an_unreachable_host_requires_fencing(node: InProcessNode) -> None:
    await prepare(node)
    with pytest.raises(BlixardError) as caught:
        await perform(node, "VmService/RecoverVm", r.RecoverVmRequest(name="lost"))
    assert (caught.value.field, caught.value.reason) == ("host_is_off", Reason.FENCING_REQUIRED)


async def test_read_fails_after_consensus_has_stopped(node: InProcessNode) -> None:
    await node.node.consensus.stop()
    with pytest.raises(BlixardError) as caught:
        await node.call("VmService/ListVms", r.ListVmsRequest())
    assert caught.value.code is Code.UNAVAILABLE


async def test_tokens_are_created_listed_and_revoked(empty: InProcessNode) -> None:
    created = await empty.call("TokenService/CreateToken", replace(TOKEN, ttl_seconds=60))
    assert created.token.expires_at_ms - created.token.created_at_ms == 60_000
    with pytest.raises(BlixardError) as caught:
        await empty.call("TokenService/CreateToken", TOKEN)
    assert caught.value.code is Code.ALREADY_EXISTS
    revoke = r.RevokeTokenRequest(id=TOKEN.id)
    assert (await empty.call("TokenService/RevokeToken", revoke)).token.revoked
    assert (await empty.call("TokenService/RevokeToken", revoke)).token.revoked
    listed = await empty.call("TokenService/ListTokens", r.ListTokensRequest())
    assert [token.id for token in listed.tokens] == [TOKEN.id]
    with pytest.raises(BlixardError) as caught:
        await empty.call("TokenService/RevokeToken", r.RevokeTokenRequest(id="00" * 6))
    assert caught.value.code is Code.NOT_FOUND


async def test_cluster_status_counts_vms_and_images(node: InProcessNode) -> None:
    await node.call(
        "VmService/CreateVm",
        r.CreateVmRequest(spec=VmSpec(name="a", image="tiny"), power=Power.RUNNING),
    )
    await node.wait("a", WaitCondition.RUNNING)
    status = await node.call("ClusterService/GetClusterStatus", r.GetClusterStatusRequest())
    assert (status.vms, status.vms_running, status.images) == (1, 1, 1)
    assert (status.leader, status.nodes[0].name, status.nodes[0].vms) == ("n1", "n1", 1)
    assert status.applied_index == node.node.consensus.applied_index
