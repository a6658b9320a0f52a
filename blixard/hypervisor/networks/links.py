"""Connects the bridge of a cluster network to the other hosts. Every function blocks.

A cluster network is a guest network that is defined for all nodes in the replicated state, such as
a VLAN or a VXLAN.

Guests connect to the network's own bridge, ``bxnNUMBER``, which the caller has created. That bridge
has one more port:

- VXLAN: the tunnel device ``bxvNUMBER``.
- Trunk: ``bxaNUMBER``, whose veth peer ``bxuNUMBER`` is a port of the host's bridge.
- VLAN: the 802.1Q device ``bxvNUMBER`` on top of such a veth pair.

The *host's bridge* is the existing bridge that the spec of a VLAN or trunk network names. Each such
network adds one port to that bridge, and never changes the bridge's settings or other ports.

The last step in setting up a device is to set its alias (ifalias). A device without the expected
alias is therefore incomplete or outdated, and is replaced.
"""

from __future__ import annotations

import socket
from collections.abc import Collection, Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any, TypeAlias

from blixard.hypervisor.networks import packet_filters
from blixard.hypervisor.networks.firewall import SOURCE_PORTS
from blixard.hypervisor.networks.tools import query, run, run_batch
from blixard.model.errors import BlixardError, Code
from blixard.model.network import VXLAN_OVERHEAD, VXLAN_PORT, NetworkRecord, NetworkSpec
from blixard.model.syntax.vlans import parse_vlans, vlan_ranges

Address: TypeAlias = IPv4Address | IPv6Address

_BROADCASTS = "00:00:00:00:00:00"  # the forwarding entry for frames without a known destination
_UNTAGGED = ["PVID", "Egress Untagged"]
_last_resolved: dict[str, Address] = {}


def bridge_name(number: int) -> str:
    """Return the name of the bridge to which the guests of a network connect."""
    return f"bxn{number}"


def resolve(hosts: Iterable[str]) -> list[Address]:
    """Return one address for each host that can be resolved, preferably an IPv4 address.

    A name keeps its last address while DNS is down. Loopback addresses are left out, because Debian
    resolves a host's own name to a loopback address.
    """
    addresses = []
    for host in hosts:
        try:
            found = [ip_address(info[4][0]) for info in socket.getaddrinfo(host, None)]
        except (OSError, ValueError):
            found = []
        if usable := [address for address in found if not address.is_loopback]:
            _last_resolved[host] = min(usable, key=lambda address: (address.version, int(address)))
        if host in _last_resolved:
            addresses.append(_last_resolved[host])
    return addresses


def last_resolved(host: str) -> Address | None:
    """Return the last result of `resolve` for a host, without waiting for DNS."""
    return _last_resolved.get(host)


def host_bridge_mtu(spec: NetworkSpec) -> int:
    """Return the MTU of the host's bridge.

    :raises BlixardError: FAILED_PRECONDITION if that bridge cannot carry the network.
    """
    return int(_host_bridge(spec)["mtu"])


def isolate_host(record: NetworkRecord) -> None:
    """Filter the traffic between the network's bridge and the host's own IP stack."""
    subnet = record.spec.subnet
    filter_bridge(record, packet_filters.to_host(subnet), packet_filters.from_host(subnet))


def filter_bridge(record: NetworkRecord, ingress: str, egress: str, version: str = "") -> None:
    """Set the filters of the network's bridge, unless the bridge has this `version` of them."""
    bridge = bridge_name(record.number)
    if _link(bridge).get("ifalias") != (alias := _alias(record) + version):
        _set_filters(bridge, ingress=ingress, egress=egress)
        run("ip", "link", "set", "dev", bridge, "alias", alias)


def is_filtered(bridge: str) -> bool:
    """Return whether the bridge of a cluster network has its filters."""
    return bool(_link(bridge).get("ifalias"))


def has_tunnel(record: NetworkRecord) -> bool:
    """Return whether this host has the tunnel device of a VXLAN network."""
    alias: str = _link(f"bxv{record.number}").get("ifalias", "")
    return alias.startswith(f"{_alias(record)} from ")


