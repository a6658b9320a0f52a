"""Defines the records of the replicated state, which `apply` writes and state snapshots store.

A level is a feature level: a version of the state's rules, which the cluster activates once all
nodes support it. A run permit is the exclusive right of one node to run a VM (a fencing token).

A power request asks for a change of a VM's power state, such as a start or a stop. An *armed* VM is
a VM that its node will fence if the node's lease expires. Only an armed VM fails over
automatically.
"""

from __future__ import annotations

from typing import Literal

from msgspec import UNSET, UnsetType

from blixard.model.backup_coverage import RecentBackup
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.cpu import CoreAssignment
from blixard.model.device import DeviceAssignment
from blixard.model.drill import DrillOrigin
from blixard.model.errors import Code
from blixard.model.ha import HaMode, OnCrash
from blixard.model.host_cpu import HostCpu, HostOffer, RunningCpu
from blixard.model.image import EMPTY_BASE_SHA256, ImageFormat, Placing, SourceFile
from blixard.model.machine_layout import MachineLayout
from blixard.model.pool import IN_DATA_DIRECTORY, DiskLocation
from blixard.model.replicated import former_settings as former
from blixard.model.replicated.ceph_clients import CephClients
from blixard.model.replicated.crashes import CrashRecord
from blixard.model.replicated.devices import ReleasingDevices
from blixard.model.replicated.disk_damage import DiskDamageRecord
from blixard.model.replicated.firmware_state import FirmwareStateRecord
from blixard.model.replicated.former_settings import FirstStaticAddress, FormerSettings
from blixard.model.replicated.handover import FailoverAttempt, HandoverRecord
from blixard.model.replicated.live_changes import LiveChange
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.logins import LoginRecord
from blixard.model.replicated.rollbacks import Captures, Rollback
from blixard.model.replicated.secret import Sealed
from blixard.model.replicated.snapshots import RevertOrder, SnapshotRecord, SnapshotScope
from blixard.model.standby import StandbyRecord
from blixard.model.tenant import named
from blixard.model.vm import BUILT_IN_NETWORKS, Power, PowerAction, VmSpec, VmState
from blixard.model.vm_recovery import OldDiskRecord, RecoveryRecord

LAUNCHES_FORGOTTEN_MS = 14 * 86_400_000
"""The count in a LaunchRecord restarts if no guest has started for this long."""


class VmReport(Value, frozen=True):
    """A VM's observed state, as reported by its node.

    `power_generation` is the newest power request that was carried out or abandoned; if abandoned,
    `state` is FAILED and `message` gives the reason. `boot_revision` is the config revision from
    which the running guest was started, or 0 if it is stopped. `console_offset` is the size in
    bytes of the serial log when the guest last started.

    `agent_connected` is UNSET if there is no guest agent. UNSET fields are not encoded, so older
    reports keep their encoding. `vcpus` and `memory_mib` are the running guest's values; UNSET if
    unknown. `saved` is True if the VM is stopped and its next start resumes from saved memory; it
    is UNSET otherwise (always UNSET before level 8).

    `machine` is the running guest's versioned machine type, and `platform` is the CPU baseline that
    it started with. Both are UNSET if unknown or absent (always UNSET before level 9).

    `streaming` is True while the root disk reads its image over NBD. It is UNSET otherwise (always
    UNSET before level 17).

    `cpu_model` is the value of `VmSpec.cpu_model` that the running guest started with, or UNSET.
    `cpu` is UNSET if the guest has exactly its baseline's CPU, or before level 21.

    Add no field: a 16th field, even if UNSET, widens the MessagePack header of every stored report.
    """

    state: VmState = VmState.CREATING
    message: str = ""
    addresses: tuple[str, ...] = ()
    power_generation: int = 0
    boot_revision: int = 0
    console_offset: int = 0
    agent_connected: bool | UnsetType = UNSET
    vcpus: int | UnsetType = UNSET
    memory_mib: int | UnsetType = UNSET
    saved: bool | UnsetType = UNSET
    machine: str | UnsetType = UNSET
    platform: int | UnsetType = UNSET
    streaming: bool | UnsetType = UNSET
    cpu_model: str | UnsetType = UNSET
    cpu: RunningCpu | UnsetType = UNSET


