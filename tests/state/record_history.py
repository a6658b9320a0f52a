"""Records a history for test_recorded_history. Run it once for each new feature level.

    python -m tests.state.record_history tests/state/recorded-history-3.txt

A node with the fake backend runs every replicated call that the tests know, with its workers and
control loops. Then nodes join, leave, and propose commands that they are not entitled to. The
file lists each log entry with its outcome, followed by the digest of the resulting state.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from unittest.mock import patch

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.storage.rbd import RbdDriver
from blixard.model import offsite as o
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.drill import DrillResult
from blixard.model.errors import BlixardError, Code
from blixard.model.forward import Forward
from blixard.model.governing import Amounts, BackupAmounts, QuotaRecord
from blixard.model.hardware import DiskBus, GuestOs, Video
from blixard.model.image import ImageRules, ImageStreaming, Placing, SourceFile
from blixard.model.network import NetworkSpec
from blixard.model.operation import (
    DataPath,
    DataPathChoice,
    MigrationWay,
    OperationKind,
    OperationState,
    PlannedWay,
    PlanRecord,
    Progress,
    ReplicaPlanRecord,
    StepRecord,
    StepState,
)
from blixard.model.placement import BalanceMode, PlacementRules, PlacementSpec, RoomRecord
from blixard.model.pool import PoolReport, PoolSpec
from blixard.model.pool_drivers import PoolDriver
from blixard.model.replicated import commands as c
from blixard.model.replicated import pools, rollbacks
from blixard.model.replicated.backup_operations import (
    AbandonBackupOperation,
    AdvanceBackupOperation,
    BeginBackupOperation,
    CancelBackupOperation,
    ReportBackupProgress,
)
from blixard.model.replicated.boot_traces import BootTrace, RecordBootTrace
from blixard.model.replicated.catch_up import FinishScan
from blixard.model.replicated.ceph_clients import (
    CephClients,
    InvalidateCephClients,
    RecordCephClients,
)
from blixard.model.replicated.disk_damage import DiskDamageRecord, ReportDiskDamage
from blixard.model.replicated.firmware_state import (
    FirmwarePart,
    FirmwareStateRecord,
    ReportFirmwareState,
)
from blixard.model.replicated.members import EnrolmentRecord, MemberRecord, MemberRole
from blixard.model.replicated.networks import DropNetwork, PutNetwork
from blixard.model.replicated.records import Outcome, TokenRecord, VmRecord, VmReport
from blixard.model.replicated.secret import ceph_key_of
from blixard.model.replicated.security_groups import DropSecurityGroup, PutSecurityGroup
from blixard.model.replicated.state_check import CheckState
from blixard.model.schedule import (
    BackupScheduleSpec,
    BeginRun,
    DropSchedule,
    EndRun,
    PutSchedule,
    Retention,
)
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.standby import (
    AdvanceReplicas,
    LoseStandby,
    ReplicaAdvance,
    ReportStandbys,
    StandbyRecord,
)
from blixard.model.verification import ReportVerification, VerificationRecord, VerificationState
from blixard.model.vm import (
    CloudInitSeed,
    DesiredState,
    DhcpIdentifier,
    DiskSpec,
    NicSpec,
    Power,
    VmSpec,
    VmState,
    WaitCondition,
)
from blixard.model.volume import DeletionProtection, VolumeRecord, VolumeReport
from blixard.reconcile.backup.backup_operation import backup_record
from blixard.reconcile.backup.offsite_loop import OffsiteLoop
from blixard.reconcile.backup.schedule_loop import ScheduleLoop
from blixard.reconcile.migration.loop import MigrationLoop
from blixard.state import codec
from blixard.state.machine import StateMachine
from blixard.state.migration.drain import active_batch, vms_needing_step
from blixard.state.vm.rollbacks import markable_disks
from tests.services.conftest import CONTENT
from tests.services.test_requests import BODY, REQUESTS, perform, prepare
from tests.state.clone_history import append_clone_commands
from tests.state.device_history import append_device_commands
from tests.state.ha_history import append_ha_commands
from tests.state.live_copy_history import append_live_copy_commands
from tests.state.maintenance_history import append_maintenance_commands
from tests.state.notification_history import append_notification_commands
from tests.state.old_disk_history import append_old_disk_commands
from tests.state.session_history import append_session_commands
from tests.state.site_history import append_site_commands
from tests.state.test_recorded_history import code_of
from tests.support.clusters.in_process_node import ROLES, InProcessNode
from tests.support.migration.operations import advance_migration, begin_migration, migration_record
from tests.support.network.web_server import file, web_server
from tests.support.vm.backups import create_known_backup
from tests.support.vm.installer import installer_iso


@contextlib.asynccontextmanager
async def recording_node() -> AsyncIterator[tuple[InProcessNode, list[bytes]]]:
    """Yield a node and the list of its log entries."""
    entries: list[bytes] = []
    apply = StateMachine.apply

    def record_entry(self: StateMachine, index: int, payload: bytes) -> Outcome:
        entries.append(payload)
        return apply(self, index, payload)

    with (
        tempfile.TemporaryDirectory() as directory,
        patch.object(StateMachine, "apply", record_entry),
        patch.object(MigrationLoop, "start"),  # this script proposes for both sides of a migration
        patch.object(ScheduleLoop, "start"),
        patch.object(OffsiteLoop, "start"),
    ):
        node = InProcessNode(Path(directory))
        await node.start()
        async with web_server(file(BODY)) as server:
            node.remote_url = server.url()
            yield node, entries
        await node.stop()


async def run_scenarios(node: InProcessNode) -> None:
    """Run every scenario on the node."""
    await node.upload(CONTENT)
    await prepare(node)
    await create_known_backup(node, "plain")
    for key, (first, second) in REQUESTS.items():
        for request in (first, second):
            # Many requests conflict with each other; refusals are recorded too.
            with contextlib.suppress(BlixardError):
                await perform(node, key, request)
            await cancel_drains(node)
    for name in ("n4", "n5"):  # these nodes do not run, so they would never create a VM
        await node.propose(c.CordonNode(node=name))
    await perform(node, "VmService/ImportVm", r.ImportVmRequest(name="imported"))
    await live_changes(node)
    await ended_tokens(node)
    await tenant_transfers(node)
    await deletion_protection(node)
    await image_names(node)
    await platforms(node)
    await addresses(node)
    await storage_pools(node)
    await rbd_pools(node)
    await cluster_networks(node)
    await security_groups(node)
    await clones_and_forwards(node)
    await volume_moves(node)
    await migrations(node)
    await full_nodes(node)
    await groups(node)
    await hardware(node)
    await installation(node)
    await image_streaming(node)
    await dns_servers(node)
    await guest_identity(node)
    await schedules(node)
    await backup_operations(node)
    await drains(node)
    await membership(node)
    await load_balancing(node)


async def installation(node: InProcessNode) -> None:
    """Start a VM that has an ISO, a boot order and a CPU model, but no image."""
    await node.upload(installer_iso(b""), name="installer")
    settings = {"cdrom": "installer", "boot_order": ("cdrom", "disk"), "cpu_model": "fake"}
    await node.apply("installed", disk_mib=8, on_node="n1", state=DesiredState.STARTED, **settings)
    await node.wait("installed", WaitCondition.RUNNING)
    await node.apply("installed", state=DesiredState.ABSENT, force=True)
    await node.wait("installed", WaitCondition.ABSENT)


async def live_changes(node: InProcessNode) -> None:
    """Change a VM while its guest runs."""
    await node.apply(
        "live", image="tiny", max_vcpus=4, max_memory_mib=2048, state=DesiredState.STARTED
    )
    await node.wait("live", WaitCondition.RUNNING)
    for change in (
        {"vcpus": 2, "memory_mib": 1536},
        {"nics": (NicSpec(), NicSpec(network="nat"))},
        {"disks": (DiskSpec(volume="live-data", size_mib=4),)},
        {"disks": (DiskSpec(volume="live-data", backup=False, replicate=False, limit_iops=9),)},
        {"cdrom": "tiny"},
        {"disks": (), "cdrom": ""},
        {"max_vcpus": 8},
        {"disk_limit_mib_per_second": 50, "disk_limit_iops": 500},
        {"nics": (NicSpec(network="nat"),), "network_limit_mbit_per_second": 100},
        {"user_data": "#cloud-config\n"},
        {"user_data": ""},
    ):
        await node.apply("live", update_mask=tuple(change), **change)
    await node.until(lambda: node.vm("live").detaching is UNSET)
    command = r.ExecInVmRequest(name="live", command=("true",))
    assert [item async for item in node.stream("VmService/ExecInVm", command)]
    await saved_guest(node)
    await node.apply("live", state=DesiredState.ABSENT, force=True)
    await node.wait("live", WaitCondition.ABSENT)


async def storage_pools(node: InProcessNode) -> None:
    """Create a pool, move a VM into it, and propose changes that the VM prevents."""
    directory = node.root / "pool"
    directory.mkdir()
    spec = PoolSpec(name="nas", path=str(directory), shared=True, plain_directory=True)
    await node.call("PoolService/SetPool", r.SetPoolRequest(spec=spec))
    await node.apply("pooled", image="tiny")
    await node.wait("pooled", WaitCondition.DEFINED)
    snapshot = r.CreateVmSnapshotRequest(name="pooled", snapshot="disks", disk_only=True)
    await node.call("VmService/CreateVmSnapshot", snapshot)
    await node.apply("pooled", pool="nas")
    async for _ in node.node.consensus.watch():
        if (location := node.vm("pooled").location).pool and location.obsolete is None:
            break
    pool_id, disk = node.state.pools["nas"].id, pools.DiskRef(uuid=node.vm("pooled").uuid)
    for body in (
        pools.PutPool(spec=replace(spec, path="/other"), id=pool_id, expect_revision=1),
        pools.PutPool(spec=replace(spec, tenant="other"), id=pool_id, expect_revision=1),
        pools.ReportPool(name="nas", id=pool_id, report=PoolReport(token="other")),
        pools.BeginDiskMove(disk=disk, turn=0, target=""),
        pools.EndDiskMove(disk=disk, turn=location.turn, moved=True),
        pools.DropPool(name="nas"),
        pools.AcceptEmptyPool(name="nas", id=pool_id),
        pools.PutPool(spec=replace(spec, name="unused"), id="0" * 16),
        pools.DropPool(name="unused"),
    ):
        await node.propose(body)
    await node.apply("pooled", disks=(DiskSpec(volume="later", size_mib=1),))
    await node.until(lambda: node.state.volumes["later"].settled)


async def rbd_pools(node: InProcessNode) -> None:
    """Define an RBD pool that the recording node never connects to, and record Ceph clients."""
    spec = PoolSpec(
        name="ceph",
        shared=True,
        driver=PoolDriver.RBD,
        ceph_monitors=("127.0.0.1:3300",),
        ceph_pool="vms",
        ceph_user="blixard",
    )
    pool_id, vm = "1" * 16, node.vm("pooled")
    key = node.runtime.node_ctx.secrets.seal("key", ceph_key_of(pool_id))
    report = PoolReport(token="fsid/1", warning="Ceph is full", may_blocklist=True)
    clients = CephClients(epoch=vm.permit_epoch, turn=1, addresses=("192.0.2.1:0/1",), disks={})
    with patch.object(RbdDriver, "examine", lambda self, pool, node: asyncio.Event().wait()):
        for body in (
            pools.PutPool(spec=spec, id=pool_id, ceph_key=key),
            pools.ReportPool(name="ceph", id=pool_id, report=report),
            pools.PutPool(spec=replace(spec, ceph_pool="other"), id=pool_id, expect_revision=1),
            pools.PutPool(spec=spec, id=pool_id, expect_revision=1, ceph_key=key),
            RecordCephClients(uuid=vm.uuid, clients=clients),
            InvalidateCephClients(uuid=vm.uuid, epoch=vm.permit_epoch + 1),
            InvalidateCephClients(uuid=vm.uuid, epoch=vm.permit_epoch),
            RecordCephClients(uuid=vm.uuid, clients=clients),
            pools.DropPool(name="ceph"),
        ):
            await node.propose(body)


async def cluster_networks(node: InProcessNode) -> None:
    """Create networks, connect a VM, and propose changes that the VM or other networks prevent."""
    overlay = NetworkSpec(name="overlay", subnet="10.30.0.0/24", mtu=1450)
    theirs = NetworkSpec(name="theirs", bridge="br0", trunk="10-20", tenant="other")
    for spec in (overlay, theirs):
        await node.propose(PutNetwork(spec=spec))
    await node.apply("connected", image="tiny", nics=(NicSpec(network="overlay"),))
    await node.wait("connected", WaitCondition.DEFINED)
    vm = node.vm("connected")
    (nic,) = vm.spec.nics
    bodies: list[c.Body] = [
        c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=replace(vm.spec, nics=(wrong,)))
        for wrong in (
            replace(nic, address="10.31.0.9"),
            NicSpec(network="theirs", mac=nic.mac),
            NicSpec(network="never", mac=nic.mac),
        )
    ]
    bodies += [
        PutNetwork(spec=overlay),
        PutNetwork(spec=replace(overlay, name="overlapping")),
        PutNetwork(spec=NetworkSpec(name="nowhere", nodes=("never",))),
        PutNetwork(spec=replace(overlay, mtu=1400), expect_revision=1),
        PutNetwork(spec=replace(overlay, tenant="other"), expect_revision=1),
        PutNetwork(spec=replace(overlay, nodes=("n1",)), expect_revision=1),
        PutNetwork(spec=replace(theirs, vlan=5), expect_revision=1),
        *(DropNetwork(name=name) for name in ("overlay", "theirs", "never")),
    ]
    for body in bodies:
        await node.propose(body)


async def security_groups(node: InProcessNode) -> None:
    """Put a VM into a group, and propose changes that the VM or the tenants prevent."""
    web = SecurityGroupSpec(name="web", ingress=(SecurityRule(protocol="tcp", ports="80"),))
    await node.propose(PutSecurityGroup(spec=web, tenant="default"))
    await node.propose(PutSecurityGroup(spec=SecurityGroupSpec(name="theirs"), tenant="other"))
    nics = (NicSpec(network="lan"),)
    await node.apply("filtered", image="tiny", nics=nics, security_groups=("web",))
    await node.wait("filtered", WaitCondition.DEFINED)
    vm = node.vm("filtered")
    (nic,) = vm.spec.nics
    bodies: list[c.Body] = [
        c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=wrong)
        for wrong in (
            replace(vm.spec, security_groups=("theirs",)),
            replace(vm.spec, nics=(replace(nic, network="user"),)),
            replace(vm.spec, nics=(nic, replace(nic, mac=f"02{nic.mac[2:]}"))),
        )
    ]
    vrrp = SecurityRule(protocol="vrrp", group="web", description="keepalived")
    floating = replace(web, ingress=(vrrp,), allowed_addresses=("10.20.0.100/32",))
    bodies += [
        PutSecurityGroup(spec=web, tenant="default"),
        PutSecurityGroup(spec=web, tenant="other"),
        PutSecurityGroup(spec=replace(web, ingress=()), tenant="default", expect_revision=1),
        PutSecurityGroup(spec=floating, tenant="default", expect_revision=2),
        DropSecurityGroup(name="web", tenant="default"),
        DropSecurityGroup(name="theirs", tenant="default"),
        DropSecurityGroup(name="theirs", tenant="other"),
    ]
    for body in bodies:
        await node.propose(body)


async def clones_and_forwards(node: InProcessNode) -> None:
    """Clone a running VM with a volume, then request its forwarded port for the clone."""
    nics = (NicSpec(network="nat", forwards=(Forward(host_port=62222, guest_port=22),)),)
    disks = (DiskSpec(volume="original-data", size_mib=1),)
    await node.apply("original", image="tiny", nics=nics, disks=disks, state=DesiredState.STARTED)
    await node.wait("original", WaitCondition.RUNNING)
    await node.until(lambda: node.state.volumes["original-data"].made)
    await node.apply("copy", clone_of="original")
    await node.wait("copy", WaitCondition.DEFINED)
    vm = node.vm("copy")
    taken = (replace(vm.spec.nics[0], forwards=nics[0].forwards),)
    late = c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=replace(vm.spec, nics=taken))
    assert (await node.propose(late)).code is Code.CONFLICT
    for name in ("original", "copy"):
        await node.apply(name, state=DesiredState.ABSENT, force=True)
        await node.wait(name, WaitCondition.ABSENT)


async def saved_guest(node: InProcessNode) -> None:
    """Try to snapshot a guest whose memory was saved to disk, which is refused."""
    vm = node.vm("live")
    off = VmReport(state=VmState.STOPPED, power_generation=vm.power_generation, saved=True)
    await node.propose(c.ReportVm(uuid=vm.uuid, report=off))
    snapshot = c.CreateVmSnapshot(uuid=vm.uuid, expect_revision=vm.revision, name="half")
    assert (await node.propose(snapshot)).code is Code.FAILED_PRECONDITION


async def tenant_transfers(node: InProcessNode) -> None:
    """Transfer VMs with their volumes and images to another tenant; revoke a delegated token."""
    await node.upload(b"own" * 400, name="own", tenant="lab")
    disks = (DiskSpec(volume="lab-data", size_mib=1),)
    for name, overrides in (("one", {"disks": disks}), ("two", {})):
        await node.apply(name, image="own", tenant="lab", **overrides)
        await node.wait(name, WaitCondition.DEFINED)
    for name, tenant in (("one", "acme"), ("two", "acme"), ("one", "default")):
        await node.apply(name, new_tenant=tenant)
    vm = node.vm("one")
    gone = c.ChangeVm(
        uuid=vm.uuid,
        expect_revision=vm.revision,
        spec=replace(vm.spec, disks=()),
        tenant="lab",
    )
    assert (await node.propose(gone)).code is Code.FAILED_PRECONDITION, (
        "the volume would stay behind"
    )
    quota = c.PutQuota(quota=QuotaRecord(tenant="lab", limits=Amounts(vms=1, disk_mib=1)))
    await node.propose(quota)
    full = await node.propose(replace(gone, spec=vm.spec))
    assert full.code is Code.RESOURCE_EXHAUSTED
    await node.propose(c.DropQuota(tenant="lab"))
    token = TokenRecord(
        id="lead",
        name="lead",
        role=Role.ADMIN,
        secret_sha256="ab" * 32,
        created_at_ms=node.state.clock_ms,
        tenants=("acme",),
        delegated=True,
    )
    for body in (c.CreateToken(token=token), c.RevokeToken(id="lead")):
        await node.propose(body)
    for name in ("one", "two"):
        await node.apply(name, state=DesiredState.ABSENT, force=True)
        await node.wait(name, WaitCondition.ABSENT)


async def deletion_protection(node: InProcessNode) -> None:
    """Try to delete a VM and a volume, first with deletion protection and then without."""
    for protection in DeletionProtection:
        is_on = protection is DeletionProtection.ENABLED
        await node.apply(
            "guarded",
            image="tiny",
            deletion_protection=is_on,
            update_mask=("image", "deletion_protection"),
        )
        volume = r.ApplyVolumeRequest(name="guarded", size_mib=1, deletion_protection=protection)
        await node.call("VolumeService/ApplyVolume", volume)
        with contextlib.suppress(BlixardError):
            await node.apply("guarded", state=DesiredState.ABSENT)
        with contextlib.suppress(BlixardError):
            await node.call("VolumeService/DeleteVolume", r.DeleteVolumeRequest(name="guarded"))


async def image_names(node: InProcessNode) -> None:
    """Change image aliases that a VM uses for its root disk, its CD-ROM and a snapshot."""
    tiny = node.state.images["tiny:1"]
    names = [replace(tiny, version=version) for version in ("disc", "spare")]
    for name in names:
        await node.propose(c.PutImage(image=name))
    source = SourceFile(form="vmdk in tar", sha256="cd" * 32, sha512="ef" * 64)
    await node.propose(c.PutImage(image=replace(names[1], source=source)))
    await node.apply("named", image="tiny:1", cdrom="tiny:disc")
    await node.wait("named", WaitCondition.STOPPED)
    vm = node.vm("named")
    for body in (
        c.CreateVmSnapshot(uuid=vm.uuid, expect_revision=vm.revision, name="with-disc"),
        *(c.DropImage(name="tiny", version=version) for version in ("1", "disc", "spare")),
        c.PutImage(image=replace(names[0], sha256="ab" * 32)),
        c.CreateVm(vm=replace(vm, name="late", uuid="late", image="tiny:spare")),
    ):
        await node.propose(body)
    await node.apply("named", state=DesiredState.ABSENT, force=True)
    await node.wait("named", WaitCondition.ABSENT)


async def platforms(node: InProcessNode) -> None:
    """Propose current and stale CPU baselines, and assign existing and missing ones to a VM."""
    newest = node.state.platform
    assert newest is not None
    await node.apply("moved", image="tiny:1")
    await node.wait("moved", WaitCondition.DEFINED)
    vm = node.vm("moved")
    for body in (
        c.PutPlatform(platform=newest),
        c.PutPlatform(platform=replace(newest, number=newest.number + 2)),
        c.PutPlatform(platform=replace(newest, number=newest.number + 1)),
        c.CreateVm(vm=replace(vm, name="late", uuid="late"), platform=newest),
        *(
            c.ChangeVm(uuid=vm.uuid, expect_revision=revision, spec=vm.spec, platform=number)
            for revision, number in enumerate((newest.number, 0, 99, 0, newest.number + 1), 1)
        ),
    ):
        await node.propose(body)
    await node.apply("moved", state=DesiredState.ABSENT, force=True)
    await node.wait("moved", WaitCondition.ABSENT)


async def addresses(node: InProcessNode) -> None:
    """Assign valid and invalid addresses to interfaces on the network nat."""
    fixed, other = (f"192.168.147.{last}" for last in (77, 78))
    nat = NicSpec(network="nat")
    await node.apply("here", image="tiny", nics=(nat, replace(nat, address=fixed)))
    await node.apply("there", image="tiny", nics=(nat,))
    await node.until(lambda: node.vm("here").report.state is VmState.STOPPED)
    vm = node.vm("here")
    mac, taken = vm.spec.nics[0].mac, node.vm("there").spec.nics[0].address
    for proposer, address in (
        ("n9", other),
        ("n1", taken or ""),
        ("n1", fixed),
        ("n1", "10.0.0.1"),
        ("n1", other),
        ("n1", other),
    ):
        given = c.GiveAddresses(uuid=vm.uuid, expect_revision=vm.revision, addresses={mac: address})
        await node.propose(given, proposer)
    assert node.vm("here").spec.nics[0].address == other
    late = replace(vm, name="late", uuid="late", report=VmReport())
    assert (await node.propose(c.CreateVm(vm=late))).code is Code.CONFLICT
    for name in ("here", "there"):
        await node.apply(name, state=DesiredState.ABSENT, force=True)
        await node.wait(name, WaitCondition.ABSENT)


async def volume_moves(node: InProcessNode) -> None:
    """Move a volume between two nodes that do not run."""
    volume = VolumeRecord(name="moves", uuid="u-moves", node="n4", size_mib=1)
    await node.propose(c.CreateVolume(volume=volume))
    await node.propose(c.ChangeVolume("moves", 1, 1, node="n5"))
    revision = node.state.volumes["moves"].revision
    for result in ({"error": "full"}, {"moved": True}, {"moved": True}):
        await node.propose(c.EndVolumeMove("moves", "u-moves", revision, **result), "n4")
    await node.propose(c.ForgetVolumeCopy("moves", "u-moves", revision + 1), "n4")
    assert (node.state.volumes["moves"].node, node.state.volumes["moves"].left_on) == ("n5", UNSET)
    await node.propose(c.DeleteVolume("moves", revision + 1))
    await node.propose(c.RemoveVolume("moves", "u-moves"), "n5")


async def migrations(node: InProcessNode) -> None:
    """Migrate a VM to a node that is removed later, with refused commands along the way."""
    await node.apply("goer", image="tiny", disks=(DiskSpec(volume="goes-too", size_mib=1),))
    await node.until(lambda: node.vm("goer").report.state is VmState.STOPPED)
    await node.propose(c.UncordonNode(node="n5"))
    await begin_migration(node, "goer", "00000001")
    vm, state = node.vm("goer"), OperationState
    for body in (
        c.DeleteVmSnapshot(uuid=vm.uuid, expect_revision=vm.revision, name="none"),
        c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=replace(vm.spec, vcpus=2)),
        c.ChangeVolume(name="goes-too", expect_revision=1, size_mib=2),
        c.CancelOperation(id="never"),
        c.ResolveOperation(id="00000001"),
        c.TidyOperation(id="00000001", node="n5"),
    ):
        await node.propose(body)
    await begin_migration(node, "goer", "00000002")
    native = DataPathChoice(path=DataPath.NATIVE, compression="zstd", compression_reason="slow")
    for proposer, *steps in (
        ("n1", state.PREPARING, state.TRANSFERRING),
        ("n5", state.PREPARING, state.TRANSFERRING),
        ("n1", state.TRANSFERRING, state.PREPARING),
        ("n5", state.PREPARING, state.TRANSFERRING),
        ("n5", state.TRANSFERRING, state.COMPLETING),
        ("n1", state.TRANSFERRING, state.SWITCHING),
        ("n1", state.SWITCHING, state.COMPLETING),
        ("n5", state.COMPLETING, state.COMPLETED),
        ("n5", state.COMPLETED, state.FAILED),
    ):
        await advance_migration(node, "00000001", proposer, *steps, data_path=native)
    assert (node.vm("goer").node, node.vm("goer").epoch) == ("n5", 1)
    await begin_migration(node, "goer", "00000003", source="n5", target="n1")
    for seen in (state.TRANSFERRING, state.PREPARING):
        await node.propose(c.ExpireOperation(id="00000003", seen=seen, turn=0, reason="too slow"))
    await node.propose(c.TidyOperation(id="00000003", node="n1"))
    await begin_migration(node, "goer", "00000004", source="n5", target="n1")
    for wrong in (True, False):
        await node.propose(c.ReportClock(wrong=wrong), "n5")
    await node.propose(CheckState())
    await node.propose(c.CordonNode(node="n5"))


async def cancel_drains(node: InProcessNode) -> None:
    """Cancel all drains, which would never finish because the migration loop is disabled."""
    for name in sorted(node.state.cordons):
        if name != "n5":  # n5 is unreachable
            await node.propose(c.UncordonNode(node=name))
    for operation in node.state.operations_sorted():
        if operation.part_of is not UNSET and not operation.ended:
            await advance_migration(
                node, operation.id, operation.source, operation.state, OperationState.CANCELLED
            )
    if (plan := active_batch(node.state)) is not None:
        with contextlib.suppress(BlixardError):
            await node.call(
                "OperationService/CancelOperation", r.CancelOperationRequest(id=plan.id)
            )
        await node.until(lambda: active_batch(node.state) is None)


async def full_nodes(node: InProcessNode) -> None:
    """Propose VMs that exceed the capacity, and disk reports from the right and wrong node."""
    await node.apply("large", image="tiny", memory_mib=4096)
    await node.until(lambda: node.vm("large").report.state is VmState.STOPPED)
    vm, default_rules = node.vm("large"), PlacementRules()
    disk_report = RoomRecord(node="n1", disk_mib=1000, free_mib=10)
    on = replace(vm, power=Power.RUNNING, power_generation=1, report=VmReport())
    start = c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=vm.spec, power=Power.RUNNING)
    for proposer, body in (
        ("n1", c.SetPlacementRules(rules=replace(default_rules, memory_per_mille=100))),
        ("n1", start),
        ("n1", c.CreateVm(vm=replace(on, name="late", uuid="late"))),
        ("n1", c.SetPlacementRules(rules=replace(default_rules, cpus_per_mille=1))),
        ("n1", start),
        ("n1", c.SetPlacementRules(rules=replace(default_rules, cpus_per_mille=1, enforced=False))),
        ("n1", start),
        ("n1", c.SetPlacementRules(rules=default_rules)),
        ("n9", c.ReportRoom(room=disk_report)),
        ("n1", c.ReportRoom(room=disk_report)),
        ("n1", c.ReportRoom(room=replace(disk_report, free_mib=900))),
    ):
        await node.propose(body, proposer)
    await node.apply("large", state=DesiredState.ABSENT, force=True)
    await node.wait("large", WaitCondition.ABSENT)


async def groups(node: InProcessNode) -> None:
    """Propose VMs that violate anti-affinity or a node label rule."""
    await node.apply("apart1", image="tiny", placement=PlacementSpec(apart=("web",)), on_node="n1")
    await node.until(lambda: node.vm("apart1").report.state is VmState.STOPPED)
    vm = node.vm("apart1")
    second = replace(vm, name="apart2", uuid="apart2", report=VmReport())
    labels = replace(vm.spec, placement=PlacementSpec(node_labels={"disk": "ssd"}))
    for body in (
        c.CreateVm(vm=second),
        c.CreateVm(vm=replace(second, spec=labels)),
        c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=labels),
    ):
        await node.propose(body)
    await node.apply("apart1", state=DesiredState.ABSENT, force=True)
    await node.wait("apart1", WaitCondition.ABSENT)


async def hardware(node: InProcessNode) -> None:
    """Create a Windows VM, add a drivers disc, and take a snapshot."""
    await node.apply("desk1", image="tiny", os=GuestOs.WINDOWS_11, memory_mib=64, on_node="n1")
    await node.wait("desk1", WaitCondition.DEFINED)
    await node.apply("desk1", drivers="tiny")
    vm = node.vm("desk1")
    await node.propose(c.CreateVmSnapshot(uuid=vm.uuid, expect_revision=vm.revision, name="one"))
    await node.apply("desk1", state=DesiredState.ABSENT, force=True)
    await node.wait("desk1", WaitCondition.ABSENT)


async def schedules(node: InProcessNode) -> None:
    """Propose backup schedules and their runs. The node's schedule loop is disabled."""
    await node.apply("timed", image="tiny", memory_mib=64, on_node="n1")
    await node.wait("timed", WaitCondition.DEFINED)
    uuid, spec = node.vm("timed").uuid, BackupScheduleSpec(vms=("timed",), every_seconds=60)
    for name in ("kept", "dropped"):
        for body in (
            *[PutSchedule(spec=replace(spec, name=name), uuid=name)] * 2,
            *[BeginRun(schedule=name, uuid=uuid, number=1, expect_revision=1)] * 2,
            *[EndRun(schedule=name, uuid=uuid, number=1, message="no room")] * 2,
            BeginRun(schedule=name, uuid=uuid, number=2, expect_revision=1),
            EndRun(schedule=name, uuid=uuid, number=2, backup="20270131-020000-5f3a9c01"),
            PutSchedule(
                spec=replace(spec, name=name, paused=True, keep=Retention(yearly=2)),
                expect_revision=1,
            ),
        ):
            await node.propose(body)
    await node.propose(DropSchedule(name="dropped", expect_revision=2))
    await offsite_copies(node)
    limited = QuotaRecord(tenant="timed", limits=Amounts(), backup_limits=BackupAmounts(backups=3))
    await node.propose(c.PutQuota(quota=limited))


