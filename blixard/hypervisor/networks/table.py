"""Lists the networks that a node offers to guests, and the bridge behind each network.

A cluster network is a guest network that is defined for all nodes in the replicated state, such as
a VLAN or a VXLAN.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec

from blixard.hypervisor.networks.security_policy import Enforcer
from blixard.hypervisor.networks.uplinks import UplinkMonitor
from blixard.model.network import NetworkRecord
from blixard.model.vm import BUILT_IN_NETWORKS, NAT_NETWORK, USER_NETWORK

__all__ = ["BUILT_IN_ONLY", "NAT_NETWORK", "USER_NETWORK", "NetworkTable"]


class Reservation(NamedTuple):
    """An interface's address, and the name of its VM."""

    mac: str
    address: str
    name: str


class ClusterNetwork(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster network, with everything that one host needs to provide it.

    :param reservations: the interfaces on all nodes that have an address on the network.
    :param peers: the addresses or names of the other hosts that get the network's broadcasts.
    :param protected: the addresses, subnets and host names that the gateway never routes to.
    """

    record: NetworkRecord
    reservations: tuple[Reservation, ...] = ()
    peers: tuple[str, ...] = ()
    protected: tuple[str, ...] = ()


class ClusterNetworks(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster networks as one node sees them.

    :param last_number: the number of the newest network whose creation this node has applied, even
        if that network was deleted since. Networks are numbered in the order of their creation.
    :param own_host: the address or name at which the other nodes reach this host.
    :param trusted_hosts: the addresses or names of the hosts that may send VXLAN packets.
    """

    by_name: Mapping[str, ClusterNetwork] = {}
    cluster_id: str = ""
    last_number: int = 0
    own_host: str = ""
    trusted_hosts: tuple[str, ...] = ()


class ClusterNetworkSource:
    """Lets the daemon supply the cluster networks after a backend and its table were built."""

    def __init__(self) -> None:
        self._read: Callable[[], ClusterNetworks] = ClusterNetworks

    def use(self, read: Callable[[], ClusterNetworks]) -> None:
        """Read the cluster networks from `read` from now on."""
        self._read = read

    def __call__(self) -> ClusterNetworks:
        return self._read()


class NetworkTable(msgspec.Struct, frozen=True, kw_only=True):
    """The networks that a :class:`blixard.hypervisor.contract.backend.Nic` can refer to.

    :param bridges: maps the name of each configured network to the host's bridge.
    :param nat_name: name of the libvirt network behind ``nat``, and of its bridge: at most 15
        characters.
    :param nat_subnet: the IPv4 subnet of ``nat``, without host bits, /29 or larger. The host has
        the first address, and guests get the others by DHCP.
    :param cluster: returns the current cluster networks, which take precedence over `bridges`.
    :param security_groups: filters the interfaces of the VMs that are in security groups.
    :param uplinks: finds the host's bridges that have lost their uplink.
    :param ignored_checks: the value of the setting ``node.ignored_checks``.
    """

    bridges: dict[str, str] = {}
    nat_name: str = "blixard-nat"
    nat_subnet: str = "192.168.147.0/24"
    cluster: Callable[[], ClusterNetworks] = ClusterNetworks
    security_groups: Enforcer = Enforcer()
    uplinks: UplinkMonitor | None = None
    ignored_checks: frozenset[str] = frozenset()

    @property
    def names(self) -> tuple[str, ...]:
        """The built-in networks, then the configured and cluster networks by name."""
        return (*BUILT_IN_NETWORKS, *sorted({*self.bridges, *self.cluster().by_name}))

    def host_bridge(self, name: str) -> str:
        """Return the host's own bridge that a network uses, or '' if the network uses none."""
        network = self.cluster().by_name.get(name)
        return self.bridges.get(name, "") if network is None else network.record.spec.bridge


BUILT_IN_ONLY = NetworkTable()


def colliding_route(subnet: str, own_interface: str, routes: str) -> str:
    """Return the first host route that overlaps `subnet`, as ``10.0.0.0/8 dev eth0``; or ''.

    The default route overlaps everything and does not count, nor do routes of `own_interface`.

    :param routes: the text of /proc/net/route (proc(5)): addresses as little-endian hexadecimals.
    """
    guest_network = ipaddress.IPv4Network(subnet)
    for line in routes.splitlines()[1:]:
        interface, destination, *rest = line.split()
        if interface == own_interface:
            continue
        network = ipaddress.IPv4Network(
            (_parse_hex_address(destination), _parse_hex_address(rest[5]))
        )
        if network.prefixlen and network.overlaps(guest_network):
            return f"{network} dev {interface}"
    return ""


def _parse_hex_address(text: str) -> str:
    return str(ipaddress.IPv4Address(int.from_bytes(bytes.fromhex(text), "little")))
