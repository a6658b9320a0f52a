"""Checks, reads, adapts and generates cloud-init's network-config, versions 1 and 2.

Source: https://docs.cloud-init.io/en/latest/reference/network-config.html
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from ipaddress import IPv4Address, ip_interface

import yaml

from blixard.cloud_init import yaml_lint
from blixard.cloud_init.yaml_nodes import (
    InvalidYaml,
    distinct,
    entries,
    items,
    line,
    parse_root,
    value,
)
from blixard.model.syntax import parse
from blixard.model.syntax.text_files import unmarked, with_line_feeds
from blixard.model.vm import NicSpec

APPLY_AT_EVERY_BOOT = "#cloud-config\nupdates: {network: {when: [boot-new-instance, boot]}}\n"
"""Vendor-data that lets a network-config change. A new instance ID would renew the host keys."""
RENEW_MACHINE_ID = (
    "in the copy's guest, empty /etc/machine-id, delete /var/lib/dbus/machine-id and reboot"
)
"""Gives a guest with systemd-networkd another DHCP client identifier."""

_IFUPDOWN_STANZA = re.compile(r"^[ \t]*(auto|allow-hotplug|iface|source)[ \t]+\S", re.MULTILINE)
_EXPECTED_FORMAT = (
    "cloud-init expects network-config YAML of version 1 or 2, and ignores this configuration"
)
_ADDRESS_LIKE = re.compile(r"[0-9a-fA-F:.]{4,}")
_ROUTE_METRIC = 100
_GATEWAY_METRIC = 50
_MAC_KEYS = ("macaddress", "mac_address")
_KEYS = (
    *_MAC_KEYS,
    *("address", "addresses", "bonds", "bridges", "config", "dhcp4", "dhcp6", "dns_nameservers"),
    *("ethernets", "gateway", "gateway4", "gateway6", "interfaces", "match", "mtu", "name"),
    *("nameservers", "netmask", "network", "routes", "search", "set-name", "subnets", "to"),
    *("type", "version", "via", "vlans"),
)


def problems(text: str) -> tuple[str, ...]:
    """Return the reasons, with line numbers, why a guest would ignore or misread the config."""
    if not text.strip() or text.lstrip().startswith("## template:"):
        return ()
    text = with_line_feeds(unmarked(text))
    try:
        root = parse_root(text)
    except InvalidYaml as error:
        return _ifupdown_problems(text) or (f"{error}; cloud-init ignores this configuration",)
    if root is None:
        return ()
    lint_problems = (
        *yaml_lint.lookalikes(root),
        *_spelling_problems(root),
        *yaml_lint.duplicate_keys(root, _KEYS),
    )
    return yaml_lint.limit_problems((*_structure_problems(text, root), *lint_problems))


def _structure_problems(text: str, top: yaml.Node) -> tuple[str, ...]:
    if not isinstance(top, yaml.MappingNode):
        return _ifupdown_problems(text) or (f"line {line(top)}: {_EXPECTED_FORMAT}",)
    config = value(top, "network") or top
    if _is_scalar(value(config, "config"), "disabled"):
        return ()
    version = value(config, "version")
    if version is None:
        return (f"line {line(config)}: the version is missing; {_EXPECTED_FORMAT}",)
    if not (_is_scalar(version, "1") or _is_scalar(version, "2")):
        return (f"line {line(version)}: {_EXPECTED_FORMAT}",)
    if not version.tag.endswith(":int"):
        return (f"line {line(version)}: the version must not be quoted; {_EXPECTED_FORMAT}",)
    if _is_scalar(version, "1") and not isinstance(value(config, "config"), yaml.SequenceNode):
        return (f"line {line(config)}: version 1 requires a list under config; {_EXPECTED_FORMAT}",)
    return ()


def _spelling_problems(top: yaml.Node) -> Iterator[str]:
    pairs = [pair for node in yaml_lint.walk(top) for pair in entries(node)]
    yield from yaml_lint.miscased_keys((key for key, _ in pairs), _KEYS)
    for mac in distinct(mac for key, mac in pairs if key.value in _MAC_KEYS):
        if not isinstance(mac, yaml.ScalarNode):
            continue
        # YAML 1.1 parses colon-separated numbers below 60 as a base-60 integer.
        if mac.tag.endswith(":int") or parse.mac(mac.value) != mac.value:
            yield (
                f"line {line(mac)}: cloud-init expects a MAC address in quotes, in lower case and "
                f'with colons: "{parse.mac(mac.value)[:17]}"'
            )


def _ifupdown_problems(text: str) -> tuple[str, ...]:
    match = _IFUPDOWN_STANZA.search(text)
    if match is None:
        return ()
    number = text.count("\n", 0, match.start()) + 1
    return (f"line {number}: this is the format of /etc/network/interfaces; {_EXPECTED_FORMAT}",)


def _is_scalar(node: yaml.Node | None, text: str) -> bool:
    return isinstance(node, yaml.ScalarNode) and node.value == text


@lru_cache(maxsize=4096)  # each new VM's addresses are compared with those of all other VMs
def static_addresses(text: str) -> frozenset[str]:
    """Return the static IP addresses that a network-config assigns."""
    try:
        root = parse_root(text)
    except InvalidYaml:
        return frozenset()
    config = value(root, "network") or root
    address_nodes = (
        _address_nodes_v1(config)
        if _is_scalar(value(config, "version"), "1")
        else _address_nodes_v2(config)
    )
    return frozenset(
        address for node in distinct(address_nodes) if (address := _parse_address(node))
    )


@lru_cache(maxsize=4096)
def mentioned_addresses(text: str) -> frozenset[str]:
    """Return all IP addresses in a text. This is much faster than `static_addresses`."""
    return frozenset(filter(None, map(_canonical_address, _ADDRESS_LIKE.findall(text))))


def _address_nodes_v1(config: yaml.Node | None) -> Iterator[yaml.Node | None]:
    return (value(subnet, "address") for subnet in _subnets_v1(config))


def _subnets_v1(config: yaml.Node | None) -> Iterator[yaml.Node]:
    lists = distinct(
        value(device, "subnets") for device in distinct(items(value(config, "config")))
    )
    return distinct(subnet for subnets in lists for subnet in items(subnets))


def _address_nodes_v2(config: yaml.Node | None) -> Iterator[yaml.Node | None]:
    sections = distinct(section for _, section in entries(config))
    devices = distinct(device for section in sections for _, device in entries(section))
    for addresses in distinct(value(device, "addresses") for device in devices):
        for address in items(addresses):
            # If an address has options, the list item is a mapping whose key is the address.
            yield next((key for key, _ in entries(address)), address)


def _parse_address(node: yaml.Node | None) -> str:
    return _canonical_address(node.value if isinstance(node, yaml.ScalarNode) else "")


def _canonical_address(text: str) -> str:
    try:
        address = ip_interface(text).ip
    except ValueError:
        return ""
    return "" if address.is_loopback or address.is_link_local else str(address)


def with_macs(text: str, macs: Mapping[str, str]) -> str:
    """Replace MAC addresses in a network-config, and leave everything else unchanged.

    `macs` maps each old address, in lower case, to its new address.
    """
    if not text or not macs:
        return text
    pattern = re.compile("|".join(map(re.escape, macs)), re.IGNORECASE)
    return pattern.sub(lambda match: macs[match[0].lower()], text)


def with_mac_identifier(text: str) -> str:
    """Make each DHCP interface of a version 2 network-config identify itself by its MAC address.

    An interface that names an identifier keeps it. Any other text is returned unchanged.
    """
    root, config = _parse_config(text, "2")
    sections = distinct(section for _, section in entries(config))
    devices = [
        device
        for device in distinct(device for section in sections for _, device in entries(section))
        if _is_true(_merged_value(device, "dhcp4")) and not _merged_value(device, "dhcp-identifier")
    ]
    for device in devices:
        device.value.append((_string_node("dhcp-identifier"), _string_node("mac")))
    try:
        return str(yaml.serialize(root)) if devices else text
    except RecursionError:
        return text


def uses_dhcp_in_version_1(text: str) -> bool:
    """Return whether a network-config has version 1 and enables DHCP for IPv4."""
    _, config = _parse_config(text, "1")
    return any(
        _is_scalar(value(subnet, "type"), kind)
        for subnet in _subnets_v1(config)
        for kind in ("dhcp", "dhcp4")
    )


def _parse_config(text: str, version: str) -> tuple[yaml.Node | None, yaml.Node | None]:
    """Return the root node and the node with the settings, or two None for another format."""
    if not text or text.lstrip().startswith("## template:"):
        return None, None
    try:
        root = parse_root(text)
    except InvalidYaml:
        return None, None
    config = value(root, "network") or root
    return (root, config) if _is_scalar(value(config, "version"), version) else (None, None)


def _merged_value(node: yaml.Node, name: str) -> yaml.Node | None:
    """Return a mapping's value for a key, which can also come from a merge key (``<<``)."""
    merged = value(node, "<<")
    return next(filter(None, (value(part, name) for part in (node, merged, *items(merged)))), None)


