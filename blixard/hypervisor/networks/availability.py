"""Finds the networks that this host cannot provide, without changing its devices."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

import ifaddr

from blixard.hypervisor.networks import bridge_filter, links
from blixard.hypervisor.networks.table import NetworkTable, colliding_route
from blixard.hypervisor.networks.tools import find_program, query
from blixard.model.errors import BlixardError
from blixard.model.network import NetworkRecord, NetworkSpec
from blixard.model.problem import BRIDGE_FIREWALL_CHECK
from blixard.model.syntax.vlans import parse_vlans

_INTERFACES = Path("/sys/class/net")
_ROUTES = Path("/proc/thread-self/net/route")

Devices = Mapping[str, dict[str, Any]]
"""The output of ``ip -json -details address show``, by device name."""


def unavailable_networks(table: NetworkTable) -> dict[str, str]:
    """Return the cause and the remedy for each such network, by name. This call blocks."""
    cluster = table.cluster()
    # Query the host only on demand, because plain bridges do not require iproute2.
    devices = cache(lambda: {link["ifname"]: link for link in query("ip", "address", "show")})
    own_addresses = cache(lambda: links.resolve((cluster.own_host,)))
    problems = {}
    for name in {*table.bridges, *cluster.by_name}:
        network = cluster.by_name.get(name)
        try:
            if network is None or network.record.spec.is_plain_bridge:
                problems[name] = _plain_bridge_problem(table.host_bridge(name))
            elif network.record.spec.bridge:
                problems[name] = vlan_problem(network.record.spec, devices())
            else:
                find_program("nft")
                problems[name] = _vxlan_problem(network.record, own_addresses(), devices())
        except BlixardError as error:
            problems[name] = error.message
        if table.uplinks and (bridge := table.host_bridge(name)) and not problems[name]:
            problems[name] = table.uplinks.unavailability(bridge)
    problems |= _firewall_problems(table, [name for name in problems if not problems[name]])
    return {name: problem for name, problem in sorted(problems.items()) if problem}


def lost_uplinks(table: NetworkTable) -> dict[str, str]:
    """Return the cause and the remedy for each network that no longer leads off the host.

    This call blocks, but starts no program and does not wait for DNS.
    """
    if (monitor := table.uplinks) is None:
        return {}
    cluster, bridge_problem = table.cluster(), cache(monitor.problem)
    bridges = {name: table.host_bridge(name) for name in {*table.bridges, *cluster.by_name}}
    problems = {name: bridge_problem(bridge) for name, bridge in bridges.items() if bridge}
    tunnelled = [name for name, network in cluster.by_name.items() if network.record.vni]
    address = links.last_resolved(cluster.own_host) if tunnelled else None
    if address is not None and (device := _device_with_address(str(address))):
        problems |= dict.fromkeys(tunnelled, monitor.tunnel_problem(device))
    return {name: problem for name, problem in sorted(problems.items()) if problem}


def vlan_problem(spec: NetworkSpec, devices: Devices) -> str:
    """Return why the host's bridge cannot carry the VLANs of a network, or ''. Pure."""
    if problem := links.bridge_problem(spec, devices.get(spec.bridge, {})):
        return problem
    vlans = {spec.vlan, *parse_vlans(spec.trunk)}
    for name, device in devices.items():
        info, parent = device.get("linkinfo", {}), devices.get(device.get("link", ""), {})
        # The kernel offers a tagged frame to a port's VLAN devices before the port's bridge.
        is_on_port = info.get("info_kind") == "vlan" and parent.get("master") == spec.bridge
        if is_on_port and (vlan := info["info_data"]["id"]) in vlans:
            alternative = f", or remove VLAN {vlan} from the trunk" if vlan != spec.vlan else ""
            return (
                f"{name} takes the frames of VLAN {vlan} before they reach {spec.bridge}: replace "
                f"{name} with {spec.bridge}.{vlan}{alternative}"
            )
    return ""


def _device_with_address(address: str) -> str:
    """Return the name of the interface that has an address, or ''. Blocking."""
    for adapter in ifaddr.get_adapters():
        if any(address == (ip.ip if isinstance(ip.ip, str) else ip.ip[0]) for ip in adapter.ips):
            return adapter.nice_name.partition(":")[0]  # An address label has the form eth0:1.
    return ""


def _firewall_problems(table: NetworkTable, names: list[str]) -> dict[str, str]:
    if BRIDGE_FIREWALL_CHECK in table.ignored_checks:
        return {}
    bridges, networks = {}, table.cluster().by_name
    for name in names:
        record = networks[name].record if name in networks else None
        if record is None or record.spec.is_plain_bridge:
            bridges[name] = table.host_bridge(name)
        elif not record.spec.trunk:  # The forward chains do not see frames with a VLAN tag.
            bridges[name] = links.bridge_name(record.number)
    problems = bridge_filter.problems(set(bridges.values())) or {}
    return {name: problems[bridge] for name, bridge in bridges.items() if bridge in problems}


def _plain_bridge_problem(bridge: str) -> str:
    exists = (_INTERFACES / bridge / "bridge").is_dir()
    return "" if exists else f"the host has no bridge {bridge}: create the bridge"


def _vxlan_problem(record: NetworkRecord, own: list[links.Address], devices: Devices) -> str:
    subnet, bridge = record.spec.subnet, links.bridge_name(record.number)
    # A route prevents only the creation of the network.
    if subnet and bridge not in devices:
        route = colliding_route(subnet, bridge, _ROUTES.read_text())
        if route:
            return f"{subnet} overlaps the host's route {route}: use another subnet"
    problems = (
        links.mtu_problem(record.spec.mtu, address.version, device)
        for address in own
        for device in devices.values()
        if any(entry.get("local") == str(address) for entry in device.get("addr_info", ()))
    )
    return next(filter(None, problems), "")
