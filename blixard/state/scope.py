"""A view of the state for callers who are limited to certain tenants.

A decision made on this view cannot reveal other tenants' resources. Names are still unique in the
whole cluster: the state machine applies commands to the complete state, and refuses a name that is
taken.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.network import NetworkRecord
from blixard.model.operation import OperationRecord
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.schedule import ScheduleRecord
from blixard.model.security_group import SecurityGroupRecord
from blixard.model.tenant import SHARED
from blixard.model.volume import VolumeRecord
from blixard.state.cluster import ClusterState
from blixard.state.indexes.on_demand import VmGroup


class ScopedState(ClusterState, frozen=True, kw_only=True):
    """The state as seen by some tenants.

    `images`, `volumes`, `operations`, `backup_operations`, `old_disks`, `deleted_vms`, `schedules`,
    `networks` and `security_groups` hold only visible records. `vms` and its indexes are complete,
    and the methods filter them. `unfiltered_schedules` serves only to tell whether a visible VM is
    backed up, which a schedule for all tenants can do.
    """

    tenants: frozenset[str] = frozenset()
    unfiltered_schedules: HashTrieMap[str, ScheduleRecord] = HashTrieMap()

    def vm(self, name: str) -> VmRecord | None:
        """Return the VM with that name, if it is visible."""
        vm = super().vm(name)
        return vm if vm is not None and vm.owner in self.tenants else None

    def visible_vms(self) -> Iterable[VmRecord]:
        """Return the VMs of the view's tenants."""
        return [vm for vm in self.vms.values() if vm.owner in self.tenants]

    def visible_vm_counts(self) -> Mapping[VmGroup, int]:
        """Return the counts of the view's tenants."""
        counts = super().visible_vm_counts()
        return {group: count for group, count in counts.items() if group.tenant in self.tenants}

    def vms_on(self, node: str) -> list[VmRecord]:
        """Return the visible VMs of a node."""
        return [vm for vm in super().vms_on(node) if vm.owner in self.tenants]

    def vm_by_mac(self, mac: str) -> VmRecord | None:
        """Return the VM with this MAC address. Another tenant's VM has its name blanked."""
        return self._redact_name(super().vm_by_mac(mac))

    def vm_by_address(self, address: str) -> VmRecord | None:
        """Return the VM with this address. Another tenant's VM has its name blanked."""
        return self._redact_name(super().vm_by_address(address))

    def _redact_name(self, record: VmRecord | None) -> VmRecord | None:
        if record is None or record.owner in self.tenants:
            return record
        return replace(record, name="")