def _is_true(node: yaml.Node | None) -> bool:
    return isinstance(node, yaml.ScalarNode) and node.value.lower() in {"true", "yes", "on", "y"}


def _string_node(text: str) -> yaml.Node:
    return yaml.ScalarNode("tag:yaml.org,2002:str", text)


def generate_config(nics: Sequence[NicSpec], dns_servers: Sequence[str] = ()) -> str:
    """Return a network-config that gives every NIC its static addresses, or else enables DHCP.

    By default cloud-init brings up only one NIC. The default route and `dns_servers` belong to the
    first NIC with a gateway, or else to the first NIC. `dns_servers` replace those from DHCP.
    """
    primary = next((index for index, nic in enumerate(nics) if nic.gateways), 0)
    devices = {}
    for index, (nic, metrics) in enumerate(zip(nics, _gateway_metrics(nics), strict=True)):
        device: dict[str, object] = {"match": {"macaddress": nic.mac}}
        if nic.static_addresses:
            device |= _static_settings(nic, metrics)
        else:
            device |= _dhcp_settings(index, uses_dns=not dns_servers)
        if dns_servers and index == primary:
            device["nameservers"] = {"addresses": list(dns_servers)}
        devices[f"card{index}"] = device
    text: str = yaml.safe_dump({"version": 2, "ethernets": devices}, sort_keys=False)
    return text


