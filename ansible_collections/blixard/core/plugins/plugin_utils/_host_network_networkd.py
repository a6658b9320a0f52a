# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Writes the configuration files of systemd-networkd."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from ipaddress import ip_interface

from ansible_collections.blixard.core.plugins.plugin_utils._host_network_model import (
    Device,
    IpConfig,
    Options,
    Setting,
    family,
    format_value,
)

# networkd uses the first file that matches a device, so these files override those of the administrator.
PREFIX = "/etc/systemd/network/00-blixard-"
HEADER = "# Written by the Ansible role blixard.core.host_network. Change blixard_host_network instead of this file.\n"
SETTINGS_PATH = "/etc/systemd/networkd.conf.d/blixard.conf"
# By default, networkd deletes the routes and routing rules of other programs, such as a VPN or a routing daemon.
SETTINGS = HEADER + "[Network]\nManageForeignRoutingPolicyRules=no\nManageForeignRoutes=no\nManageForeignNextHops=no\n"
# The next run does not carry over what follows this line, so a setting ends when it leaves the inventory.
PASSED_THROUGH = "\n# From the option networkd:\n"
DUID_TYPES = {"0001": "link-layer-time", "0002": "vendor", "0003": "link-layer", "0004": "uuid"}

_Sections = list[tuple[str, Sequence[tuple[str, object]]]]


def link_file(device: Device, permanent_mac: str, carried: Iterable[Setting]) -> str:
    """Return the file for udev. A NIC keeps its name, which a new kernel or a new PCI card could change."""
    if device.type != "nic":
        return _file("link", device, [("Match", [("OriginalName", device.name)])], carried)
    match = [("PermanentMACAddress", permanent_mac), ("Type", "ether")]
    return _file("link", device, [("Match", match), ("Link", [("Name", device.name)])], carried)


def netdev_file(device: Device, mac: str, carried: Sequence[Setting]) -> str:
    if device.type == "bridge":
        settings = ("Bridge", [("STP", device.stp), ("VLANFiltering", True if device.vlans else None)])
    elif device.type == "bond":
        policy = [("TransmitHashPolicy", device.hash_policy), ("LACPTransmitRate", device.lacp_rate)]
        values = {setting.key: setting.value for setting in carried}
        # A bond monitors either its links or ARP replies.
        interval = values.get("MIIMonitorSec", None if "ARPIntervalSec" in values else "100ms")
        carried = [setting for setting in carried if setting.key != "MIIMonitorSec"]
        settings = ("Bond", [("Mode", device.mode), ("MIIMonitorSec", interval), *policy])
    else:
        settings = ("VLAN", [("Id", device.id)])
    identity = [("Name", device.name), ("Kind", device.type), ("MACAddress", mac)]
    return _file("netdev", device, [("NetDev", identity), settings], carried)


def network_file(
    device: Device, config: IpConfig, master: Device | None, devices: list[Device], carried: Iterable[Setting]
) -> str:
    carried = [*carried, *config.settings]
    if config.has_address and not any(setting.key == "KeepConfiguration" for setting in carried):
        carried.append(Setting("Network", "KeepConfiguration", "static"))  # protects the addresses of other programs
    addresses = {address: _address_options(device, config, address) for address in config.addresses}
    network = [
        *([(master.type.capitalize(), master.name)] if master else []),
        ("PrimarySlave", True if master and master.primary == device.name else None),
        *(("VLAN", other.name) for other in devices if other.parent == device.name),
        # Guests must not reach the host through a bridge on which the host has no address.
        ("LinkLocalAddressing", "ipv6" if config.has_address and config.link_local else False),
        ("IPv6AcceptRA", config.accept_ra),
        ("ConfigureWithoutCarrier", None if config.dhcp else True),
        ("DHCP", {(True, True): "yes", (True, False): "ipv4", (False, True): "ipv6"}.get((config.dhcp, config.dhcp6))),
        *(("DNS", server) for server in config.dns),
        *(("Domains", domain) for domain in config.domains),
    ]
    sections = [
        ("Match", [("Name", device.name)]),
        ("Link", [("MTUBytes", device.mtu), ("RequiredForOnline", "routable" if config.has_address else False)]),
        ("Network", network),
        *(("Address", [("Address", address), *options]) for address, options in addresses.items()),
        *config.sections,
    ]
    for route in config.routes:
        gateway = [("Gateway", route.via), ("GatewayOnLink", True)] if route.via else []
        sections.append(("Route", [("Destination", route.to), *gateway, *route.options]))
    if config.dhcp:
        sections.append(("DHCPv4", [*_client_identifier(config.client_id), ("SendRelease", False)]))
    for bridge in (device, master):
        if bridge and bridge.vlans:
            of_host = [other.id for other in devices if other.parent == bridge.name]
            tagged = of_host if bridge is device else [*bridge.vlans, *of_host]
            sections.append(("BridgeVLAN", [*(("VLAN", vlan) for vlan in tagged), ("PVID", 1), ("EgressUntagged", 1)]))
    return _file("network", device, sections, carried)


def _address_options(device: Device, config: IpConfig, address: str) -> Options:
    options = dict(dict(config.address_options).get(address, ()))
    subnet = str(ip_interface(address).network)
    passed = [dict(values) for _file_suffix, (name, values) in device.networkd if name == "Route"]
    routed = [route.to for route in config.routes if route.via and not route.options]
    routed += [route.get("Destination") for route in passed if "Gateway" in route and not route.keys() & {"Metric", "Table"}]
    # Providers that isolate their customers route the host's own subnet through the gateway. networkd appends
    # that route behind the kernel's direct route, which would win with an equal metric.
    if family(address) == 4 and subnet in routed:
        options.setdefault("RouteMetric", "1")
    return tuple(options.items())


def can_send(client_id: str) -> bool:
    """Return whether networkd can identify itself to a DHCP server with this identifier."""
    return not client_id or (client_id.startswith("ff") and client_id[10:14] in DUID_TYPES)


def _client_identifier(client_id: str) -> list[tuple[str, object]]:
    if not client_id or not can_send(client_id):
        return [("ClientIdentifier", "mac")]
    iaid, duid_type, duid = client_id[2:10], client_id[10:14], client_id[14:]
    return [
        ("ClientIdentifier", "duid"),
        ("IAID", int(iaid, 16)),
        ("DUIDType", DUID_TYPES[duid_type]),
        ("DUIDRawData", bytes.fromhex(duid).hex(":")),
    ]


def _file(file: str, device: Device, sections: _Sections, carried: Iterable[Setting]) -> str:
    further: dict[str, list[tuple[str, str]]] = {}
    # A fixed order makes the text independent of the file from which the settings were read.
    for setting in sorted(dict.fromkeys(carried), key=lambda setting: (setting.section, setting.key)):
        if setting.file == file:
            further.setdefault(setting.section, []).append((setting.key, setting.value))
    merged = [(name, [*options, *further.pop(name, ())]) for name, options in sections]
    passed = _render([section for suffix, section in device.networkd if suffix == file])
    return HEADER + _render([*merged, *further.items()]) + (passed and PASSED_THROUGH + passed)


def _render(sections: _Sections) -> str:
    text = ""
    for name, options in sections:
        text += f"\n[{name}]\n"
        text += "".join(f"{key}={format_value(value)}\n" for key, value in options if value is not None)
    return text