async def backup_operations(node: InProcessNode) -> None:
    """Propose the commands of backup operations for a node that does not run."""
    record = backup_record(node.vm("timed"), "nas", "20270131-020000-5f3a9c01")
    failure = DrillResult(backup=record.backup, store="nas", message="no boot")
    await node.propose(c.NoteSilence(node="n4", silent=False))
    for body in (
        *[BeginBackupOperation(replace(record, id="a"))] * 2,
        ReportBackupProgress("a", Progress(1, 2)),
        AbandonBackupOperation("a"),
        CancelBackupOperation("a"),
        AdvanceBackupOperation("a", OperationState.COMPLETING),
        *[AdvanceBackupOperation("a", OperationState.CANCELLED)] * 2,
        BeginBackupOperation(replace(record, id="b", kind=OperationKind.DRILL_BACKUP)),
        AdvanceBackupOperation("b", OperationState.COMPLETING, drill=failure),
        CancelBackupOperation("b"),
        c.NoteSilence(node="n4", silent=True),
        AbandonBackupOperation("b"),
        c.NoteSilence(node="n4", silent=False),
    ):
        await node.propose(body, "n4")


async def offsite_copies(node: InProcessNode) -> None:
    """Propose off-site copies and their runs. The node's loop for them is disabled."""
    for name in ("kept", "dropped"):
        spec = o.OffsiteCopySpec(name=name, store="nas", every_seconds=60, lock_days=7)
        for body in (
            *[o.PutOffsiteCopy(spec=spec)] * 2,
            *[o.BeginOffsiteRun(name=name, number=1, expect_revision=1)] * 2,
            *[o.EndOffsiteRun(name=name, number=1, message="no route")] * 2,
            o.RequestOffsiteRun(name=name),
            o.BeginOffsiteRun(name=name, number=2, expect_revision=1),
            o.RequestOffsiteRun(name=name),
            o.EndOffsiteRun(name=name, number=2, result=o.OffsiteResult(3, copied_backups=1)),
            o.BeginOffsiteRun(name=name, number=3, expect_revision=1),
            o.EndOffsiteRun(name=name, number=3, result=o.OffsiteResult(backups=3)),
            o.PutOffsiteCopy(spec=replace(spec, paused=True), expect_revision=1),
        ):
            await node.propose(body)
    for _ in range(2):
        await node.propose(o.DropOffsiteCopy(name="dropped"))


