"""Lists the networks that a node offers to guests, and the bridge behind each network."""

from __future__ import annotations

import ipaddress

import msgspec

from blixard.model.vm import BUILT_IN_NETWORKS, NAT_NETWORK, USER_NETWORK

__all__ = ["BUILT_IN_ONLY", "NAT_NETWORK", "USER_NETWORK", "NetworkTable"]


class NetworkTable(msgspec.Struct, frozen=True, kw_only=True):
    """The networks that a :class:`blixard.hypervisor.contract.backend.Nic` can refer to.

    :param bridges: maps the name of each configured network to the host's bridge.
    :param nat_name: name of the libvirt network behind ``nat``, and of its bridge: at most 15
        characters.
    :param nat_subnet: the IPv4 subnet of ``nat``, without host bits, /29 or larger. The host has
        the first address, and guests get the others by DHCP.
    """

    bridges: dict[str, str] = {}
    nat_name: str = "blixard-nat"
    nat_subnet: str = "192.168.147.0/24"

    @property
    def names(self) -> tuple[str, ...]:
        """The built-in networks, then the configured ones by name."""
        return (*BUILT_IN_NETWORKS, *sorted(self.bridges))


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
