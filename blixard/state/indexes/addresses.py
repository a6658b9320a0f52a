"""Index from each assigned address to the VMs that have the address."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

from rpds import HashTrieMap

from blixard.model.replicated.records import VmRecord
from blixard.model.vm import NicSpec
from blixard.state.indexes.unique_keys import update_keys

AddressIndex: TypeAlias = "HashTrieMap[str, tuple[str, ...]]"
"""Address -> UUIDs of the VMs that have it, sorted."""


def build_index(vms: Iterable[VmRecord]) -> AddressIndex:
    """Build the index for the given VMs."""
    index: AddressIndex = HashTrieMap()
    for vm in vms:
        index = update_index(index, vm.uuid, (), vm.spec.nics)
    return index


def update_index(
    addresses: AddressIndex, uuid: str, old: Iterable[NicSpec], new: Iterable[NicSpec]
) -> AddressIndex:
    """Return the index after a VM's interfaces change from `old` to `new`."""
    return update_keys(addresses, uuid, assigned_addresses(old), assigned_addresses(new))


def assigned_addresses(nics: Iterable[NicSpec]) -> set[str]:
    """Return the addresses that are assigned to the interfaces."""
    return {nic.address for nic in nics if nic.address}
