"""Parses the interfaces that a guest agent reports and matches them to the VM's NICs. No I/O.

Source: qga/qapi-schema.json of QEMU (guest-network-get-interfaces).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set

import msgspec

INTERFACES_COMMAND = "guest-network-get-interfaces"


class Address(msgspec.Struct, frozen=True, rename="kebab"):
    """One address of an interface."""

    ip_address: str = ""


class Interface(msgspec.Struct, frozen=True, rename="kebab"):
    """A guest interface. Virtual interfaces, such as tunnels, may have no hardware address."""

    hardware_address: str = ""
    ip_addresses: tuple[Address, ...] = ()


def nic_addresses(interfaces: Sequence[Interface], macs: Set[str]) -> Iterator[str]:
    """Yield the IP addresses of the VM's NICs.

    A bridge or bond over a NIC has the NIC's MAC address, and so is included. Addresses of
    containers and of ``lo`` are omitted, because they are meaningless outside the guest.

    :param macs: the NICs' MAC addresses, in lower case.
    """
    for interface in interfaces:
        if interface.hardware_address.lower().replace("-", ":") in macs:
            yield from (address.ip_address for address in interface.ip_addresses)
