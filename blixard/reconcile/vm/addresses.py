"""Decides which addresses a node must assign to a VM's interfaces on the `nat` network. Pure.

Most interfaces get their address when they are created. This module covers the rest: guests whose
DHCP lease predates the cluster's address management, and VMs that came from a node with another
subnet.

`nat` is the built-in network on which each node connects its guests through NAT.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import UNSET

from blixard.hypervisor.contract.backend import Observation
from blixard.model.replicated.commands import GiveAddresses
from blixard.model.replicated.records import NodeRecord, VmRecord
from blixard.model.syntax.subnet import is_guests
from blixard.model.vm import NAT_NETWORK, NicSpec
from blixard.reconcile.vm.plan import is_off
from blixard.scheduler.vm.addresses import pick_free_address
from blixard.state.cluster import ClusterState
from blixard.state.indexes.addresses import assigned_addresses
from blixard.state.vm.addresses import is_free_on


def plan_addresses(
    state: ClusterState, record: VmRecord, observed: Observation | None
) -> GiveAddresses | None:
    """Return the command that assigns a VM's missing addresses, or None if none can be assigned."""
    node = state.nodes.get(record.node)
    if node is None or not node.nat_subnet or record.deleting:
        return None
    leased = None if observed is None or is_off(observed) else observed.leased
    used = assigned_addresses(record.spec.nics)
    assigned: dict[str, str] = {}
    for nic in record.spec.nics:
        if nic.network != NAT_NETWORK or (nic.address and is_guests(node.nat_subnet, nic.address)):
            continue
        address = _choose_address(state, node, record, nic, leased, used)
        if address:
            assigned[nic.mac] = address
            used |= {address}
    if not assigned:
        return None
    return GiveAddresses(uuid=record.uuid, expect_revision=record.revision, addresses=assigned)


def _choose_address(
    state: ClusterState,
    node: NodeRecord,
    record: VmRecord,
    nic: NicSpec,
    leased: Mapping[str, str] | None,
    used_addresses: set[str],
) -> str:
    """Return the address for one interface, or '' if none can be assigned yet.

    :param leased: the guest's DHCP leases by MAC address; None while the guest is off.
    """
    unmanaged = nic.address is UNSET  # The interface predates address management.
    if unmanaged and leased is not None:
        lease = leased.get(nic.mac, "")
        if not lease:
            return ""  # The guest may be about to lease an address, or may not need one.
        if is_guests(node.nat_subnet or "", lease) and is_free_on(
            state, lease, record.uuid, node.name
        ):
            return lease
        # The lease is unusable. For example, two guests with the same DHCP client identifier leased
        # the same address.
    return (
        pick_free_address(
            state, node, record.uuid, nic.mac, used_addresses, allow_used_elsewhere=unmanaged
        )
        or ""
    )