async def load_balancing(node: InProcessNode) -> None:
    """Propose automatic migrations while disabled, within the limit per hour, and beyond it."""
    await node.apply("busy", image="tiny", on_node="n1")
    await node.until(lambda: node.vm("busy").report.state is VmState.STOPPED)
    await node.join(12)
    await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name="n12")), "n12")
    before = node.state.placement_rules
    automatic = replace(before, balance_mode=BalanceMode.AUTOMATIC, balance_moves_per_hour=1)
    for number, rules in enumerate((before, automatic, automatic)):
        await node.propose(
            c.SetPlacementRules(rules=rules, balancing_author=ROLES[Role.ADMIN].encode())
        )
        vm = node.vm("busy")
        migration = migration_record(f"000000b{number}", vm.uuid, source="n1", target="n12")
        body = c.BeginMigration(
            operation=replace(migration, name=vm.name),
            expect_revision=vm.revision,
            balancing_reason="n1 is overloaded",
        )
        if (await node.propose(body)).code is None:
            await advance_migration(
                node, migration.id, "n1", OperationState.PREPARING, OperationState.FAILED
            )
            await node.propose(c.TidyOperation(id=migration.id, node="n12"), "n12")
    assert len(node.state.balancing.history) == 1


async def drains(node: InProcessNode) -> None:
    """Cordon a node, and propose current and stale commands for a drain."""
    await node.apply("stays", image="tiny", on_node="n1", state=DesiredState.STARTED)
    await node.wait("stays", WaitCondition.RUNNING)
    vm, state = node.vm("stays"), OperationState
    step = StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LEAVE, state=StepState.DONE)
    drain = replace(
        migration_record("0000000e", "", source="n1", target="", way=MigrationWay.LIVE),
        kind=OperationKind.DRAIN_NODE,
        plan=PlanRecord(steps=()),
    )
    others = [guest for guest in vms_needing_step(node.state, "n1") if guest.uuid != vm.uuid]
    steps = (step, *(replace(step, vm=guest.uuid, name=guest.name) for guest in others))
    new = replace(vm, name="late", uuid="late", report=VmReport())
    for proposer, body in (
        ("n1", c.CordonNode(node="never")),
        ("n1", c.CordonNode(node="n1", reason="a new kernel")),
        ("n1", c.CordonNode(node="n1", admitted_vms=("canary",))),
        ("n1", c.CordonNode(node="n1")),
        ("n1", c.CreateVm(vm=new)),
        ("n1", c.UncordonNode(node="never")),
        ("n1", c.UncordonNode(node="n1")),
        ("n1", c.BeginPlan(operation=replace(drain, plan=UNSET))),
        ("n1", c.BeginPlan(operation=drain)),
        ("n1", c.BeginPlan(operation=replace(drain, plan=PlanRecord(steps=steps)))),
        ("n1", c.BeginPlan(operation=replace(drain, id="0000000f"))),
        ("n1", c.AdvancePlan(id="never", state=state.COMPLETED, turn=0)),
        ("n1", c.AdvancePlan(id=drain.id, state=state.COMPLETED, turn=99)),
        ("n1", c.UncordonNode(node="n1")),
    ):
        await node.propose(body, proposer)
    await node.until(lambda: active_batch(node.state) is None)
    await node.apply("stays", state=DesiredState.ABSENT, force=True)
    await node.wait("stays", WaitCondition.ABSENT)


