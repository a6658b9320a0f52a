"""Rules for assigning addresses on the `nat` network and on VXLAN networks.

An address belongs to one VM in the whole cluster, so the VM can keep the address on any node. Two
VMs on different nodes share an address only if their nodes assigned it before the cluster managed
addresses (feature level ADDRESSES_LEVEL), or if the subnet had no free address left. Both
exceptions apply only to `nat`. Subnets do not overlap, so one index serves all networks.

`nat` is the built-in network on which each node connects its guests through NAT.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.subnet import in_turn, is_guests, room
from blixard.model.vm import NAT_NETWORK, NicSpec
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cluster import ClusterState
from blixard.state.indexes.addresses import assigned_addresses
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits, static_addresses


def subnet_of(state: ClusterState, node: str) -> str:
    """Return the subnet of a node's `nat` network, or '' if the node has not reported it."""
    record = state.nodes.get(node)
    subnet: str | UnsetType = UNSET if record is None else record.nat_subnet
    return subnet or ""


def overlay_subnet(state: ClusterState, network: str) -> str:
    """Return the subnet of a VXLAN network, or '' for any other network."""
    record = state.networks.get(network)
    return "" if record is None else record.spec.subnet


def other_vms_with_address(state: ClusterState, address: str, uuid: str) -> Iterator[VmRecord]:
    """Yield the VMs that have `address`, except the VM `uuid`."""
    for other in state.addresses.get(address, ()):
        if other != uuid:
            yield state.vms[other]


def is_free_on(state: ClusterState, address: str, uuid: str, node: str) -> bool:
    """Return whether no other VM on `node` has `address`."""
    return all(other.node != node for other in other_vms_with_address(state, address, uuid))


def is_subnet_full(state: ClusterState, subnet: str) -> bool:
    """Return whether every address of the subnet is assigned to a VM, on any node."""
    if len(state.addresses) < room(subnet):
        return False
    return all(address in state.addresses for address in in_turn(subnet, "00:00:00:00:00:00"))


def check(state: ClusterState, vm: VmRecord, old: Iterable[NicSpec]) -> None:
    """Validate the VM's new addresses. `old` holds the VM's previous interfaces.

    :raises Refused: CONFLICT if the subnet changed or an address was taken after it was chosen.
    """
    old = tuple(old)
    static_addresses.check(state, vm, old)
    for nic in vm.spec.nics:
        if nic.network in state.networks and nic not in old:
            _check_cluster_network_address(state, vm, nic)
    local_nics = (nic for nic in vm.spec.nics if nic.network not in state.networks)
    subnet = subnet_of(state, vm.node)
    for address in sorted(assigned_addresses(local_nics) - assigned_addresses(old)):
        if not subnet or not is_guests(subnet, address):
            message = f"the subnet of network nat on node {vm.node} has changed"
            raise Refused(Code.CONFLICT, message, field="spec.nics")
        free = is_free_on(state, address, vm.uuid, vm.node)
        if not free or (
            any(other_vms_with_address(state, address, vm.uuid))
            and not is_subnet_full(state, subnet)
        ):
            message = f"{address} was assigned to another VM concurrently"
            raise Refused(Code.CONFLICT, message, field="spec.nics")


def _check_cluster_network_address(state: ClusterState, vm: VmRecord, nic: NicSpec) -> None:
    subnet = overlay_subnet(state, nic.network)
    if not (subnet or nic.address):
        return
    if not (subnet and nic.address and is_guests(subnet, nic.address)):
        message = f"the subnet of network {nic.network} has changed"
        raise Refused(Code.CONFLICT, message, field="spec.nics")
    if any(other_vms_with_address(state, nic.address, vm.uuid)):
        message = f"{nic.address} was assigned to another VM concurrently"
        raise Refused(Code.CONFLICT, message, field="spec.nics")


def drop_unusable_addresses(state: ClusterState, vm: VmRecord) -> VmRecord:
    """Return the VM's record without the addresses that the VM cannot use on its new node.

    The new node then assigns replacements.
    """
    subnet = subnet_of(state, vm.node)
    if not subnet:
        return vm  # The node reports its subnet at its next start and checks its VMs then.

    def is_usable(address: str | UnsetType) -> bool:
        if not address or not is_guests(subnet, address):
            return False
        return is_free_on(state, address, vm.uuid, vm.node)

    nics = tuple(
        replace(nic, address="")
        if nic.network == NAT_NETWORK and not is_usable(nic.address)
        else nic
        for nic in vm.spec.nics
    )
    return vm if nics == vm.spec.nics else replace(vm, spec=replace(vm.spec, nics=nics))


def assign(
    state: ClusterState, command: c.Command, body: c.GiveAddresses
) -> tuple[ClusterState, str]:
    """Record the addresses that a VM's node has chosen, or had already assigned to the guest.

    This rule checks for duplicates only on the VM's node. If a VM on a different node has the same
    address, both VMs keep it.
    """
    vm = permits.require_vm(state, body.uuid)
    if vm.deleting or vm.revision != body.expect_revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    vm_activities.check(state, vm, Action.ASSIGN_ADDRESSES)
    subnet = subnet_of(state, vm.node)
    for address in sorted(body.addresses.values()):
        if not subnet or not is_guests(subnet, address):
            raise Refused(Code.CONFLICT, f"{address} is not a guest address on node {vm.node}")
        if not is_free_on(state, address, vm.uuid, vm.node):
            raise Refused(Code.CONFLICT, f"{address} was assigned to another VM concurrently")
    nics = tuple(
        replace(nic, address=body.addresses[nic.mac])
        if nic.network == NAT_NETWORK and nic.mac in body.addresses
        else nic
        for nic in vm.spec.nics
    )
    if len(assigned_addresses(nics)) < sum(bool(nic.address) for nic in nics):
        raise Refused(Code.CONFLICT, f"two interfaces of VM {vm.name} would have the same address")
    new = replace(
        vm,
        spec=replace(vm.spec, nics=nics),
        revision=vm.revision + 1,
        config_revision=vm.config_revision + 1,
        reboot_revision=vm.needs_boot_of,
    )
    return vm_table.put(state, new), vm.uuid