class Cloning(Value, frozen=True):
    """The details of a clone of a running VM, of a snapshot, or of a VM with volumes.

    `snapshot` is the source's snapshot to copy; '' for the current disks. `volumes` maps the name
    of each copied volume to the name of its source volume.
    """

    snapshot: str = ""
    volumes: dict[str, str] = {}


class Restoring(Value, frozen=True):
    """A pending restore from `backup` in `store`. The files are staged on the node under `id`.

    `revision` is the revision of the VM being replaced; 0 for a new VM. `volumes` are the UUIDs of
    the volumes being replaced. `host_is_off` is True if the VM being replaced is on another node,
    and an operator has confirmed that this other host is off. It is UNSET otherwise (always UNSET
    before level 13). `in_pools` is True if the disks were written into their pools, and
    UNSET if all files are in the data directory.

    `former` is the old disk that the replaced disks become. It has no paths yet. The rule plans
    that old disk unless the request `discards_disks`.
    """

    id: str
    store: str
    backup: str
    revision: int = 0
    volumes: tuple[str, ...] = ()
    host_is_off: bool | UnsetType = UNSET
    in_pools: bool | UnsetType = UNSET
    discards_disks: bool | UnsetType = UNSET
    former: OldDiskRecord | UnsetType = UNSET


class VmRecord(Value, frozen=True):
    """A VM in the replicated state: its complete spec, the decisions made for it, its last report.

    `revision` counts all changes by callers, `config_revision` counts changes to the domain
    definition, and `power_generation` counts power requests. A power request is carried out once: a
    guest that later powers itself off stays off. A restart is two requests, off and then on. The
    node reports each of the two separately, so a crash of the daemon between them does not repeat
    the restart.

    A guest that has not shut down after `stop_timeout_seconds` is powered off. With 0, the node
    abandons the request instead, and reports `shutdown_overdue` for as long as the guest may still
    be shutting down. That field is always UNSET before level 24.

    `action` marks a power request that is not a plain start, such as a snapshot revert. Optional
    fields default to UNSET instead of None. UNSET fields are not encoded, so replaying the log of
    an older version yields the same bytes as that version did.

    `reboot_revision` is the newest config revision that needs a guest start to take effect; UNSET
    if it equals `config_revision`.

    `revert` names the snapshot to restore if `action` is REVERT. The field has no meaning once a
    newer power request exists. Like a restart, a revert is two requests. The first puts a marker
    into the libvirt domain's definition. The second performs the revert, which removes the marker.
    After a crash, the marker therefore shows whether the revert is still to be done.

    `cdrom_sha256` and `drivers_sha256` identify the images in the two CD-ROM drives. `detaching`
    names volumes that were removed from the spec but that the guest may still hold; no other VM can
    attach them until the node reports their release. All three are UNSET when empty.

    The encrypted user-data is in `sealed_user_data`, and `spec.user_data` is empty. Without
    user-data, `sealed_user_data` is UNSET, so that states without secrets keep their encoding and
    digest. Only logs of version 0.1.0 have user-data in the spec; the VM's node encrypts it when
    the daemon next starts.

    `clone_of` is the UUID of the VM whose disk is being copied, and `cloning` has the details (from
    level 11 on). Both are UNSET once the copy is complete. `restoring` is set only while the
    VM waits for its files from a backup.

    `platform` identifies the CPU baseline (a CPU model and a machine type) that the guest gets at a
    start. If it is UNSET, the guest gets the host's CPU. The guest's machine type is then QEMU's
    default at the time when the domain is defined.

    `epoch` counts how often the run permit has moved to another node; UNSET if it never has.
    `moving` is the ID of the migration that controls the VM; the VM's normal reconciliation is
    suspended until the migration ends. `home` is the node on which the VM was explicitly placed,
    and to which it returns after a drain; UNSET if there is none.

    `standbys` are the VM's replicas on other nodes, and `recovery` is its last failover; each is
    UNSET if there is none.

    `disk_damage` lists the disks that failed their check; UNSET if there are none (always UNSET
    before level 13).

    `armed_epoch` is the epoch of the run permit for which the VM's node has armed the VM; UNSET if
    it is disarmed. `failover_ages_ms` are the times of the VM's latest automatic failovers, as
    values of the monotonic counter `ClusterState.age_ms`. `crash` is UNSET unless the guest has
    crashed while `restarts_after_crash` was true.

    `root_location` is where the root disk is; UNSET for a disk that has always been in the data
    directory. After a change of `spec.pool`, `root_location` keeps the old pool until the disk has
    moved.

    `generation_uuid` is the VM generation ID; UNSET if `spec.generation_id` has never been on.

    `retention_seconds` is how long the files of a VM that is being deleted will be retained; UNSET
    if they are removed at once. `was_undeleted` is True or UNSET.

    `handover` and `failover_attempt` apply to one epoch only: read them through `current_handover`
    and `current_attempt`. Both are always UNSET before level 19.

    `live_change` is set until the node has applied a change. `awaited_addresses` are the changed
    addresses that the running guest has not leased yet. Both are always UNSET before
    level 19.

    `drill` is set only for the temporary VM of a restore drill.

    `ceph_clients` is set only for a VM that has had high availability with a disk in an RBD pool.

    `root_disk_created` is set only while the report does not tell whether the root disk has
    existed: read it through `blixard.state.vm.lost_disks.has_had_root_disk`.

    `firmware_state` is UNSET until the node has seen a TPM state or UEFI variables of the VM.

    `recent_backups` is always UNSET before level 21: read it through
    `blixard.state.backup.coverage.recent_backups`.

    `clone_target` is the node to which a new clone migrates before its first start. Until then, the
    clone counts against that node's capacity and placement groups.

    `live_copy` is set while the guest depends on the source of a live restore or a live import.

    `layout` is the machine layout that the VM's node last reported, or that the VM was created
    with. It is always UNSET before level 22.

    `devices` are the host devices that are assigned to the VM on its node and on the target of its
    migration. Only `blixard.state.devices.assignments` writes this field and `releasing_devices`.

    `cores` are the dedicated cores on the same nodes; see `blixard.state.cpus.assignments`.

    `unexamined` is True while the node has yet to look for the disks, after a state restore or an
    outage of their pool. It is UNSET otherwise (always UNSET before level 22).

    `root_epoch` is the epoch of the VM's last rebuild, restore or return to another image. A
    replica of an earlier epoch has a former root disk.

    `diverged_replicas` plans an old disk for each replica with writes that the VM's disks lack.

    `captures` lists the disks that have capture markers, and `rollback` the disks that have gone
    back in time. Both are always UNSET before level 23.

    `former_settings` are the settings with which the guest or a snapshot may have started, oldest
    first. `first_static_address` is set until the guest has such an address. `logins` is UNSET
    while the guest has the logins of its first boot. `first_boot_generation` is the first power
    generation in which the root disk may have booted; UNSET for 1. All four are always UNSET before
    level 24.
    """

    name: str
    uuid: str
    spec: VmSpec
    node: str
    image: str
    image_sha256: str
    image_format: ImageFormat
    disk_bytes: int
    power: Power = Power.STOPPED
    power_generation: int = 0
    stop_force: bool = False
    stop_timeout_seconds: int = 0
    deleting: bool = False
    revision: int = 1
    config_revision: int = 1
    created_at_ms: int = 0
    report: VmReport = VmReport()
    since_ms: int = 0
    sealed_user_data: Sealed | UnsetType = UNSET
    action: PowerAction | UnsetType = UNSET
    reboot_revision: int | UnsetType = UNSET
    snapshots: tuple[SnapshotRecord, ...] | UnsetType = UNSET
    revert: RevertOrder | UnsetType = UNSET
    cdrom_sha256: str | UnsetType = UNSET
    detaching: tuple[str, ...] | UnsetType = UNSET
    clone_of: str | UnsetType = UNSET
    cloning: Cloning | UnsetType = UNSET
    tenant: str | UnsetType = UNSET
    platform: int | UnsetType = UNSET
    epoch: int | UnsetType = UNSET
    moving: str | UnsetType = UNSET
    home: str | UnsetType = UNSET
    drivers_sha256: str | UnsetType = UNSET
    restoring: Restoring | UnsetType = UNSET
    standbys: tuple[StandbyRecord, ...] | UnsetType = UNSET
    recovery: RecoveryRecord | UnsetType = UNSET
    disk_damage: tuple[DiskDamageRecord, ...] | UnsetType = UNSET
    armed_epoch: int | UnsetType = UNSET
    failover_ages_ms: tuple[int, ...] | UnsetType = UNSET
    crash: CrashRecord | UnsetType = UNSET
    root_location: DiskLocation | UnsetType = UNSET
    retention_seconds: int | UnsetType = UNSET
    was_undeleted: bool | UnsetType = UNSET
    handover: HandoverRecord | UnsetType = UNSET
    failover_attempt: FailoverAttempt | UnsetType = UNSET
    live_change: LiveChange | UnsetType = UNSET
    awaited_addresses: tuple[str, ...] | UnsetType = UNSET
    generation_uuid: str | UnsetType = UNSET
    snapshot_scopes: dict[str, SnapshotScope] | UnsetType = UNSET
    drill: DrillOrigin | UnsetType = UNSET
    ceph_clients: CephClients | UnsetType = UNSET
    root_disk_created: bool | UnsetType = UNSET
    recent_backups: tuple[RecentBackup, ...] | UnsetType = UNSET
    clone_target: str | UnsetType = UNSET
    live_copy: LiveCopy | UnsetType = UNSET
    layout: MachineLayout | UnsetType = UNSET
    devices: tuple[DeviceAssignment, ...] | UnsetType = UNSET
    releasing_devices: ReleasingDevices | UnsetType = UNSET
    firmware_state: FirmwareStateRecord | UnsetType = UNSET
    unexamined: bool | UnsetType = UNSET
    root_epoch: int | UnsetType = UNSET
    captures: Captures | UnsetType = UNSET
    rollback: Rollback | UnsetType = UNSET
    diverged_replicas: tuple[OldDiskRecord, ...] | UnsetType = UNSET
    shutdown_overdue: bool | UnsetType = UNSET
    former_settings: tuple[FormerSettings, ...] | UnsetType = UNSET
    first_static_address: FirstStaticAddress | UnsetType = UNSET
    logins: LoginRecord | UnsetType = UNSET
    first_boot_generation: int | UnsetType = UNSET
    cores: tuple[CoreAssignment, ...] | UnsetType = UNSET

    @property
    def has_devices(self) -> bool:
        """Whether the guest may have host devices, now or after its next start."""
        return bool(self.spec.devices or self.devices or self.releasing_devices)

    @property
    def is_fenced_by_kill(self) -> bool:
        """Whether freezing is not enough: writes to a shared pool and a device's DMA continue."""
        return self.location.is_shared or self.has_devices

    @property
    def held_devices(self) -> tuple[DeviceAssignment, ...]:
        """The devices that no other VM can get, including those that are being released."""
        releasing = self.releasing_devices
        return (*(self.devices or ()), *(() if releasing is UNSET else releasing.assignments))

    def devices_on(self, node: str) -> tuple[DeviceAssignment, ...]:
        """Return the devices that the guest gets if it starts on `node`."""
        return tuple(held for held in self.devices or () if held.node == node)

    def cores_on(self, node: str) -> CoreAssignment | None:
        """Return the dedicated cores that the VM holds on `node`, or None."""
        return next((held for held in self.cores or () if held.node == node), None)

    @property
    def location(self) -> DiskLocation:
        """The location of the root disk."""
        return self.root_location or IN_DATA_DIRECTORY

    @property
    def restarts_after_crash(self) -> bool:
        """Whether the node restarts a guest whose process has died.

        This is always true for a highly available VM on a shared pool or with host devices. When a
        node's lease ends, the node fences such guests by killing them, which looks like a crash. If
        the node regains its lease before those VMs fail over, it must restart the guests.
        """
        is_killed_by_guard = self.spec.ha is HaMode.RESTART and self.is_fenced_by_kill
        return is_killed_by_guard or self.spec.on_crash is OnCrash.RESTART

    @property
    def owner(self) -> str:
        """The tenant that owns the VM."""
        return named(self.tenant)

    @property
    def permit_epoch(self) -> int:
        """The epoch of the current run permit."""
        return 0 if isinstance(self.epoch, UnsetType) else self.epoch

    @property
    def is_armed(self) -> bool:
        """Whether the VM's current node has promised to fence the guest when its lease ends."""
        return self.armed_epoch == self.permit_epoch

    @property
    def current_handover(self) -> HandoverRecord | None:
        """The handover in which the VM's node is giving the VM up, or None."""
        record = self.handover
        return record if record is not UNSET and record.epoch == self.permit_epoch else None

    @property
    def is_handed_over(self) -> bool:
        """Whether the VM's node has confirmed that the guest has ended and will not start."""
        return self.current_handover is not None and self.current_handover.is_fenced

    @property
    def current_attempt(self) -> FailoverAttempt | None:
        """The automatic failover after which the guest has not started yet, or None."""
        record = self.failover_attempt
        return record if record is not UNSET and record.epoch == self.permit_epoch else None

    @property
    def state(self) -> VmState:
        """The state shown to callers: the reported state, adjusted for pending requests."""
        if self.deleting:
            return VmState.DELETING
        if self.clone_target and self.report.state is VmState.STOPPED:
            return VmState.CREATING
        if self.moving is not UNSET and self.report.state is VmState.RUNNING:
            return VmState.MIGRATING
        if self.report.state is VmState.CREATING or self.settled:
            return self.report.state
        if self.power is Power.PAUSED:
            return self.report.state  # the guest runs until the pause takes effect
        return VmState.STARTING if self.power is Power.RUNNING else VmState.STOPPING

    @property
    def user_data_fingerprint(self) -> str:
        """The fingerprint (hex) of the user-data; empty if there is no user-data.

        The value is "unsealed" for user-data from a 0.1.0 log that the node has not encrypted yet.
        """
        if self.sealed_user_data is not UNSET:
            return self.sealed_user_data.fingerprint
        return "unsealed" if self.spec.user_data else ""

    @property
    def settled(self) -> bool:
        """Whether the newest power request was carried out or abandoned."""
        return self.report.power_generation >= self.power_generation

    @property
    def reboot_required(self) -> bool:
        """Whether the running guest must be restarted for a change to take effect."""
        boot, history = self.report.boot_revision, self.former_settings or ()
        if not boot or (boot >= self.needs_boot_of and not self.first_static_address):
            return False
        return bool(self.restart_fields) or not former.explains(history, boot, self.needs_boot_of)

    @property
    def restart_fields(self) -> tuple[str, ...]:
        """The settings that the running guest lacks until its next start, as far as known."""
        boot = self.report.boot_revision
        names = ["nics"] if boot and self.first_static_address else []
        if started := boot and former.settings_at(self.former_settings or (), boot):
            vcpus = self.report.vcpus or started.spec.vcpus
            names += former.restart_fields(started.spec, self.spec, vcpus=vcpus, uuid=self.uuid)
            if started.spec.devices and self.releasing_devices:  # the same class, another device
                names.append("devices")
            if started.platform != (self.platform or 0):
                names.append("platform")
        return tuple(sorted(set(names)))

    @property
    def has_booted(self) -> bool:
        """Whether the guest may have had its first boot. A start counts once it is requested."""
        first = self.first_boot_generation
        return self.power_generation >= (1 if first is UNSET else first)

    @property
    def pending_logins(self) -> tuple[str, ...]:
        """Which of the stored SSH keys and the stored password the guest has yet to get."""
        return self.logins.pending if self.logins else ()

    @property
    def has_overdue_shutdown(self) -> bool:
        """Whether the newest power request was abandoned because the guest did not shut down."""
        is_on = self.report.state in {VmState.RUNNING, VmState.PAUSED, VmState.STOPPING}
        return self.shutdown_overdue is True and self.settled and is_on

    @property
    def needs_boot_of(self) -> int:
        """The oldest config revision that a running guest may use without needing a restart."""
        needed = self.reboot_revision
        return self.config_revision if isinstance(needed, UnsetType) else needed

    def snapshot_scope(self, name: str) -> SnapshotScope:
        """Return what the snapshot with that name omits."""
        return (self.snapshot_scopes or {}).get(name, SnapshotScope())

    @property
    def kept_snapshots(self) -> tuple[SnapshotRecord, ...]:
        """The snapshots, oldest first."""
        return () if isinstance(self.snapshots, UnsetType) else self.snapshots

    @property
    def kept_standbys(self) -> tuple[StandbyRecord, ...]:
        """The VM's replicas on other nodes, including incomplete replicas."""
        return () if isinstance(self.standbys, UnsetType) else self.standbys

    def has_former_root(self, replica: StandbyRecord) -> bool:
        """Return whether a complete replica has a root disk that the VM has replaced since."""
        return replica.is_whole and replica.epoch < (self.root_epoch or 0)

    def diverged_replica_on(self, node: str) -> OldDiskRecord | None:
        """Return the old disk that the replica on `node` must become, or None."""
        return next((plan for plan in self.diverged_replicas or () if plan.node == node), None)

    def standby_on(self, node: str) -> StandbyRecord | None:
        """Return the VM's replica on `node`, or None."""
        return next((replica for replica in self.kept_standbys if replica.node == node), None)

    @property
    def has_copy(self) -> bool:
        """Whether another node has a complete replica to fail over to."""
        return any(replica.is_whole and replica.node != self.node for replica in self.kept_standbys)

    @property
    def is_recovered(self) -> bool:
        """Whether the VM came to its current node by a failover."""
        return self.recovery is not UNSET and self.recovery.epoch == self.permit_epoch

    @property
    def recovering(self) -> bool:
        """Whether the VM's node has yet to get the disks of a failover ready."""
        return self.recovery is not UNSET and (
            self.recovery.awaits_takeover is True
            or self.standby_on(self.node) is not None
            or bool(self.returning_to)
        )

    @property
    def returning_to(self) -> str:
        """The ID of the old disk whose files the VM's node has yet to put back, or ''."""
        if self.recovery is UNSET or not (self.recovery.awaits_old_disk and self.is_recovered):
            return ""
        return self.recovery.old_disk or ""

    @property
    def rest(self) -> str:
        """A token that identifies the state of a stopped or failed VM; '' for any other VM.

        The token stays the same while the VM stays stopped and unchanged. Equal tokens therefore
        show that the guest has not run in between.
        """
        if self.state not in {VmState.STOPPED, VmState.FAILED} or self.moving is not UNSET:
            return ""
        return f"{self.revision}.{self.since_ms}"

    @property
    def images(self) -> tuple[tuple[str, str], ...]:
        """The images that the VM needs, as (``NAME:VERSION``, SHA-256) pairs.

        These are its base image, if it has one, the discs in its CD-ROM drives, and the discs that
        its snapshots refer to. During a live restore, the replaced VM's images are included.
        """
        references = [(self.image, self.image_sha256)] if self.image else []
        if not isinstance(self.cdrom_sha256, UnsetType):
            references.append((self.spec.cdrom, self.cdrom_sha256))
        if not isinstance(self.drivers_sha256, UnsetType):
            references.append((self.spec.drivers, self.drivers_sha256))
        for snapshot in self.kept_snapshots:
            if not isinstance(snapshot.disc, UnsetType) and not isinstance(
                snapshot.disc_sha256, UnsetType
            ):
                references.append((snapshot.disc, snapshot.disc_sha256))
            if not isinstance(snapshot.drivers, UnsetType):
                references.append(snapshot.drivers)
        if self.live_copy and self.live_copy.replaced:
            references += self.live_copy.replaced.images
        return tuple(references)

    @property
    def reverting_to(self) -> RevertOrder | None:
        """The pending revert, or None."""
        if self.action is not PowerAction.REVERT or self.settled:
            return None
        return None if isinstance(self.revert, UnsetType) else self.revert