async def ended_tokens(node: InProcessNode) -> None:
    """Create tokens that expired long ago or were revoked at an unknown time, then new ones."""
    token = TokenRecord(
        id="expired",
        name="expired",
        role=Role.VIEWER,
        secret_sha256="ab" * 32,
        created_at_ms=1,
        expires_at_ms=2,
    )
    enrolment = EnrolmentRecord(
        id="expired",
        secret_sha256="ab" * 32,
        role=MemberRole.AGENT,
        uses_left=1,
        created_at_ms=1,
        expires_at_ms=2,
    )
    revoked = replace(token, id="revoked", expires_at_ms=0, revoked=True)
    for body in (
        c.CreateToken(token=token),
        c.CreateToken(token=revoked),
        c.CreateToken(token=replace(token, id="good", name="good", expires_at_ms=0)),
        c.CreateEnrolment(enrolment=enrolment),
        c.CreateEnrolment(enrolment=replace(enrolment, id="later")),
    ):
        await node.propose(body)
    assert "expired" not in {*node.state.tokens, *node.state.enrolments}


async def dns_servers(node: InProcessNode) -> None:
    """Create a VM with its own DNS servers."""
    await node.apply("resolves", image="tiny:1", memory_mib=64, dns_servers=("192.0.2.53",))
    static = NicSpec("lan", static_addresses=("192.0.2.21/24",), gateways=("192.0.2.1",))
    await node.apply("resolves", nics=(static,), dns_servers=("192.0.2.35",))
    await node.wait("resolves", WaitCondition.DEFINED)


