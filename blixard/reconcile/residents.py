"""The VMs of one node for its loops, and which of them a change of the state is about. Pure.

Loops are woken by each change, and most changes are about one VM of hundreds. So they share one
look into the state's tables, and take no step of Python for the other VMs.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import compress
from operator import is_not
from typing import TypeAlias

from blixard.model.record import VmRecord
from blixard.state.cluster import ClusterState

Vms: TypeAlias = Mapping[str, VmRecord]
"""By UUID."""


class Residents:
    """Remembers its last answer. A persistent map that is the very same has not changed."""

    def __init__(self) -> None:
        self._node = ""
        self._table: object = None
        self._uuids: object = None
        self._vms: Vms = {}

    def of(self, state: ClusterState, node: str) -> Vms:
        """The VMs of a node. No later call changes what an earlier one has given."""
        if state.vms is not self._table or node != self._node:
            uuids = state.residents.get(node, ())
            keys = list(self._vms if uuids is self._uuids else uuids)
            self._vms = dict(zip(keys, map(state.vms.__getitem__, keys), strict=True))
            self._node, self._table, self._uuids = node, state.vms, uuids
        return self._vms


def changed(before: Vms, now: Vms) -> list[VmRecord]:
    """Those that have come, or have another record."""
    return list(compress(now.values(), map(is_not, now.values(), map(before.get, now))))


def to_judge(before: Vms, now: Vms, chosen: Iterable[str]) -> list[VmRecord]:
    """For a loop that minds some VMs: those that it had `chosen`, and those that have changed."""
    kept = {uuid: now[uuid] for uuid in chosen if uuid in now}
    return list((kept | {vm.uuid: vm for vm in changed(before, now)}).values())
