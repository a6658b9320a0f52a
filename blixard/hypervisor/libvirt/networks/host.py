"""Prepares the host's networks before a guest uses them.

Every function blocks, may raise libvirtError, and is idempotent. The built-in network ``nat`` is a
transient libvirt network whose metadata names this backend as its owner. The network is created
when a guest needs it and lasts until the host reboots; libvirt never starts it automatically.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import libvirt

from blixard.hypervisor.libvirt.connection.errors import (
    is_no_network,
    is_wrong_state,
    suppress_errors,
)
from blixard.hypervisor.libvirt.networks import cluster
from blixard.hypervisor.libvirt.networks.dhcp import create_hosts_file, update_reservations
from blixard.hypervisor.libvirt.xml.network import CLUSTER_NETWORK_PREFIX, nat_xml, read_network
from blixard.hypervisor.libvirt.xml.nics import BRIDGE, NETWORK, USER, NicDefinition
from blixard.hypervisor.networks.table import NetworkTable, colliding_route
from blixard.model.errors import BlixardError, Code

_INTERFACES = Path("/sys/class/net")


def prepare(
    connect: Any,
    nics: Iterable[NicDefinition],
    table: NetworkTable,
    owner: str,
    addresses: Mapping[str, str],
    *,
    all_macs: Sequence[str] = (),
) -> None:
    """Ensure that each NIC's network exists and that DHCP reserves `addresses`, by MAC.

    Raises FAILED_PRECONDITION if a bridge is missing, a network cannot be created, or the NICs'
    security groups cannot be enforced.

    :param all_macs: the MACs of all the VM's NICs if `nics` is a subset, to number a NIC in errors.
    """
    nics = tuple(nics)
    has_user_nic = any(nic.kind == USER for nic in nics)
    table.security_groups.prepare({nic.mac for nic in nics}, has_user_nic=has_user_nic)
    for index, nic in enumerate(nics):
        if nic.kind == BRIDGE:
            _check_bridge(all_macs.index(nic.mac) if all_macs else index, nic.source, table)
        elif nic.kind == NETWORK and nic.source == table.nat_name:
            _ensure_nat(connect, table, owner)
        elif nic.kind == NETWORK and nic.source.startswith(CLUSTER_NETWORK_PREFIX):
            cluster.ensure(connect, nic.source, table, owner)
    update_reservations(connect, table.nat_name, owner, addresses)


def check_security_groups(uuid: str, nics: Iterable[NicDefinition], table: NetworkTable) -> None:
    """Raise FAILED_PRECONDITION if the VM's security groups cannot filter one of these NICs."""
    table.security_groups.check_nics(uuid, {nic.mac: nic.kind != USER for nic in nics})


def list_leases(connect: Any, /, *, name: str) -> dict[str, tuple[str, ...]]:
    """Return the DHCP leases of the libvirt network `name` and of the cluster networks, by MAC."""
    leases: dict[str, set[str]] = {}
    for active in connect.listNetworks():
        if active == name or active.startswith(CLUSTER_NETWORK_PREFIX):
            with suppress_errors(is_wrong_state, is_no_network):
                for lease in connect.networkLookupByName(active).DHCPLeases():
                    leases.setdefault(lease["mac"], set()).add(lease["ipaddr"])
    return {mac: tuple(sorted(addresses)) for mac, addresses in leases.items()}


def describe_host_networks(
    connect: Any, /, *, table: NetworkTable, owner: str
) -> tuple[str, dict[str, int]]:
    """Return the subnet of ``nat``, and the MTU of each configured network whose bridge exists.

    If ``nat`` exists, it keeps the subnet that it was created with, even if the setting
    ``vm.nat_subnet`` has changed.
    """
    network = cluster.find_network(connect, table.nat_name)
    definition = None if network is None else read_network(network.XMLDesc())
    subnet = (
        definition.subnet
        if definition is not None and definition.owner == owner
        else table.nat_subnet
    )
    mtus = {name: _mtu(bridge) for name, bridge in sorted(table.bridges.items())}
    return subnet, {name: mtu for name, mtu in mtus.items() if mtu}


def _mtu(bridge: str) -> int:
    try:
        return int((_INTERFACES / bridge / "mtu").read_text())
    except OSError:
        return 0


def _check_bridge(index: int, bridge: str, table: NetworkTable) -> None:
    if (_INTERFACES / bridge / "bridge").is_dir():
        return
    network = next((name for name in table.names if table.host_bridge(name) == bridge), "?")
    remedy = f"correct [networks.{network}] in the configuration"
    if network in table.cluster().by_name:
        remedy = "limit the network to other nodes"
    problem = "is not a bridge" if (_INTERFACES / bridge).exists() else "does not exist"
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"network {network!r} uses the bridge {bridge!r}, which {problem} on host "
        f"{socket.gethostname()}: create the bridge, or {remedy}",
        field=f"nics.{index}.network",
    )


def _ensure_nat(connect: Any, table: NetworkTable, owner: str) -> None:
    network = cluster.find_network(connect, table.nat_name)
    if network is not None:
        _check_managed(network, table, owner)
        return
    route = colliding_route(table.nat_subnet, table.nat_name, cluster.ROUTES.read_text())
    if route:
        raise _nat_error(
            f"{table.nat_subnet} overlaps the host's route {route}: set vm.nat_subnet to an "
            "unused subnet"
        )
    if (_INTERFACES / table.nat_name).exists():
        raise _nat_error(
            f"the host has an interface {table.nat_name} that Blixard does not manage: remove the "
            "interface, or set vm.nat_network to another name"
        )
    xml = nat_xml(table, owner, str(create_hosts_file(connect, table.nat_name, owner)))
    try:
        connect.networkCreateXMLFlags(xml, libvirt.VIR_NETWORK_CREATE_VALIDATE)
    except libvirt.libvirtError as error:
        if cluster.find_network(connect, table.nat_name) is not None:
            return  # a concurrent start of another guest created the network
        if "dnsmasq" in str(error):
            raise _nat_error(
                f"the network requires dnsmasq: apt-get install dnsmasq-base ({error})"
            ) from error
        raise _nat_error(f"libvirt failed to create the network: {error}") from error


def _check_managed(network: Any, table: NetworkTable, owner: str) -> None:
    network_owner = read_network(network.XMLDesc()).owner
    if network_owner != owner or not network.isActive():
        problem = (
            "is not managed by Blixard"
            if network_owner is None
            else f"belongs to node {network_owner!r}"
        )
        if network_owner == owner:
            problem = "is not active"
        raise _nat_error(
            f"the libvirt network {table.nat_name!r} {problem}, so it was left unchanged: remove "
            f"it (virsh net-destroy {table.nat_name}; virsh net-undefine {table.nat_name}), or set "
            "vm.nat_network to another name"
        )


def _nat_error(problem: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"network 'nat' is not available on host {socket.gethostname()}: {problem}",
        field="nics",
    )
