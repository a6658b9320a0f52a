"""Index from each address on the `nat` network to the VMs that have the address."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

from rpds import HashTrieMap

from blixard.model.record import VmRecord
from blixard.model.vm import NicSpec
from blixard.state.indexes.unique_keys import moved_keys

Addresses: TypeAlias = "HashTrieMap[str, tuple[str, ...]]"
"""Address -> UUIDs of the VMs that have it, sorted."""


def index(vms: Iterable[VmRecord]) -> Addresses:
    """Build the index for the given VMs."""
    found: Addresses = HashTrieMap()
    for vm in vms:
        found = moved(found, vm.uuid, (), vm.spec.nics)
    return found


def moved(
    addresses: Addresses, uuid: str, old: Iterable[NicSpec], new: Iterable[NicSpec]
) -> Addresses:
    """Return the index after a VM's interfaces change from `old` to `new`."""
    return moved_keys(addresses, uuid, had(old), had(new))


def had(nics: Iterable[NicSpec]) -> set[str]:
    """Return the addresses that are assigned to the interfaces."""
    return {nic.address for nic in nics if nic.address}
