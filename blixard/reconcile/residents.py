"""The VMs of one node as a loop has last seen them, and what has happened to them since. Pure.

Most changes of the state are about one VM of hundreds, and take no look at the others.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from blixard.model.record import VmRecord
from blixard.state.cluster import ClusterState


class Change(NamedTuple):
    """`old` is None for a VM that has come, `new` for one that has gone."""

    uuid: str
    old: VmRecord | None
    new: VmRecord | None


class Residents:
    """`vms` are those of the node for which `chosen` holds, by UUID."""

    def __init__(self, node: str, chosen: Callable[[VmRecord], bool] = lambda vm: True) -> None:
        self.vms: dict[str, VmRecord] = {}
        self._node = node
        self._chosen = chosen
        self._table: object = None

    def catch_up(self, state: ClusterState) -> list[Change]:
        """Bring `vms` to this state, and say what that has changed."""
        written = state.vm_writes.between(self._table, state.vms)
        if written is None:
            written = (*self.vms, *state.residents.get(self._node, ()))
        self._table = state.vms
        changes = []
        for uuid in written:
            old, new = self.vms.get(uuid), state.vms.get(uuid)
            if new is not None and new.node == self._node and self._chosen(new):
                self.vms[uuid] = new
            else:
                new = None
                self.vms.pop(uuid, None)
            if new is not old:
                changes.append(Change(uuid, old, new))
        return changes