async def image_streaming(node: InProcessNode) -> None:
    """Set both streaming settings, report a streaming VM, and record boot traces."""
    await node.propose(c.SetImageRules(rules=ImageRules(streaming=True)))
    await node.apply(
        "streams", image="tiny:1", memory_mib=64, image_streaming=ImageStreaming.ENABLED
    )
    await node.wait("streams", WaitCondition.DEFINED)
    vm = node.vm("streams")
    for streaming in (True, UNSET):
        await node.propose(c.ReportVm(uuid=vm.uuid, report=replace(vm.report, streaming=streaming)))
    for sha256, runs in (
        (vm.image_sha256, ((0, 2),)),
        (vm.image_sha256, ((0, 3),)),  # not much longer
        (vm.image_sha256, ((0, 2), (9, 2))),
        (vm.image_sha256, ((0, 0),)),
        ("00" * 32, ((0, 99),)),  # no VM is based on this image
    ):
        await node.propose(RecordBootTrace(trace=BootTrace(sha256=sha256, runs=runs)))
    assert node.state.boot_traces[vm.image_sha256].chunk_count == 4
    await node.propose(c.SetImageRules(rules=ImageRules()))


async def guest_identity(node: InProcessNode) -> None:
    """Set the identity of a guest, and renew its generation ID with a revert."""
    await node.apply(
        "identity",
        image="tiny:1",
        memory_mib=64,
        generation_id=True,
        smbios_uuid="6f1c2a9e-3b7d-4c58-9a10-5e2f8d4b7c31",
        smbios_serial="SN-1",
        secure_boot_2023=True,
        video=Video.NONE,
        disks=(DiskSpec("identity-data", 1, bus=DiskBus.SCSI),),
    )
    await node.wait("identity", WaitCondition.DEFINED)
    await node.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("identity", "one"))
    await node.until(lambda: node.vm("identity").kept_snapshots[0].state == "ready")
    await node.call("VmService/RevertVmSnapshot", r.RevertVmSnapshotRequest("identity", "one"))
    await node.until(lambda: node.vm("identity").settled)
    await node.apply("identity", cloud_init_seed=CloudInitSeed.AUTO)
    settings = {"network_config": "version: 2", "dhcp_identifier": DhcpIdentifier.MAC}
    await node.apply("on-link", image=node.vm("identity").image, **settings)
    nic = NicSpec("lan", static_addresses=("203.0.113.7/32",), gateways=("192.0.2.1",))
    await node.apply("on-link", nics=(nic,), update_mask=("nics", "network_config"))
    await node.apply("on-link", allow_duplicate_addresses=True, allow_host_loopback=True)
    await node.apply("on-link", cpu_weight=50, cpu_limit=0.5)
    await node.wait("on-link", WaitCondition.DEFINED)
    await node.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("on-link", "one"))
    await node.until(lambda: node.vm("on-link").kept_snapshots[0].state == "ready")


