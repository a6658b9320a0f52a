"""Assigns IP addresses to interfaces on the nat network and on VXLAN networks. Pure.

`nat` is the built-in network on which each node connects its guests through NAT.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from ipaddress import IPv4Address, IPv4Network

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import NodeRecord, VmRecord
from blixard.model.syntax.subnet import guests, in_turn, is_guests
from blixard.model.syntax.validate import no_addresses_error
from blixard.model.vm import NAT_NETWORK, NicSpec
from blixard.state.cluster import ClusterState
from blixard.state.vm.addresses import is_free_on, other_vms_with_address, overlay_subnet


def assign_addresses(
    state: ClusterState, node: NodeRecord, record: VmRecord | None, nics: Sequence[NicSpec]
) -> tuple[NicSpec, ...]:
    """Return the requested interfaces with IP addresses assigned.

    The interfaces must already have MACs. An interface that stays on its network keeps its address.
    A new interface gets an address that is unused in the cluster. On nat, an address that is unused
    on the node is the next choice. If the node has no free address either, the address is left
    unset, and the node's DHCP server chooses it.

    :param record: the existing VM, or None for a new VM.
    :raises BlixardError: if an interface cannot have the requested address.
    """
    uuid, current_nics = ("", ()) if record is None else (record.uuid, record.spec.nics)
    given = {nic.address for nic in nics if nic.address}
    used = given | {nic.address for nic in current_nics}
    assigned = []
    for position, nic in enumerate(nics):
        address, field = nic.address or UNSET, f"spec.nics[{position}].address"
        current = {old.mac: old.address for old in current_nics if old.network == nic.network}
        subnet = overlay_subnet(state, nic.network)
        if address is not UNSET:
            if address not in current.values():
                _check_address(state, node, uuid, nic.network, address, field)
        elif subnet or nic.network == NAT_NETWORK:
            if nic.mac in current and current[nic.mac] not in given:
                address = current[nic.mac]
            elif subnet:
                address = _pick_overlay_address(state, nic, used, field)
            else:
                address = pick_free_address(state, node, uuid, nic.mac, used)
            used |= {address}
        assigned.append(replace(nic, address=address))
    return tuple(assigned)


def pick_free_address(
    state: ClusterState,
    node: NodeRecord,
    uuid: str,
    mac: str,
    used_addresses: Set[str | UnsetType],
    *,
    allow_used_elsewhere: bool = False,
) -> str | UnsetType:
    """Return a free address for an interface on nat, or UNSET if there is none.

    The address is derived from the MAC, and a generated MAC is derived from the VM's name. A dry
    run therefore shows the same address that the real request gets.

    :param used_addresses: addresses to exclude.
    :param allow_used_elsewhere: take the first address that is free on the node, even if a VM on
        another node uses it. By default, such an address is only a last resort.
    """
    if not node.nat_subnet:
        return UNSET
    used_addresses = used_addresses | _leased_addresses(state, node.name, uuid)
    fallback: str | UnsetType = UNSET
    for address in _candidates(state, node.nat_subnet, mac):
        if address in used_addresses:
            continue
        if not any(other_vms_with_address(state, address, uuid)):
            return address
        if fallback is UNSET and is_free_on(state, address, uuid, node.name):
            if allow_used_elsewhere:
                return address
            fallback = address
    return fallback


def _pick_overlay_address(
    state: ClusterState, nic: NicSpec, used_addresses: Set[str | UnsetType], field: str
) -> str:
    subnet = overlay_subnet(state, nic.network)
    for address in _candidates(state, subnet, nic.mac):
        if address not in used_addresses and address not in state.addresses:
            return address
    raise BlixardError(
        Code.RESOURCE_EXHAUSTED,
        f"network {nic.network} has no free address in {subnet}: remove an interface from the "
        "network, or use a network with a larger subnet",
        field=field,
    )


def _candidates(state: ClusterState, subnet: str, mac: str) -> Iterator[str]:
    """Yield the guest addresses of a subnet, with the allowed addresses of security groups last.

    Guests may use those as floating addresses. An entry that covers the subnet is for a router.
    """
    groups, network = state.security_groups.values(), IPv4Network(subnet)
    allowed = {IPv4Network(text) for group in groups for text in group.spec.allowed_addresses or ()}
    floating = [entry for entry in allowed if entry != network and entry.subnet_of(network)]
    deferred = []
    for address in in_turn(subnet, mac):
        if any(IPv4Address(address) in entry for entry in floating):
            deferred.append(address)
        else:
            yield address
    yield from deferred


def _leased_addresses(state: ClusterState, node: str, uuid: str) -> set[str]:
    """Return the addresses that the node's DHCP server chose for other guests.

    Those guests keep their leases, so the addresses are not free although no spec lists them.
    """
    return {
        address
        for vm in ClusterState.vms_on(state, node)
        if vm.uuid != uuid
        and any(nic.network == NAT_NETWORK and not nic.address for nic in vm.spec.nics)
        for address in vm.report.addresses
    }


def _check_address(
    state: ClusterState, node: NodeRecord, uuid: str, network: str, address: str, field: str
) -> None:
    """Raise BlixardError unless the VM can have this address."""
    is_nat = network == NAT_NETWORK
    subnet = node.nat_subnet if is_nat else overlay_subnet(state, network)
    if not (is_nat or subnet):
        raise no_addresses_error(network, field)
    if not subnet:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"node {node.name} has not reported the subnet of network nat yet: try again",
            field=field,
            retry_after=1.0,
        )
    if not is_guests(subnet, address):
        first, last = guests(subnet)
        where = f"nat on node {node.name}" if is_nat else network
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{address} is outside the guest range of network {where}: choose an "
            f"address from {first} to {last}",
            field=field,
        )
    if any(other_vms_with_address(state, address, uuid)) or address in _leased_addresses(
        state, node.name, uuid
    ):
        other = state.vm_by_address(address)
        whose = (
            f"in use by VM {other.name}" if other is not None and other.name else "already in use"
        )
        raise BlixardError(
            Code.ALREADY_EXISTS,
            f"{address} is {whose}: omit the address to have a free one assigned",
            field=field,
        )
