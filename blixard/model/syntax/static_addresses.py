"""Validates the static addresses and gateways of an interface, without the cluster's state."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import (
    IPv4Address,
    IPv4Interface,
    IPv4Network,
    IPv6Address,
    IPv6Interface,
    IPv6Network,
    ip_address,
    ip_interface,
)

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import invalid
from blixard.model.syntax.rule import Rule, if_given
from blixard.model.vm import NicSpec

ADDRESSES_MAX = 4
_GATEWAYS_MAX = 2
_SHOWN_CHARACTERS = 50


def _parse(text: str) -> IPv4Interface | IPv6Interface | None:
    """Parse a unicast address with an optional prefix length."""
    try:
        parsed = ip_interface(text)
    except ValueError:
        return None
    ip = parsed.ip
    is_mapped = isinstance(ip, IPv6Address) and ip.ipv4_mapped is not None
    is_special = ip.is_unspecified or ip.is_loopback or ip.is_multicast or is_mapped
    return None if is_special or "%" in text else parsed


def _check_addresses(texts: tuple[str, ...], field: str) -> None:
    if len(texts) > ADDRESSES_MAX:
        raise invalid(field, f"too many addresses ({len(texts)}): at most {ADDRESSES_MAX}")
    for text in texts:
        address = _parse(text)
        if address is None or "/" not in text or not address.network.prefixlen:
            raise invalid(
                field,
                f"{text[:_SHOWN_CHARACTERS]!r} is not an address with a prefix length, such as "
                "192.0.2.21/24 or 2001:db8::21/64",
            )
        _check_host(address.ip, address.network, field)


def _check_host(
    ip: IPv4Address | IPv6Address, subnet: IPv4Network | IPv6Network, field: str
) -> None:
    reserved = {subnet[0], subnet[-1]} if ip.version == 4 else {subnet[0]}
    if subnet.num_addresses > 2 and ip in reserved:
        raise invalid(field, f"{ip} is not a host's address in the subnet {subnet}")


def _check_gateways(texts: tuple[str, ...], field: str) -> None:
    for text in texts[:_GATEWAYS_MAX]:
        if _parse(text) is None or "/" in text:
            shown = text[:_SHOWN_CHARACTERS]
            raise invalid(field, f"{shown!r} is not an address such as 192.0.2.1 or fe80::1")
    if len({":" in text for text in texts}) < len(texts):
        raise invalid(field, "give at most one gateway for IPv4 and one for IPv6")


RULES: Mapping[str, Rule] = {
    "static_addresses": if_given(Rule(_check_addresses, {"maxItems": ADDRESSES_MAX})),
    "gateways": if_given(Rule(_check_gateways, {"maxItems": _GATEWAYS_MAX})),
}


def check_gateways_reachable(nic: NicSpec, field: str) -> None:
    """Raise INVALID_ARGUMENT for a gateway that the interface cannot reach. Check `RULES` first."""
    addresses = [ip_interface(text) for text in nic.static_addresses or ()]
    for gateway in map(ip_address, nic.gateways or ()):
        own = [address for address in addresses if address.version == gateway.version]
        if not own and nic.address and gateway.version == 4:
            raise invalid(
                field,
                f"{gateway} needs a static IPv4 address, but {nic.address} lacks a prefix length: "
                f"write for example {nic.address}/24",
            )
        if not own:
            raise invalid(field, f"{gateway} needs a static IPv{gateway.version} address")
        if any(gateway == address.ip for address in own):
            raise invalid(field, f"{gateway} is the interface's own address")
        if gateway.version == 4:  # The first address of an IPv6 subnet does reach its routers.
            for address in own:
                _check_host(gateway, address.network, field)
        # With any other prefix length, a gateway outside the subnet is probably a typing error.
        has_no_subnet = any(address.network.num_addresses == 1 for address in own)
        if str(gateway) in nic.on_link_gateways and not has_no_subnet:
            raise invalid(
                field,
                f"{gateway} is outside the interface's subnet {own[0].network}: if the gateway is "
                f"right, give the address as {own[0].ip}/{gateway.max_prefixlen}, or write a "
                "network_config",
            )


def canonical(nic: NicSpec) -> NicSpec:
    """Return a valid interface with the one spelling in which its addresses are stored."""
    addresses = tuple(str(ip_interface(text)) for text in nic.static_addresses or ())
    gateways = tuple(str(ip_address(text)) for text in nic.gateways or ())
    return replace(nic, static_addresses=addresses or UNSET, gateways=gateways or UNSET)
