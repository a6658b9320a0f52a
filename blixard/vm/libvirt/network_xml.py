"""The libvirt network behind ``nat`` as XML: written, and read back. Pure.

Source: https://libvirt.org/formatnetwork.html
"""

from __future__ import annotations

import ipaddress
import uuid
from collections.abc import Mapping
from typing import NamedTuple
from xml.etree.ElementTree import (
    Element,
    SubElement,
    fromstring,
    indent,
    register_namespace,
    tostring,
)

from blixard.model.subnet import guests, hosts_address
from blixard.vm.network_table import NetworkTable

NAMESPACE = "https://blixard.dev/xmlns/network/1"
DOMAIN = "blixard.internal"
"""Guests are told to search it: systemd-resolved asks no server for a name without a dot."""
_DNSMASQ = "http://libvirt.org/schemas/network/dnsmasq/1.0"
_HOSTS_FILE = "dhcp-hostsfile="
_NAMES_FILE = "addn-hosts="
_MARK = f"{{{NAMESPACE}}}network"
_UUIDS = uuid.UUID("4f0f3c4e-3a6b-5d0e-9a53-6f1d6f4e2a17")  # drawn once, for uuid5

register_namespace("blixard-network", NAMESPACE)
register_namespace("dnsmasq", _DNSMASQ)


class Network(NamedTuple):
    """A libvirt network as it is. `owner` is None where it is not marked as ours.

    `hosts_file` has the addresses that it keeps for certain guests. A network that a version before
    0.7.0 made has none, and keeps those that are `kept`, by MAC. `names_file` has the guests'
    names; one that a version before 0.9.0 made has none.
    """

    owner: str | None
    subnet: str
    hosts_file: str = ""
    kept: Mapping[str, str] = {}
    names_file: str = ""


def nat_xml(table: NetworkTable, owner: str, hosts_file: str) -> str:
    """The network of a node. `hosts_file` is an absolute path: see `hosts_text`."""
    host = hosts_address(table.nat_subnet)
    first, last = guests(table.nat_subnet)
    root = Element("network")
    SubElement(root, "name").text = table.nat_name
    SubElement(root, "uuid").text = str(uuid.uuid5(_UUIDS, f"{owner}/{table.nat_name}"))
    SubElement(SubElement(root, "metadata"), _MARK, owner=owner)
    SubElement(root, "forward", mode="nat")
    SubElement(root, "bridge", name=table.nat_name, stp="off", delay="0")
    SubElement(root, "mac", address=_hosts_mac(host))
    prefix = ipaddress.IPv4Network(table.nat_subnet).prefixlen
    address = SubElement(root, "ip", address=host, prefix=str(prefix))
    dhcp = SubElement(address, "dhcp")
    SubElement(dhcp, "range", start=first, end=last)
    options = SubElement(root, f"{{{_DNSMASQ}}}options")
    for value in (
        # Guests go by their MACs: clones of one disk may all send the identifier that was in it.
        "dhcp-ignore-clid",
        _HOSTS_FILE + hosts_file,
        f"{_NAMES_FILE}{hosts_file}-names",
        # Not libvirt's <domain>: with it, dnsmasq ties names to leases, which outlive their VMs,
        # and lets each guest put a name of its own choice into the domain.
        f"local=/{DOMAIN}/",
        f"dhcp-option=option:domain-name,{DOMAIN}",
    ):
        SubElement(options, f"{{{_DNSMASQ}}}option", value=value)
    indent(root)
    return tostring(root, encoding="unicode") + "\n"


def host_xml(mac: str, address: str) -> str:
    """What keeps an address for a MAC, in the form that virNetworkUpdate takes."""
    return tostring(Element("host", mac=mac, ip=address), encoding="unicode")


def hosts_text(hosts: Mapping[str, str]) -> str:
    """What dnsmasq reads from a network's file: the address that is kept for each MAC."""
    return "".join(f"{mac},{address}\n" for mac, address in sorted(hosts.items()))


def names_text(names: Mapping[str, str]) -> str:
    """What dnsmasq reads from a network's file of names, as /etc/hosts."""
    lines = (f"{address} {name}.{DOMAIN} {name}\n" for address, name in sorted(names.items()))
    return "".join(lines)


def read_hosts(text: str) -> dict[str, str]:
    """As `hosts_text` wrote it; by MAC."""
    pairs = (line.partition(",") for line in text.splitlines())
    return {mac: address for mac, _, address in pairs if address}


def read_network(xml: str) -> Network:
    """What libvirt says of a network."""
    root = fromstring(xml)  # noqa: S314 - libvirtd's own answer
    mark, address = root.find(f"metadata/{_MARK}"), root.find("ip")
    subnet = ""
    if address is not None and address.get("address"):
        size = address.get("prefix") or address.get("netmask")
        subnet = str(ipaddress.ip_network(f"{address.get('address')}/{size}", strict=False))
    hosts = root.iterfind("ip/dhcp/host")
    options = [one.get("value", "") for one in root.iter(f"{{{_DNSMASQ}}}option")]
    names = [value.removeprefix(_NAMES_FILE) for value in options if value.startswith(_NAMES_FILE)]
    files = [value.removeprefix(_HOSTS_FILE) for value in options if value.startswith(_HOSTS_FILE)]
    return Network(
        owner=None if mark is None else mark.get("owner", ""),
        subnet=subnet,
        hosts_file=files[0] if files else "",
        kept={host.get("mac", ""): host.get("ip", "") for host in hosts},
        names_file=names[0] if names else "",
    )


def _hosts_mac(address: str) -> str:
    """The host's MAC on the network: the same on all hosts that have the same address there.

    A guest that comes from another host then still knows whom to send its packets to.
    """
    return "02:62:" + ipaddress.IPv4Address(address).packed.hex(":")
