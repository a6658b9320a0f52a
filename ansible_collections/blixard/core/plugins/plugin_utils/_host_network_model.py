# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""The devices that an inventory describes, and the IP configuration of a device."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from ipaddress import ip_address, ip_interface, ip_network
from typing import NamedTuple

from ansible.module_utils.common.validation import check_type_bool, check_type_dict, check_type_list

PRIMARY = "primary"
DEFAULT_ROUTES = {4: "0.0.0.0/0", 6: "::/0"}
_COMMON_OPTIONS = {"name", "type", "mtu", "addresses", "dhcp", "gateway", "routes", "dns", "accept_ra", "ipv6", "networkd"}
_REQUIRED_OPTIONS = {"bridge": {"ports"}, "bond": {"ports", "mode"}, "vlan": {"parent", "id"}, "nic": set()}
_OTHER_OPTIONS = {"bridge": {"vlans", "stp"}, "bond": {"hash_policy", "lacp_rate", "primary"}, "vlan": set(), "nic": set()}
_RESERVED_NAMES = re.compile(r"primary|lo|vnet.*|bx[nvau]\d+|blixard-.*|[.\d]+")
# The role derives these settings from its own options, and checks the host against those options.
DERIVED_SETTINGS = re.compile(
    r"(Match|NetDev)\..*|Link\.(Name|NamePolicy|MTUBytes)|Network\.(Bridge|Bond|VLAN|PrimarySlave)"
    r"|Bridge\.(STP|VLANFiltering)|Bond\.(Mode|TransmitHashPolicy|LACPTransmitRate)|VLAN\.Id"
)

Options = tuple[tuple[str, str], ...]
Section = tuple[str, Options]


class Setting(NamedTuple):
    """A line in a file of systemd-networkd. `file` is the suffix: network, netdev or link."""

    section: str
    key: str
    value: str
    file: str = "network"


# Makes networkd's DHCP client behave like the clients of ifupdown.
DHCP_SETTINGS = (Setting("DHCPv4", "UseDomains", "yes"), Setting("DHCPv4", "UseHostname", "no"))


class Refusal(Exception):
    """The host cannot be changed safely. The message names the cause and the remedy."""


def family(address: str) -> int:
    """Return the IP version of an address or a network."""
    return 6 if ":" in address else 4


@dataclass(frozen=True, order=True)
class Route:
    to: str
    via: str
    """Empty if the destination is directly on the link."""
    options: Options = ()
    """Further settings of networkd's section [Route]."""

    @classmethod
    def parse(cls, to: str, via: str, options: Options = ()) -> Route:
        network = DEFAULT_ROUTES[family(via)] if to == "default" else str(ip_network(to, strict=False))
        is_direct = not via or ip_address(via).is_unspecified
        return cls(network, "" if is_direct else str(ip_address(via)), options)

    @property
    def path(self) -> tuple[str, str]:
        return self.to, self.via

    @property
    def table(self) -> str:
        """Empty for the main routing table."""
        table = dict(self.options).get("Table", "")
        return "" if table in ("main", "254") else table

    @property
    def is_default(self) -> bool:
        return self.to in DEFAULT_ROUTES.values() and not self.table

    def __str__(self) -> str:
        return f"route to {self.to} via {self.via or 'the link'}" + (self.table and f" in table {self.table}")


@dataclass(frozen=True)
class IpConfig:
    addresses: tuple[str, ...] = ()
    dhcp: bool = False
    client_id: str = ""
    """The DHCP client identifier of RFC 4361 in hexadecimal. Empty if the MAC address identifies the client."""
    routes: tuple[Route, ...] = ()
    dns: tuple[str, ...] = ()
    domains: tuple[str, ...] = ()
    accept_ra: bool = False
    link_local: bool = False
    """Whether the device has an IPv6 link-local address."""
    dhcp6: bool = False
    address_options: tuple[tuple[str, Options], ...] = ()
    """Further settings of networkd's section [Address], by address."""
    settings: tuple[Setting, ...] = ()
    """Further settings that move with the addresses."""
    sections: tuple[Section, ...] = ()
    """Repeatable sections that move with the addresses, such as routing rules."""

    @property
    def has_address(self) -> bool:
        return bool(self.addresses) or self.dhcp or self.dhcp6


@dataclass
class Conversion:
    """Collects what the host's files say about one device."""

    ip: IpConfig = IpConfig()
    device_settings: list[tuple[str, Setting]] = field(default_factory=list)
    """Settings that stay with the named device. A bridge's stanza, for example, can configure its port."""
    primary: str = ""
    """The preferred port of the bond that the device is or belongs to."""
    obstacles: list[str] = field(default_factory=list)

    def update(self, **values: object) -> None:
        self.ip = replace(self.ip, **values)

    def add(self, name: str, *items: object) -> None:
        """Append to a field of the IP configuration."""
        self.update(**{name: (*getattr(self.ip, name), *items)})


