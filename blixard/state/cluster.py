"""ClusterState: the replicated state as persistent (structure-sharing) maps.

Every version stays valid while the next is made from it, so readers and snapshots never wait
for writers. Maps have no order of their own: whoever lists, sorts.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec
from msgspec import UNSET, UnsetType
from rpds import HashTrieMap, HashTrieSet, Queue

from blixard.model.governing import PolicyRecord, QuotaRecord
from blixard.model.image import ImageRules
from blixard.model.member import EnrolmentRecord, MemberRecord, MemberRole
from blixard.model.operation import OperationRecord
from blixard.model.placement import CordonRecord, PlacementRules, RoomRecord
from blixard.model.platform import Platform
from blixard.model.record import (
    ImageRecord,
    LaunchRecord,
    NodeRecord,
    ResultRecord,
    TokenRecord,
    VmRecord,
)
from blixard.model.schedule import RunRecord, ScheduleRecord
from blixard.model.vm_recovery import OldDiskRecord
from blixard.model.volume import VolumeRecord
from blixard.state.fullness import Fullness
from blixard.state.groups import Groups
from blixard.state.loads import Load
from blixard.state.vm_writes import VmWrites

LEVEL_BEFORE_MEMBERS = 2
"""What commands are written in where the log does not say it."""


class ClusterState(msgspec.Struct, frozen=True, kw_only=True):
    """All tables. `clock_ms` is the time of the newest command, and does not go back by less than
    clocks may differ; before CLOCKS_LEVEL it was the greatest one and never went back.

    `age_ms` is how long this state has been there since CLOCKS_LEVEL, by clocks that nobody sets:
    never more than the time that has passed. `forgotten_age_ms` is how old it was when the newest
    result was recorded that is forgotten.

    `evicted_ms` is not older than any result that was forgotten, 0 where none was; UNSET in the
    state of a log that only has commands of level 1.
    `vm_names`, `residents` (UUIDs of the VMs of each node), `macs` (see :mod:`blixard.state.macs`),
    `addresses` (see :mod:`blixard.state.addresses`), `clones` (UUID of a VM whose disk is not
    copied yet -> UUID of the VM it is copied from), `loads` (what guests take of each node),
    `holdings` (UUIDs of the VMs of which each node keeps a standby copy),
    `fullness` (see :mod:`blixard.state.fullness`) and `groups` (see :mod:`blixard.state.groups`)
    are indexes, made anew from a snapshot; :mod:`blixard.state.vm_table` keeps them, and
    `vm_writes`, which no snapshot has.

    `level` is what commands are written in. `members` are those that should be in the log's
    configuration, by name; empty in the state of a log that began before there were any, until
    its node has admitted itself. `removed_members` are the numbers of those that were, never to
    be heard again.

    `launches` are by ``IMAGE@NODE``: see :mod:`blixard.state.launches`. `operations` are by id,
    `platforms` by number; these stay. `rooms` and `cordons` are by node, `old_disks` by id.
    `wrong_clocks` are the nodes that have reported their clock to be wrong.
    `schedules` of backups are by name, their `runs` by the UUID of the VM.
    """

    cluster_id: str = ""
    result_window_ms: int = 0
    clock_ms: int = 0
    nodes: HashTrieMap[str, NodeRecord] = HashTrieMap()
    vms: HashTrieMap[str, VmRecord] = HashTrieMap()
    vm_writes: VmWrites = VmWrites()
    vm_names: HashTrieMap[str, str] = HashTrieMap()
    residents: HashTrieMap[str, HashTrieSet[str]] = HashTrieMap()
    holdings: HashTrieMap[str, HashTrieSet[str]] = HashTrieMap()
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
    groups: Groups = HashTrieMap()
    fullness: Fullness = Fullness()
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
    rooms: HashTrieMap[str, RoomRecord] = HashTrieMap()
    cordons: HashTrieMap[str, CordonRecord] = HashTrieMap()
    wrong_clocks: HashTrieSet[str] = HashTrieSet()
    old_disks: HashTrieMap[str, OldDiskRecord] = HashTrieMap()
    schedules: HashTrieMap[str, ScheduleRecord] = HashTrieMap()
    runs: HashTrieMap[str, tuple[RunRecord, ...]] = HashTrieMap()

    @property
    def platform(self) -> Platform | None:
        """The one that new VMs get; None before the first VM that needs one."""
        return self.platforms.get(max(self.platforms, default=0))

    def vm(self, name: str) -> VmRecord | None:
        """The VM of that name; `vms` itself is keyed by UUID."""
        uuid = self.vm_names.get(name)
        return None if uuid is None else self.vms.get(uuid)

    def vms_seen(self) -> Iterable[VmRecord]:
        """The VMs that whoever looks at this state may see: all of them."""
        return self.vms.values()

    def vms_on(self, node: str) -> list[VmRecord]:
        """The VMs of a node. Does not look at those of others, which may be very many."""
        return [self.vms[uuid] for uuid in self.residents.get(node, ())]

    def vm_of_mac(self, mac: str) -> VmRecord | None:
        """The VM that has an interface with this MAC."""
        uuids = self.macs.get(mac)
        return None if uuids is None else self.vms.get(uuids[0])

    def vm_of_address(self, address: str) -> VmRecord | None:
        """The VM that has this address on network nat; of several, any."""
        uuids = self.addresses.get(address)
        return None if uuids is None else self.vms.get(uuids[0])

    def vms_sorted(self) -> list[VmRecord]:
        """All VMs by name."""
        return sorted(self.vms_seen(), key=lambda vm: vm.name)

    def images_sorted(self) -> list[ImageRecord]:
        """All images by name, then age, then version."""
        return sorted(
            self.images.values(), key=lambda image: (image.name, image.created_at_ms, image.version)
        )

    def newest_image(self, name: str, owners: Collection[str] = ()) -> ImageRecord | None:
        """The image of that name which was recorded last; of these tenants' where there are any."""
        versions = [
            image
            for image in self.images_sorted()
            if image.name == name and (not owners or image.owner in owners)
        ]
        return versions[-1] if versions else None

    def image_by_content(self, sha256: str) -> ImageRecord | None:
        """The oldest record of that content."""
        found = self.images_of_content(sha256)
        return found[0] if found else None

    def images_of_content(self, sha256: str) -> list[ImageRecord]:
        """The records of that content, the oldest first."""
        return [image for image in self.images_sorted() if image.sha256 == sha256]

    def secret_keys(self) -> frozenset[str]:
        """Ids of the keys under which secrets are sealed."""
        sealed = (vm.sealed_user_data for vm in self.vms.values())
        return frozenset(one.key_id for one in sealed if one is not msgspec.UNSET)

    def users_of(self, sha256: str) -> list[VmRecord]:
        """VMs that need that content, see VmRecord.images, by name."""
        found = [vm for vm in self.vms_seen() if any(sha256 == one for _, one in vm.images)]
        return sorted(found, key=lambda vm: vm.name)

    def volume_holders(self) -> dict[str, VmRecord]:
        """The VM that has each attached volume, or whose guest may still hold it, by its name."""
        found = {disk.volume: vm for vm in self.vms.values() for disk in vm.spec.disks}
        for vm in self.vms.values():
            if vm.detaching is not msgspec.UNSET:
                found |= dict.fromkeys(vm.detaching, vm)
        return found

    def volume_holder(self, name: str) -> VmRecord | None:
        """The VM that has a volume, or whose guest may still hold it."""
        return self.volume_holders().get(name)

    def volumes_sorted(self) -> list[VolumeRecord]:
        """All volumes by name."""
        return sorted(self.volumes.values(), key=lambda volume: volume.name)

    def operations_sorted(self) -> list[OperationRecord]:
        """All operations, the oldest first."""
        return sorted(self.operations.values(), key=lambda one: (one.created_at_ms, one.id))

    def members_sorted(self) -> list[MemberRecord]:
        """All members by name."""
        return sorted(self.members.values(), key=lambda member: member.name)

    def member_of(self, number: int) -> MemberRecord | None:
        """The member with that number."""
        return next((one for one in self.members.values() if one.id == number), None)

    def voters(self) -> list[MemberRecord]:
        """The members that are to have a vote, by name."""
        return [one for one in self.members_sorted() if one.role is MemberRole.VOTER]
