"""Builds the nftables rules that isolate the tap devices of tenants' guests. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import IPv4Network, IPv6Address, collapse_addresses

from blixard.hypervisor.security_groups.taps import Gateway
from blixard.model.syntax.subnet import hosts_address

Sets = dict[str, tuple[str, list[str]]]
"""The declaration and the elements of each set, by name."""

_TARGET = "@th,64,128"
"""The address that a neighbour advertisement claims. nft 1.0.6 has no name for the field."""
_ADVERT = "icmpv6 type nd-neighbor-advert"


def taken_sets(name: str, addresses: Collection[str]) -> Sets:
    """Return the sets that hold a network's taken addresses."""
    ipv4, ipv6 = _by_version(addresses)
    return {
        f"{name}_ip": ("type ipv4_addr;", ipv4),
        f"{name}_ip6": ("type ipv6_addr;", ipv6),
        f"{name}_targets": (f"typeof {_TARGET};", _as_numbers(ipv6)),
    }


def address_rules(name: str, usable: Collection[str], gateways: Iterable[Gateway]) -> Iterator[str]:
    """Yield the rules that drop a guest's frames from a taken address or from a gateway's.

    :param name: as given to `taken_sets`.
    :param usable: the addresses and IPv4 subnets that the guest may use although they are taken.
    """
    ipv4, ipv6 = _by_version(usable)
    ipv4 = list(map(str, collapse_addresses(map(IPv4Network, ipv4))))
    for field in ("ip saddr", "arp saddr ip"):
        yield f"{field} @{name}_ip {_except(field, ipv4)} counter drop"
    yield f"ip6 saddr @{name}_ip6 {_except('ip6 saddr', ipv6)} counter drop"
    yield f"{_ADVERT} {_TARGET} @{name}_targets {_except(_TARGET, _as_numbers(ipv6))} counter drop"
    for address, mac in gateways:
        if mac:
            yield f"ether saddr {mac} counter drop"
        if ":" in address:
            yield f"ip6 saddr {address} counter drop"
            yield f"{_ADVERT} {_TARGET} {_as_numbers([address])[0]} counter drop"
        else:
            yield from (f"{field} {address} counter drop" for field in ("ip saddr", "arp saddr ip"))


def separation_rules(
    tenants: Mapping[int, str], separated: Collection[int], subnet: str
) -> dict[str, list[str]]:
    """Return the rules that separate the tenants on nat, by hook.

    :param tenants: the tenant of each tap device on nat, as far as it is known.
    :param separated: the devices that exchange frames only with their own tenant and the host.
    """
    if not separated:
        return {}
    devices = _set(separated)
    forward = [f"iif != {devices} oif != {devices} accept"]
    for tenant in sorted({tenants[index] for index in separated}):
        own = _set(index for index, other in tenants.items() if other == tenant)
        forward.append(f"iif {own} oif {own} accept")
    rules = {"forward": [*forward, "counter drop"]}
    if subnet:  # The host would also route between two guests.
        host = hosts_address(subnet)
        rules["input"] = [f"iif {devices} ip daddr {subnet} ip daddr != {host} counter drop"]
        rules["output"] = [f"oif {devices} ip saddr {subnet} ip saddr != {host} counter drop"]
    return rules


def _by_version(addresses: Collection[str]) -> tuple[list[str], list[str]]:
    return [ip for ip in addresses if ":" not in ip], [ip for ip in addresses if ":" in ip]


def _as_numbers(addresses: Iterable[str]) -> list[str]:
    return [hex(int(IPv6Address(address))) for address in addresses]


def _except(field: str, values: Collection[str]) -> str:
    return f"{field} != {{ {', '.join(values)} }}" if values else ""


def _set(indexes: Iterable[int]) -> str:
    return f"{{ {', '.join(map(str, sorted(indexes)))} }}"
