"""Keeps the static addresses of VMs unique within each Ethernet segment."""

from __future__ import annotations

from collections.abc import Collection

from blixard.model.errors import Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import NicSpec
from blixard.state.cluster import ClusterState
from blixard.state.indexes.addresses import static_key
from blixard.state.outcome import Refused


def find_duplicate(state: ClusterState, uuid: str, nic: NicSpec) -> tuple[str, VmRecord] | None:
    """Return a static address of `nic` that a VM other than `uuid` has, and that VM."""
    for ip in nic.static_ips:
        for other in (state.vms[key] for key in state.addresses.get(static_key(ip), ())):
            networks = (used.network for used in other.spec.nics if ip in used.static_ips)
            if other.uuid != uuid and any(is_same_segment(state, nic.network, n) for n in networks):
                return ip, other
    return None


def is_same_segment(state: ClusterState, first: str, second: str) -> bool:
    """Return whether two networks are one segment, as the networks of two tenants can be."""
    if first == second or first not in state.networks or second not in state.networks:
        return first == second
    a, b = state.networks[first].spec, state.networks[second].spec
    shares_host = not (a.nodes and b.nodes and set(a.nodes).isdisjoint(b.nodes))
    return bool(a.bridge) and (a.bridge, a.vlan) == (b.bridge, b.vlan) and shares_host


def check(state: ClusterState, vm: VmRecord, old: Collection[NicSpec]) -> None:
    """Refuse a duplicate on a changed interface. The other VM may be hidden from the caller."""
    for position, nic in enumerate(vm.spec.nics):
        if nic not in old and (duplicate := find_duplicate(state, vm.uuid, nic)):
            raise Refused(
                Code.ALREADY_EXISTS,
                f"{duplicate[0]} is in use by another VM: choose another address",
                field=f"spec.nics[{position}].static_addresses",
            )