async def image_replicas(node: InProcessNode) -> None:
    """Place, add and remove image replicas."""
    image = node.state.images_sorted()[0]
    pinned = Placing(replicas=2, pins=("n1", "zone=a"), prefetch=("*", "n10"))
    place = c.PlaceImage(name=image.name, version=image.version, before=Placing(), after=pinned)
    hold = c.HoldImage(sha256=image.sha256, node="n9", manifest="ab" * 32)
    drop = c.DropReplica(sha256=image.sha256, node="n1", confirmed=("n9", "n3"))
    for proposer, body in (
        ("n1", c.SetImageRules(rules=ImageRules(replicas=2, unused_days=30, versions=1))),
        ("n1", place),
        ("n1", place),  # based on stale state
        ("n1", replace(place, version="never")),
        ("n1", hold),
        ("n9", hold),
        ("n9", replace(hold, manifest=str(image.manifest))),  # a second node confirms the manifest
        ("n9", replace(hold, sha256="00" * 32)),
        ("n9", drop),
        ("n1", drop),  # pinned
        ("n1", replace(place, before=pinned, after=Placing())),
        ("n1", drop),  # the rules require two replicas
        ("n1", c.SetImageRules(rules=ImageRules())),
        ("n1", drop),
        ("n9", replace(drop, node="n9")),
        ("n9", replace(drop, node="n9", confirmed=("n1",))),
        (
            "n9",
            c.ReportImage(sha256=image.sha256, node="n9", damaged=True),
        ),  # a replica that n9 has removed
        ("n1", replace(hold, node="n1")),
    ):
        await node.propose(body, proposer)


