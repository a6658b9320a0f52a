"""Index from each assigned or static address to the VMs that have the address."""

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
    return update_keys(addresses, uuid, _keys(tuple(old)), _keys(tuple(new)))


def _keys(nics: tuple[NicSpec, ...]) -> set[str]:
    return assigned_addresses(nics) | {static_key(ip) for nic in nics for ip in nic.static_ips}


def static_key(ip: str) -> str:
    """Return the key of a static address, which does not occupy that address on nat or VXLAN."""
    return f"static {ip}"


def assigned_addresses(nics: Iterable[NicSpec]) -> set[str]:
    """Return the addresses that are assigned to the interfaces."""
    return {nic.address for nic in nics if nic.address}
