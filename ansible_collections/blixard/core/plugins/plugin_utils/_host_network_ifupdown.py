# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Reads and disables the stanzas of /etc/network/interfaces."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from ansible_collections.blixard.core.plugins.plugin_utils import _host_network_commands as commands
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_model import (
    DHCP_SETTINGS,
    Conversion,
    Route,
    Setting,
    parse_address,
)

DISABLED = "#blixard# "
_START_LIST = re.compile(r"auto|allow-.+|no-auto-down|no-scripts")
_OTHER_KEYWORDS = {"iface", "mapping", "rename", "source", "source-directory", "source-dir"}
_METHODS = {"inet static", "inet dhcp", "inet manual", "inet6 static", "inet6 auto", "inet6 manual"}
# The inventory or the kernel's current state supplies these settings.
_SUPERSEDED = re.compile(
    r"netmask|network|broadcast|mtu|vlan-raw-device|slaves|bridge-(ports|stp|fd|maxwait|waitport|hw|vlan-aware|vids)"
    r"|bond-(slaves|master|mode|lacp-rate|xmit-hash-policy)|metric|pointopoint|accept-ra|autoconf|privext|dad-interval"
)
_UP, _DOWN = ("pre-up", "up", "post-up"), ("pre-down", "down", "post-down")
_BOND_SETTINGS = {
    "bond-miimon": ("MIIMonitorSec", "ms"),
    "bond-updelay": ("UpDelaySec", "ms"),
    "bond-downdelay": ("DownDelaySec", "ms"),
    "bond-min-links": ("MinLinks", ""),
}
_STP_TIMERS = {"bridge-hello": "HelloTimeSec", "bridge-maxage": "MaxAgeSec"}
_RESELECT_POLICIES = {"0": "always", "1": "better", "2": "failure"}


@dataclass
class Stanza:
    path: str
    words: list[str]
    lines: list[str]
    """The original text, including the comments that follow."""
    options: list[tuple[str, str]] = field(default_factory=list)
    option_line_numbers: list[int] = field(default_factory=list)

    @property
    def device(self) -> str:
        """The device that an iface stanza configures, also through an alias such as eth0:1."""
        return _device(self.words[1]) if self.words[0] == "iface" and self.words[1:] else ""

    @property
    def lower(self) -> list[str]:
        """The devices on which the stanza's device is built."""
        keys = ("bridge-ports", "bond-slaves", "slaves", "vlan-raw-device")
        listed = [name for key, value in self.options if key in keys for name in value.split()]
        return [*listed, *(name.rpartition(".")[0] for name in (self.device, *listed))]


def parse(files: dict[str, str]) -> list[Stanza]:
    return [stanza for path, text in files.items() for stanza in _parse_file(path, text)]


def _parse_file(path: str, text: str) -> Iterator[Stanza]:
    stanza, number = Stanza(path, [""], []), 1
    # A backslash continues any line except a comment.
    for line in re.findall(r"[ \t]*#.*\n?|(?:.*\\\r?\n)*.*\n?", text):
        words = re.sub(r"\\\r?\n|(?:^|\s)#.*", " ", line).split()
        if words and (words[0] in _OTHER_KEYWORDS or _START_LIST.fullmatch(words[0])):
            yield stanza
            stanza = Stanza(path, words, [])
        elif words:
            stanza.options.append((words[0].replace("_", "-"), " ".join(words[1:])))
            stanza.option_line_numbers.append(number)
        number += line.count("\n")
        stanza.lines += line.splitlines(keepends=True)
    yield stanza


def indirect_names(stanzas: list[Stanza]) -> list[str]:
    """Return an obstacle for each line that hides which device a stanza configures."""
    return [
        f"{stanza.path}: `{' '.join(stanza.words)}` is not supported: name each interface directly"
        for stanza in stanzas
        if stanza.words[0] in ("mapping", "rename")
        or (_START_LIST.fullmatch(stanza.words[0]) and set("/=") & set("".join(stanza.words)))
    ]


def ipv6_sysctls(stanzas: list[Stanza]) -> dict[str, int]:
    """Return the sysctls that ifupdown sets when it starts a device."""
    sysctls = {"accept_ra": 1, "autoconf": 1}
    for stanza in stanzas:
        options = dict(stanza.options)
        if stanza.words[2:] == ["inet6", "static"]:
            sysctls["autoconf"] = int(options.get("autoconf") == "1")
            if "gateway" in options:
                sysctls["accept_ra"] = 0
        if options.get("accept-ra", "").isdecimal():
            sysctls["accept_ra"] = int(options["accept-ra"])
    return sysctls