class ImageRecord(Value, frozen=True):
    """An image: a name and version that are permanently bound to `sha256`. Metadata may change.

    `holders` are the nodes that store the image. `damaged` names the holders whose replica is
    damaged or missing. The field is UNSET if there are none, so that states without damage keep
    their encoding. `manifest` is the digest of the image's manifest (the list of its chunk hashes);
    it is UNSET until a holder reports it, and never changes afterwards. `placing` is the requested
    placement; UNSET if there is none. `source` has the checksums of the file that was imported; it
    is UNSET if they would only repeat the image's SHA-256. Despite its name, `witnesses` is
    unrelated to Raft. The field lists the first nodes that confirmed `manifest` against their own
    replica: see `blixard.state.images.witnesses`. `is_iso` is True or UNSET.
    """

    name: str
    version: str
    sha256: str
    format: ImageFormat
    size_bytes: int
    virtual_size_bytes: int
    metadata: dict[str, str] = {}
    holders: tuple[str, ...] = ()
    created_at_ms: int = 0
    damaged: tuple[str, ...] | UnsetType = UNSET
    tenant: str | UnsetType = UNSET
    manifest: str | UnsetType = UNSET
    placing: Placing | UnsetType = UNSET
    source: SourceFile | UnsetType = UNSET
    witnesses: tuple[str, ...] | UnsetType = UNSET
    # `stored_spec.stored_image` must know each of the following fields.
    is_iso: bool | UnsetType = UNSET

    @property
    def owner(self) -> str:
        """The tenant that owns the image."""
        return named(self.tenant)

    @property
    def made_of(self) -> SourceFile:
        """The file that the image was imported from."""
        return SourceFile(sha256=self.sha256) if self.source is UNSET else self.source

    @property
    def placed(self) -> Placing:
        """The requested placement, or the default placement."""
        return Placing() if self.placing is UNSET else self.placing

    @property
    def sources(self) -> tuple[str, ...]:
        """The nodes that have an intact replica."""
        return tuple(node for node in self.holders if node not in self.damaged_on)

    @property
    def damaged_on(self) -> tuple[str, ...]:
        """The nodes whose replica is damaged or missing."""
        return () if self.damaged is UNSET else self.damaged

    @property
    def key(self) -> str:
        """``NAME:VERSION``, the record's key; '' for `EMPTY_BASE`."""
        return f"{self.name}:{self.version}" if self.name else ""