def connect_vxlan(record: NetworkRecord, own: Address | None, peers: Collection[Address]) -> None:
    """Attach the tunnel device to the network's bridge, and send broadcasts to `peers`.

    The device learns where each MAC address is. QEMU announces a guest after a live migration, so
    the guest's traffic follows to the new host without waiting for an update of the cluster state.
    """
    device, bridge = f"bxv{record.number}", bridge_name(record.number)
    version = 4 if own is None else own.version
    # Behind one-to-one NAT, no interface has the address `own`, at which the other hosts reach this
    # host. The tunnel then uses the wildcard address.
    uplinks = [] if own is None else query("ip", "address", "show", "to", str(own))
    local = str(own) if uplinks else {4: "0.0.0.0", 6: "::"}[version]  # noqa: S104
    alias, link = f"{_alias(record)} from {local}", _link(device)
    if (link.get("ifalias"), link.get("master")) != (alias, bridge) or "UP" not in link["flags"]:
        for uplink in uplinks:
            if problem := mtu_problem(record.spec.mtu, version, uplink):
                raise BlixardError(Code.FAILED_PRECONDITION, problem)
        _delete(device)
        run(
            *("ip", "link", "add", "name", device, "mtu", str(record.spec.mtu), "type", "vxlan"),
            *("id", str(record.vni), "local", local, "dstport", str(VXLAN_PORT)),
            *("srcport", *map(str, SOURCE_PORTS)),
        )
        to_tunnel = packet_filters.to_tunnel(record.spec.subnet)
        _set_filters(device, ingress=packet_filters.from_tunnel(), egress=to_tunnel)
        _bring_up(device, "master", bridge, alias=alias)
    entries = query("bridge", "fdb", "show", "dev", device)
    current = {entry["dst"] for entry in entries if entry["mac"] == _BROADCASTS}
    desired = {str(peer) for peer in peers if peer.version == version}
    run_batch(
        "bridge",
        [f"fdb append {_BROADCASTS} dev {device} dst {peer}" for peer in desired - current]
        + [f"fdb del {_BROADCASTS} dev {device} dst {peer}" for peer in current - desired],
    )


def connect_vlans(record: NetworkRecord) -> None:
    """Connect the network's bridge to its VLANs on the host's bridge."""
    spec, number, alias = record.spec, record.number, _alias(record)
    inner, outer = f"bxa{number}", f"bxu{number}"
    port = inner if spec.trunk else f"bxv{number}"
    try:
        host_bridge = _host_bridge(spec)
    except BlixardError:
        # Disconnect the network, because the error may mean that the host's bridge no longer
        # filters VLANs. If a trunk stayed connected to such a bridge, the guests could reach all
        # VLANs.
        disconnect(number)
        raise
    link = _link(outer)
    is_complete = (link.get("ifalias"), link.get("master")) == (alias, spec.bridge)
    is_complete = is_complete and _link(port).get("master") == bridge_name(number)
    if not is_complete:
        disconnect(number)
        mtu = ("mtu", str(host_bridge["mtu"]))
        # Use a high MAC address, so that the host's bridge keeps its current MAC address. A bridge
        # without a fixed MAC address takes the lowest address among its ports.
        mac = "fe:ff:" + number.to_bytes(4, "big").hex(":")
        run(
            *("ip", "link", "add", "name", outer, "address", mac, *mtu, "master", spec.bridge),
            *("type", "veth", "peer", "name", inner, *mtu),
        )
        if not spec.trunk:
            vlan = ("type", "vlan", "id", str(spec.vlan))
            run("ip", "link", "add", "link", inner, "name", port, *vlan)
            _set_filters(inner, ingress=packet_filters.tagged_only())
            _bring_up(inner, "arp", "off", alias=alias)
        _bring_up(port, "master", bridge_name(number), alias=alias)
    if _is_vlan_aware(host_bridge):
        _set_port_vlans(outer, spec)
    if not is_complete:
        _bring_up(outer, alias=alias)


