"""Index of VMs by MAC address, so that a new interface need not be compared with all others."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

from rpds import HashTrieMap

from blixard.model.errors import Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import NicSpec
from blixard.state.indexes.unique_keys import update_keys
from blixard.state.outcome import Refused

MacIndex: TypeAlias = "HashTrieMap[str, tuple[str, ...]]"
"""MAC -> sorted UUIDs of the VMs that have it.

Several VMs can share a MAC only if they got it before the feature level `UNIQUE_LEVEL`.
"""

UNIQUE_LEVEL = 2
"""The feature level from which a MAC address must be unique to one VM."""


def build_index(vms: Iterable[VmRecord]) -> MacIndex:
    """Build the index for the given VMs."""
    macs: MacIndex = HashTrieMap()
    for vm in vms:
        macs = update_index(macs, vm.uuid, (), vm.spec.nics)
    return macs


def update_index(
    macs: MacIndex, uuid: str, old: Iterable[NicSpec], new: Iterable[NicSpec]
) -> MacIndex:
    """Return the index after a VM's interfaces change from `old` to `new`."""
    return update_keys(macs, uuid, {mac.mac for mac in old}, {mac.mac for mac in new})


def check_unique(macs: MacIndex, uuid: str, old: Iterable[NicSpec], new: Iterable[NicSpec]) -> None:
    """Refuse a new MAC address that another VM was given meanwhile."""
    for mac in sorted({mac.mac for mac in new} - {mac.mac for mac in old}):
        if set(macs.get(mac, ())) - {uuid}:
            raise Refused(
                Code.CONFLICT, f"{mac} was assigned to another VM concurrently", field="spec.nics"
            )