EMPTY_BASE = ImageRecord(
    name="",
    version="",
    sha256=EMPTY_BASE_SHA256,
    format=ImageFormat.RAW,
    size_bytes=0,
    virtual_size_bytes=0,
)
"""Stands for the image of a VM that has none. This record is never in the cluster state."""


class LaunchRecord(Value, frozen=True):
    """The number of guest starts on one node from one image, counting all its versions.

    `count` restarts if no guest has started for `LAUNCHES_FORGOTTEN_MS`.
    """

    image: str
    node: str
    count: int
    last_ms: int

    @property
    def key(self) -> str:
        """``NAME@NODE``, the record's key."""
        return f"{self.image}@{self.node}"


class NodeRecord(Value, frozen=True):
    """A node's identity, resources and capabilities.

    `networks` are its configured networks, sorted; UNSET if it has none. `level` is the newest
    feature level that it supports; UNSET in records from before level 3. `image_sharing` is False
    if the node neither serves nor fetches images; otherwise UNSET. `silent_since_ms` is when the
    leader recorded the node as unreachable; UNSET while it is reachable. `offer` is the CPU and the
    machine types that it can provide; UNSET if unknown (always UNSET before level 9).
    `nat_subnet` is the IPv4 subnet of the node's built-in network ``nat``. `mtus` maps each of the
    `networks` to its MTU, if the network's bridge existed when the node started. `nat_subnet` and
    `mtus` are UNSET before level 9.
    """

    name: str
    version: str = ""
    cpus: int = 0
    memory_mib: int = 0
    accelerator: str = ""
    hypervisor: str = ""
    address: str = ""
    labels: dict[str, str] = {}
    networks: tuple[str, ...] | UnsetType = UNSET
    level: int | UnsetType = UNSET
    image_sharing: bool | UnsetType = UNSET
    silent_since_ms: int | UnsetType = UNSET
    offer: HostOffer | UnsetType = UNSET
    nat_subnet: str | UnsetType = UNSET
    mtus: dict[str, int] | UnsetType = UNSET

    # Do not add a field. Even an UNSET 16th field would lengthen the MessagePack header, and change
    # the encoding of older states. Put new information about a node into one of the existing nested
    # structs.

    @property
    def machines(self) -> tuple[str, ...]:
        """The versioned machine types available to guests; empty if not reported."""
        return self.offer.machines if self.offer else ()

    @property
    def cpu(self) -> HostCpu | None:
        """The CPU available to guests; None if not reported."""
        return self.offer.cpu if self.offer else None

    @property
    def cpu_models(self) -> tuple[str, ...]:
        """The named CPU models that guests can use on the node; empty if not reported."""
        return (self.offer.cpu_models or ()) if self.offer else ()

    @property
    def host_uuid(self) -> str:
        """The UUID that libvirt has for the node's host; '' if not reported."""
        return (self.offer.host_uuid or "") if self.offer else ""

    @property
    def shares_images(self) -> bool:
        """Whether the node serves images to other nodes and fetches images from them."""
        return self.image_sharing is not False

    @property
    def all_networks(self) -> tuple[str, ...]:
        """All networks available on the node, with the built-in networks first."""
        return BUILT_IN_NETWORKS + (() if self.networks is UNSET else self.networks)


