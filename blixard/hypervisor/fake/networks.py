"""Simulates the networks of the fake backend. Nothing is connected; only leases are computed."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from blixard.hypervisor.contract.backend import Nic
from blixard.hypervisor.contract.network import USER_NETWORK_ADDRESS
from blixard.hypervisor.networks.table import NAT_NETWORK, USER_NETWORK, NetworkTable
from blixard.model.errors import BlixardError, Code
from blixard.model.syntax.subnet import in_turn, is_guests


def check_bridges(
    nics: Sequence[Nic], networks: NetworkTable, has_bridge: Callable[[str], bool]
) -> None:
    """Raise FAILED_PRECONDITION for a NIC on a bridge that the host lacks."""
    for index, nic in enumerate(nics):
        bridge = networks.host_bridge(nic.network)
        if bridge and not has_bridge(bridge):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"network {nic.network!r} uses the bridge {bridge!r}, which does not exist on "
                "this host",
                field=f"nics.{index}.network",
            )


def guest_addresses(nics: Sequence[Nic], networks: NetworkTable) -> tuple[str, ...]:
    """Return the addresses that a running guest would get from DHCP, in NIC order."""
    addresses = []
    for nic in nics:
        if nic.network == USER_NETWORK:
            addresses.append(USER_NETWORK_ADDRESS)
        elif nic.network == NAT_NETWORK:
            addresses.append(_lease_address(nic, networks.nat_subnet))
        elif nic.address:
            addresses.append(nic.address)
    return tuple(dict.fromkeys(addresses))


def leases(nics: Sequence[Nic], networks: NetworkTable) -> dict[str, str]:
    """Return the leased address of each NIC on the nat network, by MAC."""
    on_nat = (nic for nic in nics if nic.network == NAT_NETWORK)
    return {nic.mac: _lease_address(nic, networks.nat_subnet) for nic in on_nat}


def mtus(networks: NetworkTable, has_bridge: Callable[[str], bool]) -> dict[str, int]:
    """Return the MTU of each network whose bridge exists."""
    return {name: 1500 for name, bridge in networks.bridges.items() if has_bridge(bridge)}


def _lease_address(nic: Nic, subnet: str) -> str:
    """Return the address that dnsmasq would lease, assuming that no other guest has it."""
    if nic.address and is_guests(subnet, nic.address):
        return nic.address
    return next(in_turn(subnet, nic.mac))
