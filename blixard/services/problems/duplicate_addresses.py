"""Finds VMs that share an address: in their interfaces after a catch-up, or in their guests.

Pure.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from blixard.cloud_init.network import RENEW_MACHINE_ID
from blixard.hypervisor.contract.network import USER_NETWORK_ADDRESS
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import NAT_NETWORK, USER_NETWORK, VmState
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names
from blixard.state.cluster import ClusterState
from blixard.state.vm.static_addresses import is_same_segment


def shared_addresses(facts: Facts) -> Iterator[Problem]:
    """Report each VM separately, because the VMs can belong to different tenants."""
    state = facts.state
    networks_by_address = _first_addresses(state)
    for vm in state.visible_vms():
        if state.catch_up and (addresses := set(_duplicates(state, vm))):
            yield Problem(
                kind=ProblemKind.DUPLICATE_ADDRESS,
                subject=f"vm/{vm.name}",
                severity=Severity.WARNING,
                summary=f"VM {vm.name} shares {join_names(addresses)} with another VM",
                detail="the guests can disturb each other, and a restore of either VM can fail",
                remedy="change the address in the interfaces of either VM",
                tenant=vm.owner,
            )
        elif (first := _first_address(vm)) and _is_shared(state, first, networks_by_address):
            yield Problem(
                kind=ProblemKind.DUPLICATE_ADDRESS,
                subject=f"vm/{vm.name}",
                severity=Severity.WARNING,
                summary=f"VM {vm.name} shares {first.ip} with another VM",
                detail=f"connections on network {first.network} can reach the wrong guest",
                remedy=(
                    "change the address of either VM. If one guest is a copy of the other and "
                    f"uses DHCP: {RENEW_MACHINE_ID}"
                ),
                tenant=vm.owner,
            )


class _FirstAddress(NamedTuple):
    ip: str
    network: str


def _first_address(vm: VmRecord) -> _FirstAddress | None:
    """Return the address by which a running guest is reached, unless the cluster has assigned it.

    An address that guests share on purpose, as with keepalived, comes after their own addresses.
    """
    if vm.report.state is not VmState.RUNNING or not vm.report.addresses:
        return None
    ip = vm.report.addresses[0]
    nics = [nic for nic in vm.spec.nics if nic.network != USER_NETWORK]
    if not nics or any(nic.address == ip for nic in nics):
        return None
    if ip == USER_NETWORK_ADDRESS and len(nics) < len(vm.spec.nics):
        return None
    network = next((nic for nic in nics if ip in nic.static_ips), nics[0]).network
    return None if network == NAT_NETWORK else _FirstAddress(ip, network)


def _first_addresses(state: ClusterState) -> Mapping[str, Counter[str]]:
    """Count the guests of all tenants by first address and network."""
    counts = defaultdict[str, Counter[str]](Counter)
    for first in filter(None, map(_first_address, state.vms.values())):
        counts[first.ip][first.network] += 1
    return counts


def _is_shared(
    state: ClusterState, first: _FirstAddress, networks_by_address: Mapping[str, Counter[str]]
) -> bool:
    counts = networks_by_address[first.ip].items()
    return sum(n for network, n in counts if is_same_segment(state, first.network, network)) > 1


def _duplicates(state: ClusterState, vm: VmRecord) -> Iterator[str]:
    for nic in vm.spec.nics:
        if len(state.macs.get(nic.mac, ())) > 1:
            yield nic.mac
        # Each node has its own `nat` network, on which VMs of different nodes may share an address.
        if nic.address and nic.network in state.networks:
            users = state.addresses.get(nic.address, ())
            if len(users) > 1:
                yield nic.address