def _gateway_metrics(nics: Sequence[NicSpec]) -> Iterator[dict[str, int | None]]:
    """Yield, for each NIC, the gateways that get a default route, and the metric of each route.

    cloud-init's renderer for NetworkManager crashes on a metric for an interface's second IP
    version. A route without a metric cannot be ranked, so it must be the only IPv6 default route.
    """
    ipv6_routed = [nic for nic in nics if any(map(_is_ipv6, nic.gateways or ()))]
    dual_stack = [nic for nic in ipv6_routed if not all(map(_is_ipv6, nic.static_ips))]
    for index, nic in enumerate(nics):
        yield {
            via: None if _is_ipv6(via) and nic in dual_stack else _GATEWAY_METRIC + index
            for via in nic.gateways or ()
            if not (_is_ipv6(via) and dual_stack and nic is not ipv6_routed[0])
        }


def _is_ipv6(address: str) -> bool:
    return ":" in address


def _static_settings(nic: NicSpec, metrics: Mapping[str, int | None]) -> dict[str, object]:
    routes: list[dict[str, object]] = []
    for via, metric in metrics.items():
        # Only netplan understands "to: default", and "gateway4" is deprecated.
        unspecified = "::" if _is_ipv6(via) else str(IPv4Address(0))
        route: dict[str, object] = {"to": f"{unspecified}/0", "via": via}
        if metric is not None:
            route["metric"] = metric
        if via in nic.on_link_gateways:
            # Only netplan understands "on-link". The other renderers get a route to the gateway.
            route["on-link"] = True
            routes.append({"to": str(ip_interface(via)), "via": unspecified, "scope": "link"})
        routes.append(route)
    # cloud-init attaches all routes to the first address, and only IPv4 there suits all renderers.
    addresses = sorted(nic.static_addresses or (), key=_is_ipv6)
    return {"addresses": addresses, **({"routes": routes} if routes else {})}


def _dhcp_settings(index: int, *, uses_dns: bool) -> dict[str, object]:
    settings: dict[str, object] = {"dhcp4": True}
    overrides: dict[str, object] = {} if uses_dns else {"use-dns": False}
    if index:
        overrides["route-metric"] = _ROUTE_METRIC * (index + 1)
    if overrides:
        settings["dhcp4-overrides"] = overrides
    if index:  # The boot must not wait for a further network, which may have no DHCP server.
        settings["optional"] = True
    return settings
