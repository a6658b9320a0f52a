"""Derives from the replicated state what a node needs to provide the cluster networks.

A cluster network is a guest network that is defined for all nodes in the replicated state, such as
a VLAN or a VXLAN.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

from blixard.hypervisor.networks.table import ClusterNetwork, ClusterNetworks, Reservation
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import NicSpec
from blixard.state.cluster import ClusterState
from blixard.state.network.usage import have_direct_path


class _Attachment(NamedTuple):
    """A VM's interfaces on cluster networks, and the nodes on which its guest may run."""

    name: str
    nics: tuple[NicSpec, ...]
    nodes: frozenset[str]


class ClusterNetworkView:
    """Returns the cluster networks for the newest state. May be called from any thread.

    The result is the same object until something changes that affects a network. Most state changes
    are a status report of one VM, so a call reads only the VMs that have changed.
    """

    def __init__(self, node: str, state: Callable[[], ClusterState]) -> None:
        self._node, self._state = node, state
        self._lock = threading.Lock()
        self._vms: object = None
        self._attachments: dict[str, _Attachment] = {}
        self._tables: tuple[object, ...] = ()
        self._protected: tuple[str, ...] = ()
        self._protected_sources: tuple[object, ...] = ()
        self._result = ClusterNetworks()

    def __call__(self) -> ClusterNetworks:
        with self._lock:
            state = self._state()
            self._refresh_protected(state)
            tables = (state.cluster_id, state.networks, state.members, self._protected)
            if self._refresh_attachments(state) or tables != self._tables:
                self._tables, result = tables, self._build(state)
                if result != self._result:
                    self._result = result
            return self._result

    def _refresh_protected(self, state: ClusterState) -> None:
        sources = (state.networks, state.members, state.nodes, state.bmcs, state.pools)
        if state.networks and sources != self._protected_sources:
            self._protected_sources, self._protected = sources, protected_destinations(state)

    def _refresh_attachments(self, state: ClusterState) -> bool:
        if not (state.networks or self._attachments):
            self._vms = None
            return False
        written = state.vm_writes.changed_between(self._vms, state.vms)
        self._vms, changed = state.vms, False
        for uuid in (*self._attachments, *state.vms) if written is None else written:
            old, new = self._attachments.pop(uuid, None), _attachment(state, state.vms.get(uuid))
            if new is not None:
                self._attachments[uuid] = new
            changed |= new != old
        return changed

    def _build(self, state: ClusterState) -> ClusterNetworks:
        if not state.last_network_number:
            return ClusterNetworks(cluster_id=state.cluster_id)
        hosts = tunnel_hosts(state, self._node)
        own_host = hosts.pop(self._node, "")
        reservations: dict[str, list[Reservation]] = defaultdict(list)
        nodes: dict[str, set[str]] = defaultdict(set)
        for attachment in self._attachments.values():
            for nic in attachment.nics:
                nodes[nic.network] |= attachment.nodes
                if nic.address:
                    reservation = Reservation(nic.mac, nic.address, attachment.name)
                    reservations[nic.network].append(reservation)
        by_name = {
            name: ClusterNetwork(
                record=record,
                reservations=tuple(sorted(reservations[name])),
                peers=tuple(sorted(hosts[node] for node in nodes[name] & hosts.keys())),
                protected=self._protected if record.spec.gateway else (),
            )
            for name, record in state.networks.items()
        }
        return ClusterNetworks(
            by_name=by_name,
            cluster_id=state.cluster_id,
            last_number=state.last_network_number,
            own_host=own_host,
            trusted_hosts=tuple(sorted(hosts.values())),
        )


def protected_destinations(state: ClusterState) -> tuple[str, ...]:
    """Return the IPv4 addresses, subnets and host names that no gateway routes to."""
    endpoints = (
        *(address for member in state.members.values() for address in member.addresses),
        *(bmc.settings.address for bmc in state.bmcs.values()),
        *(monitor for pool in state.pools.values() for monitor in pool.spec.ceph_monitors or ()),
    )
    destinations = {
        # More than one colon means an IPv6 address, which a gateway does not route.
        *(endpoint.partition(":")[0] for endpoint in endpoints if endpoint.count(":") <= 1),
        *(network.spec.subnet for network in state.networks.values()),
        *(node.nat_subnet or "" for node in state.nodes.values()),
    }
    return tuple(sorted(destinations - {""}))


def tunnel_hosts(state: ClusterState, node: str) -> dict[str, str]:
    """Return the address or name of `node`, and of each node that its tunnels can reach."""
    return {
        member.name: member.address.rpartition(":")[0].strip("[]")
        for member in state.members.values()
        if member.address and not member.is_witness and have_direct_path(state, node, member.name)
    }


def _attachment(state: ClusterState, vm: VmRecord | None) -> _Attachment | None:
    if vm is None or not (nics := [nic for nic in vm.spec.nics if nic.network in state.networks]):
        return None
    # Include a migration's target, because the guest resumes there before this node's state records
    # the VM's new node.
    operation = state.operations.get(vm.moving) if vm.moving else None
    ends = () if operation is None else (operation.source, operation.target)
    return _Attachment(vm.name, tuple(nics), frozenset({vm.node, *ends}))


def changed_networks(old: ClusterNetworks, new: ClusterNetworks) -> set[str]:
    """Return the names of the networks that the host must update."""
    return {
        name
        for name, network in new.by_name.items()
        if network != old.by_name.get(name) or new.own_host != old.own_host
    }