@dataclass(frozen=True)
class Device:
    """An entry of blixard_host_network, or a NIC that an entry uses. None stands for an omitted option."""

    name: str
    type: str = "nic"
    ports: tuple[str, ...] = ()
    parent: str | None = None
    id: int | None = None
    mode: str | None = None
    hash_policy: str | None = None
    lacp_rate: str | None = None
    primary: str | None = None
    vlans: tuple[str, ...] | None = None
    stp: bool | None = None
    mtu: int | None = None
    addresses: tuple[str, ...] | None = None
    dhcp: bool | None = None
    gateway: tuple[Route, ...] | None = None
    routes: tuple[Route, ...] | None = None
    dns: tuple[str, ...] | None = None
    accept_ra: bool | None = None
    ipv6: bool | None = None
    networkd: tuple[tuple[str, Section], ...] = ()
    """The sections that the inventory passes through, each with the suffix of its file."""

    @property
    def lower(self) -> tuple[str, ...]:
        """The devices on which this device is built."""
        return (self.parent,) if self.parent else self.ports


def parse_device(entry: dict) -> Device:
    """Convert an entry that has passed the role's argument specification."""
    name, kind = str(entry["name"]), entry["type"]
    is_reserved = _RESERVED_NAMES.fullmatch(name) and (name, kind) != (PRIMARY, "nic")
    if not re.fullmatch(r"\w[\w.-]{0,14}", name, re.ASCII) or is_reserved:
        raise Refusal(f"the device name {name!r} is invalid or reserved: use up to 15 characters, as in br0")
    given = {key: value for key, value in entry.items() if value is not None}
    if extra := set(given) - _COMMON_OPTIONS - _REQUIRED_OPTIONS[kind] - _OTHER_OPTIONS[kind]:
        raise Refusal(f"{name}: a {kind} has no option {min(extra)}: remove the option")
    if missing := [key for key in _REQUIRED_OPTIONS[kind] if given.get(key) in (None, "", [])]:
        raise Refusal(f"{name}: a {kind} needs the option {min(missing)}")
    values = {}
    for key, value in given.items():
        try:
            values[key] = _CONVERTERS.get(key, str)(value)
        except (TypeError, ValueError) as error:
            raise Refusal(f"{name}: correct the option {key}: {error}") from error
    if kind == "nic" and "netdev" in dict(values.get("networkd", ())):
        raise Refusal(f"{name}: a nic has no netdev file: remove netdev from the option networkd")
    return Device(**values)


def parse_address(text: str) -> str:
    if "/" not in text:
        raise ValueError(f"{text} has no prefix length, such as /24")
    return str(ip_interface(text))


def _words(value: object) -> tuple[str, ...]:
    return tuple(word for item in check_type_list(value) for word in str(item).split())


def _number(value: str | int, lowest: int, highest: int) -> int:
    if not lowest <= int(value) <= highest:
        raise ValueError(f"{value} is not between {lowest} and {highest}")
    return int(value)


def _vlan_range(text: str) -> str:
    return "-".join(map(str, sorted(_number(bound, 1, 4094) for bound in text.split("-", 1))))


def format_value(value: object) -> str:
    return ("yes" if value else "no") if isinstance(value, bool) else str(value)


def _one_or_more(value: object) -> list:
    return value if isinstance(value, list) else [value]


def _passed_section(name: str, body: dict) -> Section:
    options = [(key, value) for key, values in check_type_dict(body).items() for value in _one_or_more(values)]
    for key, value in options:
        # A backslash at the end would continue the line.
        if not isinstance(value, (str, int, float)) or not re.fullmatch(r"\w+\.\w+=[ -~]*(?<!\\)", f"{name}.{key}={value}", re.ASCII):
            raise ValueError(f"{key} in [{name}] must be one line of ASCII text")
        if DERIVED_SETTINGS.fullmatch(f"{name}.{key}"):
            raise ValueError(f"the role sets {key} in [{name}] from its other options")
        # networkd ignores an invalid destination, which can turn the section into a default route.
        if name == "Route" and get_close_matches(key.capitalize(), ["Destination"], cutoff=0.8):
            if key != "Destination":
                raise ValueError(f"[Route] has no key {key}: write Destination")
            ip_network(str(value), strict=False)
    return name, tuple((key, format_value(value)) for key, value in options)


def _passed_files(value: dict) -> tuple[tuple[str, Section], ...]:
    return tuple(
        (file, _passed_section(name, body))
        for file, sections in check_type_dict(value).items()
        for name, bodies in check_type_dict(sections or {}).items()
        for body in _one_or_more(bodies)
    )


def _route(entry: dict) -> Route:
    # Unlike a host's files, the inventory must not have host bits in a destination, which are likely a typo.
    return Route.parse(entry["to"] if entry["to"] == "default" else str(ip_network(entry["to"])), entry.get("via") or "")


_CONVERTERS = {
    "ports": _words,
    "id": lambda value: _number(value, 1, 4094),
    "vlans": lambda value: tuple(map(_vlan_range, _words(value))),
    "stp": check_type_bool,
    "mtu": lambda value: _number(value, 1280, 65535),
    "addresses": lambda value: tuple(map(parse_address, _words(value))),
    "dhcp": check_type_bool,
    "gateway": lambda value: tuple(Route.parse("default", via) for via in _words(value)),
    "routes": lambda value: tuple(map(_route, value)),
    "dns": lambda value: tuple(str(ip_address(server)) for server in _words(value)),
    "accept_ra": check_type_bool,
    "ipv6": check_type_bool,
    "networkd": _passed_files,
}
