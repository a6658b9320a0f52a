"""`ClusterState`: the replicated state, stored in persistent (structure-sharing) maps.

Each version stays valid while the next is derived from it, so readers and snapshots never wait for
writers. The maps are unordered: code that lists records must sort them.

A feature level is a version of the log's commands and rules. A level becomes active once every node
supports it.

An *armed* VM is a VM that its node will fence if the node's lease expires.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

import msgspec
from msgspec import UNSET, UnsetType
from rpds import HashTrieMap, HashTrieSet, Queue

from blixard.model.balancing import BalancingRecord
from blixard.model.cpu import Topology
from blixard.model.data_version import UNVERSIONED, DataVersion, HistoryGap
from blixard.model.device import HostDevice
from blixard.model.drill import DrillHistory
from blixard.model.governing import PolicyRecord, QuotaRecord
from blixard.model.image import ImageRules, version_numbers
from blixard.model.maintenance import MaintenanceLock
from blixard.model.network import NetworkRecord
from blixard.model.offsite import OffsiteCopyRecord
from blixard.model.operation import OperationRecord
from blixard.model.placement import CordonRecord, PlacementRules, RoomRecord
from blixard.model.platform import Platform
from blixard.model.pool import PoolRecord
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.replicated.backup_transfers import BackupTransfer
from blixard.model.replicated.bmc import BmcRecord
from blixard.model.replicated.boot_traces import BootTrace
from blixard.model.replicated.catch_up import CatchUpRecord, RecordOrigin
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.devices import DeviceClassRecord
from blixard.model.replicated.ha import LeaseRecord
from blixard.model.replicated.health import NodeHealth
from blixard.model.replicated.members import EnrolmentRecord, MemberRecord, MemberRole
from blixard.model.replicated.notifications import Notifications
from blixard.model.replicated.records import (
    ImageRecord,
    LaunchRecord,
    NodeRecord,
    ResultRecord,
    TokenRecord,
    VmRecord,
)
from blixard.model.restore_pause import RestorePause
from blixard.model.schedule import RunRecord, ScheduleRecord
from blixard.model.security_group import SecurityGroupRecord
from blixard.model.vm_recovery import OldDiskRecord
from blixard.model.volume import VolumeRecord
from blixard.state.indexes.affinity_groups import GroupIndex
from blixard.state.indexes.changed_vms import VmWrites
from blixard.state.indexes.failover_demand import DemandIndex
from blixard.state.indexes.node_load import Load
from blixard.state.indexes.node_usage import MemoryUsageIndex
from blixard.state.indexes.on_demand import VmGroup, vm_counts

LEVEL_BEFORE_MEMBERS = 2
"""The feature level of a cluster whose log does not record a level."""


class ClusterState(msgspec.Struct, frozen=True, kw_only=True):
    """All tables of the replicated state.

    `clock_ms` is the time of the newest command. It goes backwards only if a command's time is
    earlier than `clock_ms` by more than the allowed clock skew. Below the feature level
    CLOCKS_LEVEL, `clock_ms` is the greatest time seen and never goes backwards.

    `age_ms`, the age of the state, counts the milliseconds since the feature level CLOCKS_LEVEL was
    activated. The nodes measure that time on their monotonic clocks. The age never exceeds the time
    that has really passed.

    `results` stores the result of each request, so that a retry gets the same result. Old results
    are evicted, and two fields record how far eviction has advanced:

    - `forgotten_age_ms`: the `age_ms` at which the most recently evicted result had been stored.
    - `evicted_ms`: an upper bound on the timestamps of the results that were evicted before
      CLOCKS_LEVEL, or 0 if there were none. UNSET if the log contains only commands of level 1.

    :mod:`blixard.state.tables.vms` maintains `vm_writes`, a history of the latest changes to VM
    records. Snapshots omit this history. That module also maintains these indexes, which are
    rebuilt when a snapshot is loaded:

    - `vm_names`: the UUID of each VM by name.
    - `vms_by_node`: the UUIDs of each node's VMs.
    - `vms_by_volume`: see :mod:`blixard.state.indexes.volumes`.
    - `armed_by_node`: the UUIDs of each node's armed VMs.
    - `device_users_by_node`: the UUIDs of each node's VMs that have host devices.
    - `core_users_by_node`: the UUIDs of the VMs that hold dedicated cores on each node.
    - `replicas_by_node`: the UUIDs of the VMs that have a replica on each node.
    - `clones`: the UUID of a clone whose disk is not copied yet -> the UUID of its source.
    - `loads`: the CPUs and memory that guests use on each node.
    - `failover_demand`: see :mod:`blixard.state.indexes.failover_demand`.
    - `macs`: see :mod:`blixard.state.indexes.macs`.
    - `addresses`: see :mod:`blixard.state.vm.addresses`.
    - `memory_usage`: see :mod:`blixard.state.indexes.node_usage`.
    - `groups`: see :mod:`blixard.state.indexes.affinity_groups`.

    `level` is the active feature level, in which commands are written. `members` is the desired
    Raft membership, by name. Early Blixard versions ran on a single node and recorded no members.
    After an upgrade from such a version, `members` is empty until that node has added itself.
    `removed_members` holds the IDs of former members, which are refused permanently. `wrong_clocks`
    holds the nodes that have reported a wrong clock.

    Keys of the other tables: `launches` by ``IMAGE@NODE`` (see :mod:`blixard.state.images.usage`);
    `operations` and `old_disks` by ID; `platforms` (CPU baselines, which are never removed) by
    number; `rooms` (free disk space) and `cordons` by node; backup `schedules` by name; their
    `runs` by VM UUID; `leases` and `bmcs` by node; `boot_traces` by the image's SHA-256;
    storage `pools` by name; `offsite_copies` by the name of their bucket.
    `backup_operations` holds the backups, restores and restore drills by ID, and `drills` holds the
    results of drills by VM UUID. `backup_transfers` are also by VM UUID, oldest first.
    `ha_disarmed` stops high availability in the whole cluster. `networks` holds the cluster
    networks by name, and `last_network_number` is the highest number that a network has ever had.
    `security_groups` holds the security groups by name. `health` holds the reports of the nodes
    that have a fault. `deleted_vms` holds the retained VMs by UUID, and `vm_retention_seconds` is
    the retention for later deletions. No UUID is in both `vms` and `deleted_vms`.
    `host_shutdowns` holds the members that have announced a host shutdown, and have not returned.
    `devices` holds the PCI and USB devices by node, and `device_classes` the classes by name.
    `cpu_topologies` holds the NUMA nodes and cores by node.
    `catch_up` and `record_origins` exist after a recovery: see :mod:`blixard.state.recovery`.
    `incarnation` is the latest incarnation that a recovery or a command has started, or 0.
    `history_gaps` are the parts of the log that recoveries have dropped. `backup_position` is set
    only in a state backup, and is the log position of that backup.
    `restore_unacknowledged_by` names the members that may still report the latest restore of etcd.
    """

    cluster_id: str = ""
    result_window_ms: int = 0
    clock_ms: int = 0
    nodes: HashTrieMap[str, NodeRecord] = HashTrieMap()
    vms: HashTrieMap[str, VmRecord] = HashTrieMap()
    vm_writes: VmWrites = VmWrites()
    vm_names: HashTrieMap[str, str] = HashTrieMap()
    vms_by_node: HashTrieMap[str, HashTrieSet[str]] = HashTrieMap()
    vms_by_volume: HashTrieMap[str, tuple[str, ...]] = HashTrieMap()
    armed_by_node: HashTrieMap[str, HashTrieSet[str]] = HashTrieMap()
    device_users_by_node: HashTrieMap[str, HashTrieSet[str]] = HashTrieMap()
    core_users_by_node: HashTrieMap[str, HashTrieSet[str]] = HashTrieMap()
    replicas_by_node: HashTrieMap[str, HashTrieSet[str]] = HashTrieMap()
    images: HashTrieMap[str, ImageRecord] = HashTrieMap()
    tokens: HashTrieMap[str, TokenRecord] = HashTrieMap()
    results: HashTrieMap[str, ResultRecord] = HashTrieMap()
    result_order: Queue[str] = Queue()
    evicted_ms: int | UnsetType = UNSET
    age_ms: int = 0
    forgotten_age_ms: int = 0
    macs: HashTrieMap[str, tuple[str, ...]] = HashTrieMap()
    addresses: HashTrieMap[str, tuple[str, ...]] = HashTrieMap()
    clones: HashTrieMap[str, str] = HashTrieMap()
    loads: HashTrieMap[str, Load] = HashTrieMap()
    failover_demand: DemandIndex = HashTrieMap()
    groups: GroupIndex = HashTrieMap()
    memory_usage: MemoryUsageIndex = MemoryUsageIndex()
    volumes: HashTrieMap[str, VolumeRecord] = HashTrieMap()
    level: int = LEVEL_BEFORE_MEMBERS
    members: HashTrieMap[str, MemberRecord] = HashTrieMap()
    removed_members: HashTrieSet[int] = HashTrieSet()
    enrolments: HashTrieMap[str, EnrolmentRecord] = HashTrieMap()
    policies: HashTrieMap[str, PolicyRecord] = HashTrieMap()
    quotas: HashTrieMap[str, QuotaRecord] = HashTrieMap()
    launches: HashTrieMap[str, LaunchRecord] = HashTrieMap()
    image_rules: ImageRules = ImageRules()
    operations: HashTrieMap[str, OperationRecord] = HashTrieMap()
    platforms: HashTrieMap[int, Platform] = HashTrieMap()
    placement_rules: PlacementRules = PlacementRules()
    balancing: BalancingRecord = BalancingRecord()
    rooms: HashTrieMap[str, RoomRecord] = HashTrieMap()
    cordons: HashTrieMap[str, CordonRecord] = HashTrieMap()
    wrong_clocks: HashTrieSet[str] = HashTrieSet()
    host_shutdowns: HashTrieSet[str] = HashTrieSet()
    old_disks: HashTrieMap[str, OldDiskRecord] = HashTrieMap()
    schedules: HashTrieMap[str, ScheduleRecord] = HashTrieMap()
    runs: HashTrieMap[str, tuple[RunRecord, ...]] = HashTrieMap()
    offsite_copies: HashTrieMap[str, OffsiteCopyRecord] = HashTrieMap()
    backup_operations: HashTrieMap[str, BackupOperationRecord] = HashTrieMap()
    drills: HashTrieMap[str, DrillHistory] = HashTrieMap()
    backup_transfers: HashTrieMap[str, tuple[BackupTransfer, ...]] = HashTrieMap()
    leases: HashTrieMap[str, LeaseRecord] = HashTrieMap()
    ha_disarmed: bool = False
    bmcs: HashTrieMap[str, BmcRecord] = HashTrieMap()
    notifications: Notifications = Notifications()
    boot_traces: HashTrieMap[str, BootTrace] = HashTrieMap()
    pools: HashTrieMap[str, PoolRecord] = HashTrieMap()
    networks: HashTrieMap[str, NetworkRecord] = HashTrieMap()
    last_network_number: int = 0
    security_groups: HashTrieMap[str, SecurityGroupRecord] = HashTrieMap()
    health: HashTrieMap[str, NodeHealth] = HashTrieMap()
    deleted_vms: HashTrieMap[str, DeletedVmRecord] = HashTrieMap()
    vm_retention_seconds: int = 0
    maintenance_lock: MaintenanceLock | None = None
    restore_pause: RestorePause | None = None
    restore_unacknowledged_by: tuple[str, ...] = ()
    incarnation: int = 0
    catch_up: CatchUpRecord | None = None
    record_origins: HashTrieMap[str, RecordOrigin] = HashTrieMap()
    history_gaps: tuple[HistoryGap, ...] = ()
    backup_position: DataVersion = UNVERSIONED
    devices: HashTrieMap[str, tuple[HostDevice, ...]] = HashTrieMap()
    cpu_topologies: HashTrieMap[str, Topology] = HashTrieMap()
    device_classes: HashTrieMap[str, DeviceClassRecord] = HashTrieMap()

    @property
    def is_rehearsal(self) -> bool:
        """Whether this cluster was restored to rehearse the recovery of a site that still runs."""
        return self.restore_pause is not None and self.restore_pause.rehearsal

    @property
    def platform(self) -> Platform | None:
        """The CPU baseline for new VMs, or None until the first VM needs a baseline."""
        return self.platforms.get(max(self.platforms, default=0))

    def vm(self, name: str) -> VmRecord | None:
        """Return the VM with that name. The `vms` table itself is keyed by UUID."""
        uuid = self.vm_names.get(name)
        return None if uuid is None else self.vms.get(uuid)

    def visible_vms(self) -> Iterable[VmRecord]:
        """Return the visible VMs. Only a tenant's view of the state (`ScopedState`) hides any."""
        return self.vms.values()

    def visible_vm_counts(self) -> Mapping[VmGroup, int]:
        """Return the number of visible VMs by tenant, node and state."""
        return vm_counts(self.vms)

    def vms_on(self, node: str) -> list[VmRecord]:
        """Return the VMs of a node, without scanning the VMs of other nodes."""
        return [self.vms[uuid] for uuid in self.vms_by_node.get(node, ())]

    def retained_vms(self) -> list[VmRecord]:
        """Return the deleted VMs that can be undeleted, sorted by name and UUID."""
        retained = (deleted.vm for deleted in self.deleted_vms.values() if not deleted.purging)
        return sorted(retained, key=lambda vm: (vm.name, vm.uuid))

    def vm_by_mac(self, mac: str) -> VmRecord | None:
        """Return the VM that has an interface with this MAC address."""
        uuids = self.macs.get(mac)
        return None if uuids is None else self.vms.get(uuids[0])

    def vm_by_address(self, address: str) -> VmRecord | None:
        """Return a VM that was assigned this IP address.

        Each node has a separate `nat` network, so several VMs can have the same address there.
        """
        uuids = self.addresses.get(address)
        return None if uuids is None else self.vms.get(uuids[0])

    def vms_sorted(self) -> list[VmRecord]:
        """Return the visible VMs, sorted by name."""
        return sorted(self.visible_vms(), key=lambda vm: vm.name)

    def images_sorted(self) -> list[ImageRecord]:
        """Return all images, sorted by name, creation time and version."""
        return sorted(
            self.images.values(), key=lambda image: (image.name, image.created_at_ms, image.version)
        )

    def newest_image(self, name: str, owners: Collection[str] = ()) -> ImageRecord | None:
        """Return the newest version of an image, limited to `owners` if given.

        That is the highest version if all are numbers or dates, and otherwise the last recorded.
        """
        versions = [
            image
            for image in self.images_sorted()
            if image.name == name and (not owners or image.owner in owners)
        ]
        if all(version_numbers(image.version) for image in versions):
            versions.sort(key=lambda image: version_numbers(image.version))
        return versions[-1] if versions else None

    def image_by_content(self, sha256: str) -> ImageRecord | None:
        """Return the first image record with that SHA-256, in the order of `images_sorted`."""
        records = self.images_by_content(sha256)
        return records[0] if records else None

    def images_by_content(self, sha256: str) -> list[ImageRecord]:
        """Return the image records with that SHA-256, in the order of `images_sorted`."""
        return [image for image in self.images_sorted() if image.sha256 == sha256]

    def secret_keys(self) -> frozenset[str]:
        """Return the IDs of the keys that the stored secrets are sealed with."""
        sealed = [vm.sealed_user_data for vm in self.vms.values()]
        sealed += (deleted.vm.sealed_user_data for deleted in self.deleted_vms.values())
        sealed += (bmc.password for bmc in self.bmcs.values())
        sealed += (target.secrets for target in self.notifications.targets.values())
        sealed += (pool.ceph_key for pool in self.pools.values())
        return frozenset(secret.key_id for secret in sealed if secret is not msgspec.UNSET)

    def vms_using_image(self, sha256: str) -> list[VmRecord]:
        """Return the VMs that need the image content (see `VmRecord.images`), sorted by name."""
        users = [
            vm for vm in self.visible_vms() if any(sha256 == needed for _, needed in vm.images)
        ]
        return sorted(users, key=lambda vm: vm.name)

    def vms_on_network(self, name: str) -> list[VmRecord]:
        """Return the VMs of all tenants that have an interface on a network, sorted by name."""
        users = (vm for vm in self.vms.values() if any(nic.network == name for nic in vm.spec.nics))
        return sorted(users, key=lambda vm: vm.name)

    def vm_by_volume(self, name: str) -> VmRecord | None:
        """Return the VM that the volume is attached to or still detaching from."""
        uuids = self.vms_by_volume.get(name)
        return None if uuids is None else self.vms.get(uuids[0])

    def volumes_sorted(self) -> list[VolumeRecord]:
        """Return all volumes, sorted by name."""
        return sorted(self.volumes.values(), key=lambda volume: volume.name)

    def operations_sorted(self) -> list[OperationRecord]:
        """Return all operations, oldest first."""
        return sorted(
            self.operations.values(), key=lambda operation: (operation.created_at_ms, operation.id)
        )

    def members_sorted(self) -> list[MemberRecord]:
        """Return all members, sorted by name."""
        return sorted(self.members.values(), key=lambda member: member.name)

    def member_by_id(self, member_id: int) -> MemberRecord | None:
        """Return the member with that ID."""
        return next((member for member in self.members.values() if member.id == member_id), None)

    def voters(self) -> list[MemberRecord]:
        """Return the members whose desired role is voter, sorted by name."""
        return [member for member in self.members_sorted() if member.role is MemberRole.VOTER]