class Scope:
    """Builds the views for a set of tenants.

    The filtered tables are cached, because most commands do not change images or volumes.
    """

    def __init__(self, tenants: Iterable[str]) -> None:
        self._tenants = frozenset(tenants)
        self._images: tuple[Any, Any] = (None, None)
        self._volumes: tuple[Any, Any] = (None, None)
        self._operations: tuple[Any, Any] = (None, None)
        self._backup_operations: tuple[Any, HashTrieMap[str, BackupOperationRecord]] = (
            None,
            HashTrieMap(),
        )
        self._schedules: tuple[Any, HashTrieMap[str, ScheduleRecord]] = (None, HashTrieMap())
        self._networks: tuple[Any, HashTrieMap[str, NetworkRecord]] = (None, HashTrieMap())
        self._deleted_vms: tuple[Any, HashTrieMap[str, DeletedVmRecord]] = (None, HashTrieMap())
        self._groups: tuple[Any, HashTrieMap[str, SecurityGroupRecord]] = (None, HashTrieMap())

    def view(self, state: ClusterState) -> ScopedState:
        """Return the state as the tenants see it."""
        if self._images[0] is not state.images:
            self._images = (state.images, self._visible_images(state.images))
        if self._volumes[0] is not state.volumes:
            self._volumes = (state.volumes, self._visible_volumes(state.volumes))
        if self._operations[0] is not state.operations:
            self._operations = (state.operations, self._visible_operations(state.operations))
        fields = {name: getattr(state, name) for name in _FIELDS}
        fields["operations"] = self._operations[1]
        fields["images"], fields["volumes"] = self._images[1], self._volumes[1]
        if state.old_disks:
            own = {
                key: disk for key, disk in state.old_disks.items() if disk.owner in self._tenants
            }
            fields["old_disks"] = HashTrieMap(own)
        fields["deleted_vms"] = self._visible_deleted_vms(state.deleted_vms)
        fields["backup_operations"] = self._visible_backup_operations(state.backup_operations)
        fields["schedules"] = self._visible_schedules(state.schedules)
        fields["offsite_copies"] = HashTrieMap()  # their errors can name the VMs of any tenant
        fields["networks"] = self._visible_networks(state.networks)
        fields["security_groups"] = self._visible_groups(state.security_groups)
        return ScopedState(**fields, tenants=self._tenants, unfiltered_schedules=state.schedules)

    def _visible_images(
        self, images: HashTrieMap[str, ImageRecord]
    ) -> HashTrieMap[str, ImageRecord]:
        owners = self._tenants | {SHARED}
        return HashTrieMap({key: image for key, image in images.items() if image.owner in owners})

    def _visible_volumes(
        self, volumes: HashTrieMap[str, VolumeRecord]
    ) -> HashTrieMap[str, VolumeRecord]:
        return HashTrieMap(
            {key: volume for key, volume in volumes.items() if volume.owner in self._tenants}
        )

    def _visible_deleted_vms(
        self, table: HashTrieMap[str, DeletedVmRecord]
    ) -> HashTrieMap[str, DeletedVmRecord]:
        if self._deleted_vms[0] is not table:
            own = {
                uuid: record for uuid, record in table.items() if record.vm.owner in self._tenants
            }
            self._deleted_vms = (table, HashTrieMap(own))
        return self._deleted_vms[1]

    def _visible_backup_operations(
        self, table: HashTrieMap[str, BackupOperationRecord]
    ) -> HashTrieMap[str, BackupOperationRecord]:
        if self._backup_operations[0] is not table:
            own = {key: record for key, record in table.items() if record.tenant in self._tenants}
            self._backup_operations = (table, HashTrieMap(own))
        return self._backup_operations[1]

    def _visible_schedules(
        self, schedules: HashTrieMap[str, ScheduleRecord]
    ) -> HashTrieMap[str, ScheduleRecord]:
        if self._schedules[0] is not schedules:
            own = {
                name: schedule
                for name, schedule in schedules.items()
                if schedule.tenant in self._tenants
            }
            self._schedules = (schedules, HashTrieMap(own))
        return self._schedules[1]

    def _visible_networks(
        self, networks: HashTrieMap[str, NetworkRecord]
    ) -> HashTrieMap[str, NetworkRecord]:
        if self._networks[0] is not networks:
            usable = {
                name: network
                for name, network in networks.items()
                if any(map(network.spec.admits, self._tenants))
            }
            self._networks = (networks, HashTrieMap(usable))
        return self._networks[1]

    def _visible_groups(
        self, groups: HashTrieMap[str, SecurityGroupRecord]
    ) -> HashTrieMap[str, SecurityGroupRecord]:
        if self._groups[0] is not groups:
            own = {name: group for name, group in groups.items() if group.tenant in self._tenants}
            self._groups = (groups, HashTrieMap(own))
        return self._groups[1]

    def _visible_operations(
        self, operations: HashTrieMap[str, OperationRecord]
    ) -> HashTrieMap[str, OperationRecord]:
        """Return the tenants' migrations.

        Operations on several VMs, such as a drain, are hidden because they name VMs of all tenants.
        """
        own = {
            key: operation
            for key, operation in operations.items()
            if operation.owner in self._tenants and operation.plan is UNSET
        }
        return HashTrieMap(own)


_FIELDS = ClusterState.__struct_fields__
