"""Tracks a node's VMs for a control loop, and lists the changes since the last pass. Pure.

Most state changes affect one VM out of hundreds, so the other VMs are not scanned.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState


class VmChange(NamedTuple):
    """A change to one VM. `old` is None for an added VM, and `new` is None for a removed VM."""

    uuid: str
    old: VmRecord | None
    new: VmRecord | None


class LocalVms:
    """Holds, in `vms` by UUID, the node's VMs for which `predicate` returns True."""

    def __init__(self, node: str, predicate: Callable[[VmRecord], bool] = lambda vm: True) -> None:
        self.vms: dict[str, VmRecord] = {}
        self._node = node
        self._predicate = predicate
        self._table: object = None

    def refresh(self, state: ClusterState) -> list[VmChange]:
        """Update `vms` from `state` and return the changes."""
        written = state.vm_writes.changed_between(self._table, state.vms)
        if written is None:
            written = (*self.vms, *state.vms_by_node.get(self._node, ()))
        self._table = state.vms
        changes = []
        for uuid in written:
            old, new = self.vms.get(uuid), state.vms.get(uuid)
            if new is not None and new.node == self._node and self._predicate(new):
                self.vms[uuid] = new
            else:
                new = None
                self.vms.pop(uuid, None)
            if new is not old:
                changes.append(VmChange(uuid, old, new))
        return changes