def disconnect(number: int) -> None:
    """Delete the devices that connect a network's bridge to the other hosts."""
    _delete(f"bxv{number}")
    _delete(f"bxu{number}")


def bridge_problem(spec: NetworkSpec, link: dict[str, Any]) -> str:
    """Return why the device `link` cannot be the host's bridge of a network, or ''."""
    if link.get("linkinfo", {}).get("info_kind") != "bridge":
        problem = f"{'is not a bridge' if link else 'does not exist'}: create the bridge"
    elif spec.trunk and not _is_vlan_aware(link):
        problem = "does not filter VLANs, which a trunk requires: make the bridge VLAN-aware"
    else:
        return ""
    return f"{spec.bridge} {problem}"


def mtu_problem(mtu: int, ip_version: int, uplink: dict[str, Any]) -> str:
    """Return why the packets of a VXLAN network do not fit through `uplink`, or ''."""
    overhead = VXLAN_OVERHEAD[ip_version]
    if mtu + overhead <= uplink["mtu"]:
        return ""
    return (
        f"an MTU of {mtu} does not fit through {uplink['ifname']}, whose MTU is {uplink['mtu']}: "
        f"raise the MTU of {uplink['ifname']} to {mtu + overhead}, or use a network with an MTU of "
        f"at most {uplink['mtu'] - overhead}"
    )


def _host_bridge(spec: NetworkSpec) -> dict[str, Any]:
    link = _link(spec.bridge)
    if problem := bridge_problem(spec, link):
        message = f"{problem}, or limit the network to other nodes"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return link


def _is_vlan_aware(bridge: dict[str, Any]) -> bool:
    return bool(bridge["linkinfo"]["info_data"].get("vlan_filtering"))


def _set_port_vlans(port: str, spec: NetworkSpec) -> None:
    """Let a port of the host's bridge carry exactly the network's VLANs."""
    # Without a trunk, the 802.1Q device adds and removes the tag.
    untagged = spec.vlan if spec.trunk else 0
    desired: dict[int, list[str]] = {vlan: [] for vlan in parse_vlans(spec.trunk) or {spec.vlan}}
    if untagged:
        desired[untagged] = _UNTAGGED
    current = {
        vlan: entry.get("flags", [])
        for device in query("bridge", "vlan", "show", "dev", port)
        for entry in device.get("vlans", ())
        for vlan in range(entry["vlan"], entry.get("vlanEnd", entry["vlan"]) + 1)
    }
    wrong = {vlan for vlan, flags in current.items() if desired.get(vlan) != flags}
    missing = {vlan for vlan, flags in desired.items() if current.get(vlan) != flags}
    commands = [f"vlan del dev {port} vid {vlans}" for vlans in vlan_ranges(wrong)]
    commands += [f"vlan add dev {port} vid {vlans}" for vlans in vlan_ranges(missing - {untagged})]
    if untagged in missing:
        commands.append(f"vlan add dev {port} vid {untagged} pvid untagged")
    run_batch("bridge", commands)


def _alias(record: NetworkRecord) -> str:
    return f"Blixard network {record.spec.name}"


def _link(name: str) -> dict[str, Any]:
    return next(iter(query("ip", "link", "show", "dev", name)), {})


def _delete(name: str) -> None:
    if _link(name):
        run("ip", "link", "delete", "dev", name)


def _bring_up(device: str, *settings: str, alias: str) -> None:
    # Keep the host from getting an IPv6 address on the device. The command fails if IPv6 is
    # disabled, which is harmless.
    run("ip", "link", "set", "dev", device, "addrgenmode", "none", check=False)
    run("ip", "link", "set", "dev", device, *settings, "up")
    run("ip", "link", "set", "dev", device, "alias", alias)


def _set_filters(device: str, **programs: str) -> None:
    run("tc", "qdisc", "replace", "dev", device, "clsact")
    for direction, program in programs.items():
        run(
            *("tc", "filter", "replace", "dev", device, direction, "protocol", "all"),
            *("pref", "1", "handle", "1", "bpf", "bytecode", program, "direct-action"),
        )