async def vm_replicas(node: InProcessNode) -> None:
    """Report VM replicas from the right and wrong node. The last is removed with its node."""
    vm = node.state.vms_sorted()[0]
    replica = StandbyRecord(node="n9", checkpoint="one", taken_at_ms=1, size_bytes=4096)
    report = ReportStandbys(uuid=vm.uuid, epoch=vm.permit_epoch, standbys=(replica,))
    advance = ReplicaAdvance(
        uuid=vm.uuid,
        epoch=vm.permit_epoch,
        node="n9",
        old_checkpoint="zero",
        checkpoint="one",
        taken_at_ms=2,
        size_bytes=8192,
    )
    batch = AdvanceReplicas(advances=(replace(advance, uuid="gone"), advance))
    lose = LoseStandby(uuid=vm.uuid, node="n9", checkpoint="one", error="it is gone")
    disks = (DiskDamageRecord(volume="", problem="has a damaged header"),)
    damage = ReportDiskDamage(uuid=vm.uuid, epoch=vm.permit_epoch, disks=disks)
    firmware = ReportFirmwareState(vm.uuid, vm.revision, FirmwareStateRecord((FirmwarePart.TPM,)))
    marked = tuple(markable_disks(node.state, vm))
    captures = rollbacks.RecordCaptures(vm.uuid, rollbacks.Captures(vm.permit_epoch, 2, marked))
    older = rollbacks.ReportRollback(vm.uuid, vm.revision, marked, rollbacks.Rollback(("",), 1, 2))
    for proposer, body in (
        ("n9", report),
        ("n1", replace(report, epoch=99)),
        ("n1", replace(report, standbys=(replica, replica))),
        ("n1", replace(report, standbys=(replace(replica, node="never"),))),
        ("n1", replace(report, standbys=(replace(replica, checkpoint="zero"),))),
        ("n9", batch),
        ("n1", batch),
        ("n1", lose),
        ("n9", replace(lose, checkpoint="older")),
        ("n9", lose),
        ("n1", batch),
        ("n9", damage),
        ("n1", replace(damage, epoch=99)),
        ("n1", damage),
        ("n1", replace(damage, disks=())),
        ("n9", firmware),
        ("n1", replace(firmware, revision=0)),
        ("n1", firmware),
        ("n1", replace(firmware, found=FirmwareStateRecord())),
        ("n1", replace(captures, captures=rollbacks.Captures(99))),
        ("n1", captures),
        ("n1", replace(older, disks=())),
        ("n1", older),
        ("n1", rollbacks.KeepRolledBackDisks(vm.uuid)),
        ("n1", rollbacks.KeepRolledBackDisks(vm.uuid)),
    ):
        await node.propose(body, proposer)


async def migration_onto_replica(node: InProcessNode) -> None:
    """Migrate a VM onto its replica, after one attempt that has changed to a full copy."""
    template, state = node.state.vms_sorted()[0], OperationState
    vm = VmRecord(
        name="swapped",
        uuid="00000000-0000-4000-8000-000000000098",
        spec=VmSpec(name="swapped", image=template.image, vcpus=1, memory_mib=64),
        node="n9",
        image=template.image,
        image_sha256=template.image_sha256,
        image_format=template.image_format,
        disk_bytes=template.disk_bytes,
        standbys=(StandbyRecord(node="n4", checkpoint="one"),),
    )
    await node.propose(c.CreateVm(vm=vm))
    await node.propose(c.ReportVm(uuid=vm.uuid, report=VmReport(state=VmState.STOPPED)), "n9")
    await node.propose(c.UncordonNode(node="n4"))
    await begin_migration(node, vm.name, "00000098", source="n9", target="n4")
    await node.propose(c.CordonNode(node="n4"))
    plan = ReplicaPlanRecord(since="one", checkpoint="two")
    split = replace(plan, changed_bytes=1, reversed=StandbyRecord(node="n9", checkpoint="two"))
    for proposer, replica, *steps in (
        ("n4", plan, state.PREPARING, state.TRANSFERRING),
        ("n9", ReplicaPlanRecord(reason="no bitmap"), state.TRANSFERRING, state.PREPARING),
        ("n4", plan, state.PREPARING, state.TRANSFERRING),
        ("n9", split, state.TRANSFERRING, state.TRANSFERRING),
        ("n9", UNSET, state.TRANSFERRING, state.COMPLETING),
        ("n4", UNSET, state.COMPLETING, state.COMPLETED),
    ):
        await advance_migration(node, "00000098", proposer, *steps, replica=replica)
    assert node.vm(vm.name).kept_standbys == (split.reversed,)
    await node.propose(c.TidyOperation(id="00000098", node="n9"), "n9")
    await node.propose(c.DeleteVm(uuid=vm.uuid, stop_force=True, stop_timeout_seconds=0))
    await node.propose(c.RemoveVm(uuid=vm.uuid), "n4")


async def failovers(node: InProcessNode) -> None:
    """Fail over a VM of an unreachable host. A second VM fails over when the host is removed."""
    template = node.state.vms_sorted()[0]
    for name in ("saved", "kept"):
        spec = VmSpec(name=name, image=template.image, vcpus=1, memory_mib=64)
        vm = VmRecord(
            name=name,
            uuid=f"00000000-0000-4000-8000-{name.encode().hex():0>12}",
            spec=spec,
            node="n9",
            image=template.image,
            image_sha256=template.image_sha256,
            image_format=template.image_format,
            disk_bytes=template.disk_bytes,
        )
        copy = StandbyRecord(node="n4", checkpoint="one", taken_at_ms=1, size_bytes=4096)
        await node.propose(c.CreateVm(vm=vm))
        await node.propose(ReportStandbys(uuid=vm.uuid, epoch=0, standbys=(copy,)), "n9")
    uuid = node.state.vm_names["saved"]
    recover = c.RecoverVm(uuid=uuid, expect_revision=1, node="n4", host_is_off=True)
    finish = c.FinishRecovery(uuid=uuid, epoch=1, copy_at_ms=2, unverified_bytes=4096)
    running = VerificationRecord(total_bytes=4096)
    passed = replace(running, state=VerificationState.PASSED)
    verified = ReportVerification(uuid=uuid, epoch=1, previous=running, verification=passed)
    for proposer, body in (
        ("n1", recover),
        ("n1", c.NoteSilence(node="n9", silent=True)),
        ("n1", replace(recover, node="n1")),
        ("n1", c.UncordonNode(node="n4")),
        ("n1", recover),
        ("n1", recover),
        ("n9", finish),
        ("n4", replace(finish, epoch=0)),
        ("n4", finish),
        ("n9", verified),
        ("n4", replace(verified, epoch=0)),
        ("n4", verified),
        ("n4", verified),
        ("n1", c.NoteSilence(node="n9", silent=False)),
    ):
        await node.propose(body, proposer)
    (old,) = (key for key, old_disk in node.state.old_disks.items() if old_disk.vm == uuid)
    kept = c.ReportOldDisk(id=old, paths=("/root.qcow2",), size_bytes=4096)
    for proposer, body in (
        ("n1", c.ReportSplitBrain(id=old)),
        ("n9", c.ReportSplitBrain(id=old)),
        ("n1", kept),
        ("n9", kept),
        ("n1", c.DeleteOldDisk(id="never")),
        ("n1", c.DeleteOldDisk(id=old)),
        ("n9", c.ReportOldDisk(id=old)),
    ):
        await node.propose(body, proposer)


