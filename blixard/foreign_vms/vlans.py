"""Finds a network for an imported NIC, with the same VLANs as on the NIC's old host."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from blixard.foreign_vms.machine import ForeignNic, Machine
from blixard.model.errors import BlixardError
from blixard.model.network import VLAN_MAX, NetworkSpec
from blixard.model.syntax.vlans import parse_vlans, vlan_ranges
from blixard.model.vm import NicSpec


def keep_vlans(
    machine: Machine, nics: Sequence[NicSpec], networks: Iterable[NetworkSpec]
) -> tuple[NicSpec, ...]:
    """Connect each VLAN-tagged NIC to the network with the same VLANs, if there is one.

    If several networks match, the network whose bridge has the same name as the NIC's old bridge is
    chosen. If several networks still match, the NIC is left unchanged, because the networks
    may lead to different switches.

    :param nics: the new VM's NICs, one for each connected NIC of the original VM, `machine`.
    :param networks: the networks that the new VM may use.
    """
    networks = tuple(networks)
    connected = (card for card in machine.cards if card.connected)
    kept = []
    for card, nic in zip(connected, nics, strict=True):
        vlans = _vlans(card)
        matches = [network for network in networks if (network.vlan, network.trunk) == vlans]
        matches = [network for network in matches if network.bridge == card.bridge] or matches
        kept.append(replace(nic, network=matches[0].name) if len(matches) == 1 else nic)
    return tuple(kept)


def creation_hint(card: ForeignNic) -> str:
    """Return how to create a network with the VLANs of a NIC; '' for an untagged NIC."""
    if (vlans := _vlans(card)) is None:
        return ""
    options = zip(("--vlan", "--trunk"), vlans, strict=True)
    tags = " ".join(f"{option} {value}" for option, value in options if value)
    return f"blixard network create NAME --bridge BRIDGE {tags}"


def _vlans(card: ForeignNic) -> tuple[int, str] | None:
    """Return the NIC's VLAN and trunk in canonical form; None if they are absent or invalid."""
    try:
        vlan, trunk = int(card.vlan or 0), ",".join(vlan_ranges(parse_vlans(card.trunk)))
    except (ValueError, BlixardError):
        return None
    return (vlan, trunk) if (vlan or trunk) and 0 <= vlan <= VLAN_MAX else None