class SessionRecord(Value, frozen=True):
    """Marks a token as a browser session of the web UI.

    `kind` is the kind of the session's principal. `parent` is the ID of the token with which the
    sign-in link was created, if any. `code_sha256` is the SHA-256 (hex) of the link's secret.
    """

    kind: Literal["token", "certificate", "link", "oidc"]
    parent: str = ""
    code_sha256: str = ""


class TokenRecord(Value, frozen=True):
    """An API token. Stores the SHA-256 (hex) of the secret, never the secret.

    `expires_at_ms` is 0 if the token never expires. For a revoked token, from feature level 7 on,
    it is the time of revocation. `tenants` are the sorted tenants that the token may act for; UNSET
    for all. `delegated` is True if the token may also access those tenants' tokens and audit
    records, as far as its role allows; otherwise UNSET.

    `session` is set if the token is a browser session. `name` is then the user's name and need not
    be unique, and `secret_sha256` is empty until the sign-in link is redeemed.

    `ca_sha256` identifies the CA that has issued a client certificate, from level 22 on.
    """

    id: str
    name: str
    role: Role
    secret_sha256: str
    created_at_ms: int
    expires_at_ms: int = 0
    revoked: bool = False
    tenants: tuple[str, ...] | UnsetType = UNSET
    delegated: bool | UnsetType = UNSET
    session: SessionRecord | UnsetType = UNSET
    ca_sha256: str | UnsetType = UNSET


class Outcome(Value, frozen=True):
    """The result of applying a command. `code` is None on success.

    `key` identifies the affected record. `memo` is data that the proposer attached to the command,
    so that a retried request gets the same reply as the first. `reason` is the `Reason` of an
    error.
    """

    code: Code | None = None
    message: str = ""
    field: str = ""
    key: str = ""
    memo: bytes = b""
    reason: str | UnsetType = UNSET


class ResultRecord(Value, frozen=True):
    """The stored outcome of a request ID, which makes a retry of the request idempotent.

    `digest` is the request's digest. `age_ms` is the value of the monotonic counter
    `ClusterState.age_ms` when the outcome was stored; UNSET before level 8.
    """

    request_id: str
    digest: str
    at_ms: int
    outcome: Outcome
    age_ms: int | UnsetType = UNSET