async def membership(node: InProcessNode) -> None:
    """Let two hosts join, run the scenarios that need them, and remove them with their data."""
    now_ms = node.state.clock_ms
    for body in join_commands(now_ms):
        await node.propose(body)
    for name, sharing in (("n1", UNSET), ("n9", False)):
        record = replace(node.state.nodes["n1"], name=name, image_sharing=sharing)
        await node.propose(c.PutNode(node=record), name)
    await invalid_proposals(node)
    await image_replicas(node)
    await vm_replicas(node)
    await migration_onto_replica(node)
    await failovers(node)
    volume = replace(node.state.volumes_sorted()[0], name="far", uuid="far", node="n9")
    volume = replace(volume, report=VolumeReport(), deleting=False)
    ten, four = node.state.members["n10"].id, node.state.members["n4"].id
    for proposer, body in (
        ("n9", c.CreateVolume(volume=volume)),
        ("n1", c.NoteSilence(node="n9", silent=True)),
        ("n1", c.NoteSilence(node="n9", silent=True)),
        ("n1", c.NoteSilence(node="never", silent=True)),
        ("n1", c.ActivateLevel(level=c.FEATURE_LEVEL)),
        ("n1", c.ActivateLevel(level=c.FEATURE_LEVEL + 1)),
        ("n1", c.ChangeMember(name="n9", role=MemberRole.VOTER, address="n9:7002")),
        ("n1", c.RemoveMember(name="n10", id=ten)),
        ("n1", c.RemoveMember(name="n9", id=ten)),
        ("n1", c.RemoveMember(name="n9", id=9, data_lost=True)),
        ("n1", c.ChangeMember(name="n9", role=MemberRole.LEARNER)),
        ("n1", c.RemoveMember(name="n9", id=9)),
        ("n1", c.RemoveMember(name="n9", id=9, data_lost=True)),
        ("n1", c.RemoveMember(name="n1", id=1, data_lost=True)),
        ("n1", c.RemoveMember(name="n5", id=5)),
        ("n1", c.RemoveMember(name="n5", id=5, data_lost=True)),
        ("n1", c.RemoveMember(name="n4", id=four, data_lost=True)),
        ("n9", c.PutNode(node=replace(node.state.nodes["n1"], name="n9"))),
    ):
        await node.propose(body, proposer)
    assert not {"n5", "n9", "n10"} & set(node.state.members)
    await member_replacement(node)


async def member_replacement(node: InProcessNode) -> None:
    """Admit a member, replace it, finish its scan, and remove it."""
    token = EnrolmentRecord("first", "ab" * 32, MemberRole.LEARNER, 1, 0, 2**52)
    member = MemberRecord("n92", 92, MemberRole.LEARNER)
    successor = replace(member, id=93, unscanned=("",))
    for proposer, body in (
        ("n1", c.CreateEnrolment(token)),
        ("n1", c.AdmitMember(member, c.FEATURE_LEVEL, "first")),
        ("n1", c.CreateEnrolment(replace(token, id="second", replaces="n92", replaces_id=92))),
        ("n1", c.AdmitMember(successor, c.FEATURE_LEVEL, "first")),
        ("n1", c.AdmitMember(replace(successor, name="n93"), c.FEATURE_LEVEL, "second")),
        ("n1", c.AdmitMember(successor, c.FEATURE_LEVEL, "second")),
        ("n92", FinishScan()),
        ("n1", c.RemoveMember(name="n92", id=93)),
    ):
        await node.propose(body, proposer)
    assert {92, 93} <= set(node.state.removed_members)


def join_commands(now_ms: int) -> Iterator[c.Body]:
    """Yield the commands that admit the first node, create tokens, and admit further nodes."""
    founder = MemberRecord(name="n1", id=1, role=MemberRole.VOTER, address="n1:7002")
    yield c.AdmitMember(member=founder, level=c.FEATURE_LEVEL)
    for name, role, uses in (("many", "learner", 2), ("gone", "voter", 1), ("bad", "voter", 2)):
        yield c.CreateEnrolment(
            enrolment=EnrolmentRecord(
                id=name,
                secret_sha256="ab" * 32,
                role=MemberRole(role),
                uses_left=uses,
                created_at_ms=now_ms,
                expires_at_ms=now_ms + 3_600_000,
            )
        )
    yield c.RevokeEnrolment(id="gone")
    for name, number, token in (
        ("n9", 9, "gone"),
        ("n9", 9, "many"),
        ("n10", 9, "many"),
        ("n10", 10, "many"),
        ("n11", 11, "many"),
    ):
        member = MemberRecord(name=name, id=number, role=MemberRole.LEARNER)
        yield c.AdmitMember(member=member, enrolment=token, level=c.FEATURE_LEVEL)


async def invalid_proposals(node: InProcessNode) -> None:
    """Propose commands that are unauthorized, stale or about nothing, and report image damage."""
    vm, image = node.state.vms_sorted()[0], node.state.images_sorted()[0]
    bodies: tuple[c.Body, ...] = (
        c.ReportVm(uuid=vm.uuid, report=VmReport(state=VmState.FAILED)),
        c.RemoveVm(uuid=vm.uuid),
        c.RemoveVolume(name="vol", uuid=vm.uuid),
        c.ChangeVm(uuid=vm.uuid, expect_revision=1000, spec=vm.spec),
        c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=replace(vm.spec, image="x")),
        c.RevertVm(uuid=vm.uuid, expect_revision=vm.revision, snapshot="never", power=vm.power),
    )
    reports = [c.ReportImage(sha256=image.sha256, node="n1", damaged=on) for on in (True, False)]
    for proposer, body in [*(("n9", body) for body in bodies), *(("n1", body) for body in reports)]:
        await node.propose(body, proposer)


def format_history(entries: list[bytes]) -> str:
    """Return the content of a history file."""
    machine, lines = StateMachine(), []
    for index, entry in enumerate(entries, 1):
        outcome = machine.apply(index, entry)
        lines.append(f"{code_of(outcome)} {base64.b64encode(entry).decode()}\n")
    return "".join([*lines, codec.digest(machine.state), "\n"])


async def main(target: Path) -> None:
    """Record a history, and print the kinds of command that it contains."""
    async with recording_node() as (node, entries):
        await run_scenarios(node)
        recorded, digest = entries.copy(), node.digest()
    assert format_history(recorded).splitlines()[-1] == digest, "replaying gives a different state"
    append_session_commands(recorded)
    append_notification_commands(recorded)
    append_ha_commands(recorded)
    append_old_disk_commands(recorded)
    append_clone_commands(recorded)
    append_device_commands(recorded)
    append_maintenance_commands(recorded)
    append_live_copy_commands(recorded)
    append_site_commands(recorded)
    history = format_history(recorded)
    target.write_text(history)
    *lines, _ = history.splitlines()
    kinds = {type(c.decode(entry).body).__name__ for entry in recorded}
    print(f"{len(lines)} entries: {', '.join(sorted(kinds))}")


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1])))
