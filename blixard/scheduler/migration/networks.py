"""Checks the effect of a migration on a VM's networks. Pure.

Networks with the same name are assumed to be the same on every node. Beyond the name, only the
properties that a guest would notice are compared: the subnet and the MTU.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec import UNSET

from blixard.model.base import Value
from blixard.model.replicated.records import NodeRecord, VmRecord
from blixard.model.syntax.subnet import is_guests
from blixard.model.vm import BUILT_IN_NETWORKS, NAT_NETWORK, NicSpec
from blixard.state.cluster import ClusterState
from blixard.state.indexes.addresses import assigned_addresses
from blixard.state.liveness import unreachable_since
from blixard.state.network.usage import (
    has_gateway,
    have_direct_path,
    networks_on,
    path_blocker,
    unavailable_reason,
)
from blixard.state.vm.addresses import is_free_on


class NetworkRefusal(Value, frozen=True):
    """A reason not to migrate a VM.

    `forcible` is set if the caller can override the refusal: either the migration may still work,
    or the guest would run with a degraded network.
    """

    message: str
    forcible: bool = False


class NetworkVerdict(Value, frozen=True):
    """The refusals of a migration, and the notes to show in its plan and result."""

    refusals: tuple[NetworkRefusal, ...] = ()
    notes: tuple[str, ...] = ()


def check_networks(
    state: ClusterState,
    record: VmRecord,
    source: NodeRecord,
    target: NodeRecord,
    *,
    used_addresses: Collection[str] = (),
    is_running: bool = True,
    is_failover: bool = False,
) -> NetworkVerdict:
    """Check the networks of a VM for a migration from `source` to `target`.

    :param used_addresses: the VM's addresses that are unavailable on the target; see
        `conflicting_addresses`.
    :param is_running: whether the guest is on. A guest that is off has no connections and discovers
        its networks when it boots.
    :param is_failover: whether the VM leaves `source` in a failover.
    """
    nics = record.spec.nics
    ignored_nodes = _ignored_vxlan_nodes(state, source.name, is_failover=is_failover)
    candidates = (
        _network_refusal(state, record, name, source, target, ignored_nodes)
        for name in dict.fromkeys(nic.network for nic in nics)
    )
    refusals = tuple(
        refusal
        for refusal in candidates
        if refusal is not None and (is_running or not refusal.forcible)
    )
    if reason := unavailable_reason(state, target.name, nics):
        refusals += (NetworkRefusal(message=reason, forcible=True),)
    missing_paths = (path_blocker(state, nic.network, target.name, record.uuid) for nic in nics)
    notes = (
        *filter(None, missing_paths),
        *(_dropped_connection_notes(state, nics) if is_running else ()),
        *_address_change_notes(nics, target, used_addresses),
    )
    return NetworkVerdict(refusals=refusals, notes=tuple(dict.fromkeys(notes)))


def conflicting_addresses(state: ClusterState, record: VmRecord, node: str) -> frozenset[str]:
    """Return the VM's addresses that another VM already has on `node`.

    A conflict has two possible causes. Older versions allocated addresses per node, so two nodes
    may have assigned the same address. Or the subnet is too small for all VMs of the cluster.
    """
    addresses = assigned_addresses(record.spec.nics)
    return frozenset(
        address for address in addresses if not is_free_on(state, address, record.uuid, node)
    )


def _ignored_vxlan_nodes(state: ClusterState, source: str, *, is_failover: bool) -> set[str]:
    """Return the nodes whose VMs need not be reachable over VXLAN from a VM's next node.

    A VM may normally move only to a node that can reach the other VMs on its VXLAN networks. But
    VMs leave a failed or drained node one at a time. The VMs that remain there are ignored, because
    they could otherwise prevent the first VM from leaving, and prevent a VM that has left from
    migrating again.
    """
    if not state.networks:
        return set()
    ignored = {
        node
        for node in state.nodes
        if (node in state.cordons or unreachable_since(state, node))
        and not have_direct_path(state, source, node)
    }
    if is_failover or source in state.cordons:
        ignored.add(source)
    return ignored


def _network_refusal(
    state: ClusterState,
    vm: VmRecord,
    name: str,
    source: NodeRecord,
    target: NodeRecord,
    ignored_nodes: Collection[str],
) -> NetworkRefusal | None:
    if name not in (offered := networks_on(state, target)):
        networks = ", ".join(offered)
        message = f"there is no network {name} on node {target.name} (networks: {networks})"
        return NetworkRefusal(message=message)
    if reason := path_blocker(state, name, target.name, vm.uuid, ignored_nodes):
        return NetworkRefusal(message=reason)
    if name in BUILT_IN_NETWORKS or name in state.networks:
        return None
    if source.mtus is UNSET or target.mtus is UNSET or name not in source.mtus:
        return None  # an old node record has no MTUs
    source_mtu, target_mtu = source.mtus[name], target.mtus.get(name)
    if target_mtu is None:
        message = (
            f"the bridge of network {name} did not exist when blixardd started on node "
            f"{target.name}: create the bridge, and restart blixardd on that node"
        )
    elif target_mtu < source_mtu:
        message = (
            f"network {name} has an MTU of {target_mtu} on node {target.name} and {source_mtu} on "
            "node "
            f"{source.name}: the guest's larger packets would be dropped"
        )
    else:
        return None
    return NetworkRefusal(message=message, forcible=True)


def _dropped_connection_notes(state: ClusterState, nics: tuple[NicSpec, ...]) -> Iterator[str]:
    for nic in nics:
        if nic.network in BUILT_IN_NETWORKS:
            yield f"open connections on network {nic.network} will be dropped"
        elif has_gateway(state, nic.network):
            yield f"open connections through the gateway of network {nic.network} will be dropped"


def _address_change_notes(
    nics: tuple[NicSpec, ...], target: NodeRecord, used_addresses: Collection[str]
) -> Iterator[str]:
    for nic in nics:
        if nic.network != NAT_NETWORK:
            continue
        if not nic.address:
            yield (
                f"the address of interface {nic.mac} may change, because each node assigns it "
                "locally"
            )
        elif target.nat_subnet and not is_guests(target.nat_subnet, nic.address):
            yield (
                f"the address {nic.address} will change: network nat uses subnet "
                f"{target.nat_subnet} on node {target.name}"
            )
        elif nic.address in used_addresses:
            yield f"the address {nic.address} will change: another VM uses it on node {target.name}"
