"""The state as those see it who may act for some tenants alone: the rest is not there. Pure.

What is decided on such a state cannot tell what it leaves out. Names are the whole cluster's all
the same: `apply`, which knows the whole state, refuses one that is taken.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.operation import OperationRecord
from blixard.model.record import ImageRecord, VmRecord
from blixard.model.schedule import ScheduleRecord
from blixard.model.tenant import SHARED
from blixard.model.volume import VolumeRecord
from blixard.state.cluster import ClusterState


class ScopedState(ClusterState, frozen=True, kw_only=True):
    """`images`, `volumes`, `operations`, `old_disks` and `schedules` hold what is seen alone;
    `vms` and its indexes are the whole ones, behind methods that leave out what is not seen.
    """

    tenants: frozenset[str] = frozenset()

    def vm(self, name: str) -> VmRecord | None:
        """As ClusterState.vm."""
        found = super().vm(name)
        return found if found is not None and found.owner in self.tenants else None

    def vms_seen(self) -> Iterable[VmRecord]:
        """As ClusterState.vms_seen."""
        return [vm for vm in self.vms.values() if vm.owner in self.tenants]

    def vms_on(self, node: str) -> list[VmRecord]:
        """As ClusterState.vms_on."""
        return [vm for vm in super().vms_on(node) if vm.owner in self.tenants]

    def vm_of_mac(self, mac: str) -> VmRecord | None:
        """As ClusterState.vm_of_mac; one that is not seen has no name."""
        return self._perhaps_named(super().vm_of_mac(mac))

    def vm_of_address(self, address: str) -> VmRecord | None:
        """As ClusterState.vm_of_address; one that is not seen has no name."""
        return self._perhaps_named(super().vm_of_address(address))

    def _perhaps_named(self, found: VmRecord | None) -> VmRecord | None:
        if found is None or found.owner in self.tenants:
            return found
        return replace(found, name="")


class Scope:
    """Makes the views for some tenants. What it found last is kept: most changes of the state leave
    images and volumes as they are.
    """

    def __init__(self, tenants: Iterable[str]) -> None:
        self._tenants = frozenset(tenants)
        self._images: tuple[Any, Any] = (None, None)
        self._volumes: tuple[Any, Any] = (None, None)
        self._operations: tuple[Any, Any] = (None, None)
        self._schedules: tuple[Any, HashTrieMap[str, ScheduleRecord]] = (None, HashTrieMap())

    def of(self, state: ClusterState) -> ScopedState:
        """The state as these tenants see it."""
        if self._images[0] is not state.images:
            self._images = (state.images, self._own_images(state.images))
        if self._volumes[0] is not state.volumes:
            self._volumes = (state.volumes, self._own_volumes(state.volumes))
        if self._operations[0] is not state.operations:
            self._operations = (state.operations, self._own_operations(state.operations))
        fields = {name: getattr(state, name) for name in _FIELDS}
        fields["operations"] = self._operations[1]
        fields["images"], fields["volumes"] = self._images[1], self._volumes[1]
        if state.old_disks:
            own = {key: one for key, one in state.old_disks.items() if one.owner in self._tenants}
            fields["old_disks"] = HashTrieMap(own)
        fields["schedules"] = self._own_schedules(state.schedules)
        return ScopedState(**fields, tenants=self._tenants)

    def _own_images(self, images: HashTrieMap[str, ImageRecord]) -> HashTrieMap[str, ImageRecord]:
        seen = self._tenants | {SHARED}
        return HashTrieMap({key: one for key, one in images.items() if one.owner in seen})

    def _own_volumes(
        self, volumes: HashTrieMap[str, VolumeRecord]
    ) -> HashTrieMap[str, VolumeRecord]:
        return HashTrieMap({key: one for key, one in volumes.items() if one.owner in self._tenants})

    def _own_schedules(
        self, schedules: HashTrieMap[str, ScheduleRecord]
    ) -> HashTrieMap[str, ScheduleRecord]:
        if self._schedules[0] is not schedules:
            own = {name: one for name, one in schedules.items() if one.tenant in self._tenants}
            self._schedules = (schedules, HashTrieMap(own))
        return self._schedules[1]

    def _own_operations(
        self, operations: HashTrieMap[str, OperationRecord]
    ) -> HashTrieMap[str, OperationRecord]:
        """Those with several VMs are the whole cluster's: they name the VMs of all."""
        own = {
            key: one
            for key, one in operations.items()
            if one.owner in self._tenants and one.plan is UNSET
        }
        return HashTrieMap(own)


_FIELDS = ClusterState.__struct_fields__