def convert(stanzas: list[Stanza]) -> Conversion:
    """Combine the stanzas of one device."""
    result = Conversion()
    for stanza in stanzas:
        heading = " ".join(stanza.words)
        if " ".join(stanza.words[2:]) not in _METHODS:
            result.obstacles.append(f"{stanza.path}: `{heading}` is not supported: use a static address or DHCP for IPv4")
        elif stanza.words[3] == "dhcp":
            result.update(dhcp=True)
            result.add("settings", *DHCP_SETTINGS)
        for number, (key, value) in zip(stanza.option_line_numbers, stanza.options):
            try:
                _convert_option(result, stanza, key, value)
            except ValueError as error:
                # Only the program is named, because its arguments can contain a secret.
                program = f" ({value.partition(' ')[0]})" if key in _UP + _DOWN else ""
                result.obstacles.append(f"{stanza.path}:{number}: correct or remove the option {key}{program}: {error}")
    return result


def _convert_option(result: Conversion, stanza: Stanza, key: str, value: str) -> None:
    options = dict(stanza.options)
    bond = options.get("bond-master", stanza.device)
    if key == "address" and "pointopoint" in options:
        address = parse_address(value.partition("/")[0] + "/32")
        result.add("addresses", address)
        result.add("address_options", (address, (("Peer", parse_address(options["pointopoint"] + "/32")),)))
    elif key == "address":
        has_netmask = "netmask" in options and "/" not in value
        result.add("addresses", parse_address(f"{value}/{options['netmask']}" if has_netmask else value))
    elif key == "gateway":
        result.add("routes", Route.parse("default", value, (("Metric", options["metric"]),) if "metric" in options else ()))
    elif key in ("dns-nameservers", "dns-nameserver"):
        result.add("dns", *value.replace(",", " ").split())
    elif key in ("dns-search", "dns-domain"):
        result.add("domains", *value.split())
    elif key == "dad-attempts":
        if value == "0":  # other values only limit how long ifup waits
            result.add("settings", Setting("Network", "IPv6DuplicateAddressDetection", "0"))
    elif key == "hwaddress" and (mac := re.fullmatch(r"(?:ether )?((?:\w\w:){5}\w\w)", value)):
        result.device_settings.append((stanza.device, Setting("Link", "MACAddress", mac[1].lower())))
    elif key == "bond-primary":
        result.primary = value.partition(" ")[0]
    elif key == "bond-primary-reselect":
        policy = _RESELECT_POLICIES.get(value, value)
        result.device_settings.append((bond, Setting("Bond", "PrimaryReselectPolicy", policy, "netdev")))
    elif key in _BOND_SETTINGS:
        name, unit = _BOND_SETTINGS[key]
        result.device_settings.append((bond, Setting("Bond", name, f"{int(value)}{unit}", "netdev")))
    elif key in _STP_TIMERS:
        # Without STP, the timers have no effect, and often have values that the kernel rejects.
        if options.get("bridge-stp") in ("on", "yes") and float(value):
            result.device_settings.append((stanza.device, Setting("Bridge", _STP_TIMERS[key], value, "netdev")))
    elif key == "ethernet-wol":
        result.device_settings += commands.ethtool(f"ethtool -s {stanza.device} wol {value}")
    elif key.startswith("offload-"):
        result.device_settings += commands.ethtool(f"ethtool -K {stanza.device} {key.removeprefix('offload-')} {value}")
    elif key in _UP + _DOWN:
        for command in commands.split(value, stanza.device):
            _convert_command(result, stanza.device, command, is_up=key in _UP)
    elif not _SUPERSEDED.fullmatch(key):
        raise ValueError("the role cannot convert this option: set its equivalent in the option networkd")


def _convert_command(result: Conversion, device: str, command: str, *, is_up: bool) -> None:
    if is_up and command.startswith("ethtool "):
        result.device_settings += commands.ethtool(command)
    elif not re.fullmatch(r"sleep \d+", command):
        entry, adds = commands.address(command, device) or commands.route(command, device)
        if adds != is_up:
            raise commands.unsupported(command)
        if adds:
            result.add("routes" if isinstance(entry, Route) else "addresses", entry)


def without(stanzas: list[Stanza], devices: Collection[str]) -> dict[str, str]:
    """Return the text of each file, with everything about `devices` commented out."""
    files = {}
    for stanza in stanzas:
        keyword, *names = stanza.words
        lines = stanza.lines
        others = [name for name in names if _device(name) not in devices]
        is_listed = _START_LIST.fullmatch(keyword) and others != names
        if is_listed or stanza.device in devices:
            lines = [line if line.strip()[:1] in ("", "#") else DISABLED + line for line in lines]
        if is_listed and others:
            lines = [" ".join([keyword, *others]) + "\n", *lines]
        files[stanza.path] = files.get(stanza.path, "") + "".join(lines)
    return files


def _device(interface: str) -> str:
    return interface.partition(":")[0]
