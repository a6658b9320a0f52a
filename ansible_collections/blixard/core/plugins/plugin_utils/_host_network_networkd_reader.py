# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Reads the files of systemd-networkd, whether an administrator, netplan or the role has written them."""

from __future__ import annotations

import re
from collections.abc import Iterator

from ansible_collections.blixard.core.plugins.plugin_utils._host_network_model import (
    DERIVED_SETTINGS,
    Conversion,
    IpConfig,
    Options,
    Route,
    Section,
    Setting,
    parse_address,
)
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_networkd import DUID_TYPES, PREFIX

_TRUE = ("yes", "true", "on", "1")
# The inventory or the host's current state supplies these settings.
_SUPERSEDED = re.compile(
    r"Link\.RequiredForOnline|Network\.(Description|ConfigureWithoutCarrier)"
    r"|DHCPv4\.(ClientIdentifier|IAID|DUIDType|SendRelease|UseMTU)"
)
_MOVES_WITH_ADDRESSES = re.compile(
    r"(DHCPv4|DHCPv6|IPv6AcceptRA)\..*|Link\.RequiredFamilyForOnline"
    r"|Network\.(NTP|LLMNR|MulticastDNS|DNS\w+|UseDomains|KeepConfiguration|IgnoreCarrierLoss"
    r"|IPv6(PrivacyExtensions|DuplicateAddressDetection|MTUBytes|HopLimit|Token|LinkLocalAddressGenerationMode))"
)
_STAYS_WITH_DEVICE = re.compile(r"Bridge\..*|Link\.(MACAddress|Multicast|AllMulticast|Promiscuous)|Network\.(Emit)?LLDP")


def convert(device: str, path: str, text: str) -> Conversion:
    """Read a .network file."""
    result = Conversion(IpConfig(accept_ra=True, link_local=True))
    for section, options in _sections(text):
        if section in ("Address", "Route", "RoutingPolicyRule", "Neighbor"):
            try:
                _convert_section(result, section, options)
            except (KeyError, ValueError) as error:
                result.obstacles.append(f"{path}: correct or remove a section [{section}]: {error}")
        elif section != "BridgeVLAN" or not path.startswith(PREFIX):
            for key, value in options:
                try:
                    _convert_setting(result, device, Setting(section, key, value), dict(options))
                except (KeyError, ValueError) as error:
                    origin = ", which netplan generates from /etc/netplan" if "-netplan-" in path else ""
                    result.obstacles.append(f"{path}{origin}: correct or remove {key} in [{section}]: {error}")
    result.update(accept_ra=result.ip.accept_ra and result.ip.link_local)
    return result


def device_settings(file: str, text: str) -> list[Setting]:
    """Return the settings of a .netdev or .link file that the role's file must repeat, because only one file applies."""
    settings = [Setting(section, key, value, file) for section, options in _sections(text) for key, value in options]
    return [setting for setting in settings if not DERIVED_SETTINGS.fullmatch(f"{setting.section}.{setting.key}")]


def _sections(text: str) -> Iterator[Section]:
    parts = re.split(r"^\s*\[([\w-]+)\]\s*$", text, flags=re.MULTILINE)
    for name, body in zip(parts[1::2], parts[2::2]):
        options = re.findall(r"^\s*(\w+)[ \t]*=[ \t]*(.*?)\s*$", body, re.MULTILINE)
        yield "DHCPv4" if name == "DHCP" else name, tuple(options)
        if name == "DHCP":  # netplan writes this former section, a part of which also applies to IPv6
            yield "IPv6AcceptRA", tuple(option for option in options if option[0] == "RouteMetric")
            yield "DHCPv6", tuple(option for option in options if option[0] in ("UseDNS", "UseDomains", "UseNTP"))


def _convert_section(result: Conversion, section: str, options: Options) -> None:
    values = dict(options)
    if section == "Address":
        address = parse_address(values.pop("Address"))
        values.pop("Label", None)  # a label begins with the name of the former device
        result.add("addresses", address)
        result.add("address_options", (address, tuple(values.items())))
    elif section == "Route" and not values.get("Gateway", "").startswith("_") and "MultiPathRoute" not in values:
        to, via = values.pop("Destination", "default"), values.pop("Gateway", "")
        further = tuple(option for option in values.items() if option[0].lower() != "gatewayonlink")
        result.add("routes", Route.parse(to, via, further))
    else:
        result.add("sections", (section, options))


def _convert_setting(result: Conversion, device: str, setting: Setting, section: dict[str, str]) -> None:
    key, value = f"{setting.section}.{setting.key}", setting.value
    if key == "Network.Address":
        result.add("addresses", parse_address(value))
    elif key == "Network.Gateway":
        result.add("routes", Route.parse("default", value))
    elif key == "Network.DHCP":
        result.update(dhcp=value in (*_TRUE, "ipv4"), dhcp6=value in (*_TRUE, "ipv6"))
    elif key == "Network.DNS":
        result.add("dns", *value.split())
    elif key == "Network.Domains":
        result.add("domains", *value.split())
    elif key == "Network.IPv6AcceptRA":
        result.update(accept_ra=value in _TRUE)
    elif key == "Network.LinkLocalAddressing":
        result.update(link_local=value in (*_TRUE, "ipv6"))
    elif key == "Network.PrimarySlave":
        result.primary = device if value in _TRUE else ""
    elif key == "DHCPv4.CriticalConnection":  # the former name, which netplan writes
        result.add("settings", Setting("Network", "KeepConfiguration", "yes" if value in _TRUE else "static"))
    elif key == "DHCPv4.DUIDRawData":
        duid_type = {name: code for code, name in DUID_TYPES.items()}[section["DUIDType"]]
        result.update(client_id=f"ff{int(section['IAID']):08x}{duid_type}{value.replace(':', '')}")
    elif _SUPERSEDED.fullmatch(key) or DERIVED_SETTINGS.fullmatch(key):
        return
    elif _MOVES_WITH_ADDRESSES.fullmatch(key):
        result.add("settings", setting)
    elif _STAYS_WITH_DEVICE.fullmatch(key):
        result.device_settings.append((device, setting))
    else:
        raise ValueError("the role cannot carry this setting over, but the option networkd can set it")
