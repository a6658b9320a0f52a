# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Converts the address, route and ethtool commands of /etc/network/interfaces. Raises ValueError for other commands."""

from __future__ import annotations

import re
from ipaddress import ip_interface

from ansible_collections.blixard.core.plugins.plugin_utils._host_network_model import DEFAULT_ROUTES, Route, Setting

_USE_ROUTE = "describe the route in the device's option networkd.network.Route"
_USE_LINK = "use the NIC's option networkd.link.Link"
_REPLACEMENTS = {
    r"ip ru(le)? ": "use the option networkd.network.RoutingPolicyRule, and delete the old rule with `ip rule del` after the change",
    r"ip a(ddr|ddress)? ": "use the device's option networkd.network.Address",
    r"(ip r|route )": _USE_ROUTE,
    r"ethtool ": _USE_LINK,
    r"(ip6?tables|ebtables|nft)": "load the rules with a firewall service, and name the new device in them",
    r"(sysctl |echo .*/proc/sys/)": "move the setting to /etc/sysctl.d",
    r"": "use the option networkd, or run the command from a systemd unit",
}
_ADDRESS = re.compile(r"ip a(?:ddr|ddress)? (add|replace|del|delete) ([\da-fA-F.:/]+)(?: brd \+)? dev (\S+)(?: label \S+)?")
_IPV6_FLAG = re.compile(r" (-6|(-f|-family|-A) inet6)(?= )")
_IGNORED_WORDS = re.compile(r" (-4|(-f|-family|-A) inet|-net|-host|to|onlink|scope link|proto static)(?= |$)")
_ROUTE = re.compile(r"(?:ip r|ip ro|ip route|route) (add|replace|del|delete) (\S+)(.*)")
_ROUTE_OPTIONS = {"metric": "Metric", "src": "PreferredSource", "mtu": "MTUBytes", "table": "Table"}
_OFFLOADS = {
    "rx": ("ReceiveChecksumOffload",),
    "tx": ("TransmitChecksumOffload",),
    "tso": ("TCPSegmentationOffload", "TCP6SegmentationOffload"),
    "gso": ("GenericSegmentationOffload",),
    "gro": ("GenericReceiveOffload",),
    "lro": ("LargeReceiveOffload",),
    "rxvlan": ("ReceiveVLANCTAGHardwareAcceleration",),
    "txvlan": ("TransmitVLANCTAGHardwareAcceleration",),
    "rx-vlan-filter": ("ReceiveVLANCTAGFilter",),
    "ntuple": ("NTupleFilter",),
}
_RINGS = {"rx": ("RxBufferSize",), "tx": ("TxBufferSize",)}
_ETHTOOL_MODES = {"-K": _OFFLOADS, "--offload": _OFFLOADS, "--features": _OFFLOADS, "-G": _RINGS, "--set-ring": _RINGS}
_WAKE_EVENTS = {"p": "phy", "u": "unicast", "m": "multicast", "b": "broadcast", "a": "arp", "g": "magic", "d": "off"}


def split(line: str, device: str) -> list[str]:
    """Return the commands of a line, without the programs' directories and without error suppression."""
    line = re.sub(r'"?\$(IFACE\b|\{IFACE\})"?', device, line)
    line = re.sub(r" ?(\|\| ?(/bin/)?true|2> ?/dev/null)", "", line)
    return [re.sub(r"^(/usr)?/s?bin/", "", command.strip()) for command in re.split(r";|&&", line) if command.strip()]


def unsupported(command: str) -> ValueError:
    """Return an error that names the replacement of a command."""
    advice = next(text for pattern, text in _REPLACEMENTS.items() if re.match(pattern, _simplified(command)))
    return ValueError(f"the role cannot convert this command: {advice}")


def _simplified(command: str) -> str:
    return _IGNORED_WORDS.sub("", _IPV6_FLAG.sub("", command))


def address(command: str, device: str) -> tuple[str, bool] | None:
    """Return the address of a plain `ip address` command, and whether the command adds the address."""
    match = _ADDRESS.fullmatch(_simplified(command))
    return (str(ip_interface(match[2])), not match[1].startswith("del")) if match and match[3] == device else None


def route(command: str, device: str) -> tuple[Route, bool]:
    """Return the route of an `ip route` or `route` command, and whether the command adds the route."""
    match = _ROUTE.fullmatch(_simplified(command))
    if not match or "$" in command:
        raise unsupported(command)
    verb, to, words = match[1], match[2], match[3].split()
    if len(words) % 2:  # `route` accepts the device without a keyword
        words.insert(-1, "dev")
    values = dict(zip(words[::2], words[1::2]))
    via = values.pop("via", "") or values.pop("gw", "")
    if "netmask" in values:
        to += "/" + values.pop("netmask")
    if to == "default" and _IPV6_FLAG.search(command):
        to = DEFAULT_ROUTES[6]
    target = values.pop("dev", device)
    if unknown := [key for key in values if key not in _ROUTE_OPTIONS] + ([] if target == device else [target]):
        raise ValueError(f"the role cannot convert `{unknown[0]}` in a route of {device}: {_USE_ROUTE}")
    if not re.fullmatch(r"\d+|main", values.get("table", "main")):
        raise ValueError(f"networkd does not know the table {values['table']}: write the table's number from /etc/iproute2/rt_tables")
    options = tuple((_ROUTE_OPTIONS[key], value) for key, value in values.items())
    return Route.parse(to, via, options), not verb.startswith("del")


def ethtool(command: str) -> list[tuple[str, Setting]]:
    """Return the settings that replace an ethtool command, each with its device."""
    if wake := re.fullmatch(r"ethtool (?:-s|--change) (\S+) wol (d|[pumbag]+)", command):
        return [(wake[1], Setting("Link", "WakeOnLan", " ".join(_WAKE_EVENTS[flag] for flag in wake[2]), "link"))]
    match = re.fullmatch(r"ethtool (\S+) (\S+)((?: \S+ (?:on|off|\d+))+)", command)
    if not match or match[1] not in _ETHTOOL_MODES:
        raise unsupported(command)
    keys, words = _ETHTOOL_MODES[match[1]], match[3].split()
    if unknown := set(words[::2]) - set(keys):
        raise ValueError(f"the role cannot convert ethtool's setting {min(unknown)}: {_USE_LINK}")
    return [
        (match[2], Setting("Link", key, value, "link")) for name, value in zip(words[::2], words[1::2]) for key in keys[name]
    ]
