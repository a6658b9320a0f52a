"""Writes and parses the XML of the libvirt networks behind ``nat`` and cluster networks. No I/O.

Source: https://libvirt.org/formatnetwork.html
"""

from __future__ import annotations

import ipaddress
import uuid
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple
from xml.etree.ElementTree import Element, SubElement, indent, register_namespace

from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.network import NetworkRecord
from blixard.model.syntax.subnet import guests, host_mac, hosts_address, room

NAMESPACE = "https://blixard.dev/xmlns/network/1"
DNS_DOMAIN = "blixard.internal"
"""The guests' DNS search domain.

Guests need one because systemd-resolved does not query DNS for single-label names.
"""
CLUSTER_NETWORK_PREFIX = "blixard-net-"
_DNSMASQ = "http://libvirt.org/schemas/network/dnsmasq/1.0"
_HOSTS_FILE = "dhcp-hostsfile="
_NAMES_FILE = "addn-hosts="
_REFUSE_INTERNAL_NAMES = (f"server=/{DNS_DOMAIN}/127.0.0.1#0", "server=//127.0.0.1#0")
"""Keeps other networks' full and short names from the upstream DNS; see `refused_domains_text`."""
_MARK = f"{{{NAMESPACE}}}network"
_UUID_NAMESPACE = uuid.UUID("4f0f3c4e-3a6b-5d0e-9a53-6f1d6f4e2a17")  # a fixed namespace for uuid5

register_namespace("blixard-network", NAMESPACE)
register_namespace("dnsmasq", _DNSMASQ)


class Network(NamedTuple):
    """The parsed state of a libvirt network. `owner` is None if it has no Blixard metadata.

    `hosts_file` holds the DHCP reservations. A network created before version 0.7.0 has no such
    file, and holds the reservations in its XML (`reservations`, by MAC address). `names_file` holds
    the guests' DNS names; a network created before version 0.9.0 has none. `cluster_id` is set for
    a cluster network. `is_routed` is false for an isolated network.
    """

    owner: str | None
    subnet: str
    hosts_file: str = ""
    reservations: Mapping[str, str] = {}
    names_file: str = ""
    cluster_id: str = ""
    is_routed: bool = False


def nat_xml(table: NetworkTable, owner: str, hosts_file: str) -> str:
    """Return the XML of the network ``nat``. `hosts_file` is an absolute path; see `hosts_text`."""
    host = hosts_address(table.nat_subnet)
    first, last = guests(table.nat_subnet)
    root = Element("network")
    SubElement(root, "name").text = table.nat_name
    SubElement(root, "uuid").text = str(uuid.uuid5(_UUID_NAMESPACE, f"{owner}/{table.nat_name}"))
    SubElement(SubElement(root, "metadata"), _MARK, owner=owner)
    SubElement(root, "forward", mode="nat")
    SubElement(root, "bridge", name=table.nat_name, stp="off", delay="0")
    SubElement(root, "mac", address=host_mac(table.nat_subnet))
    prefix = ipaddress.IPv4Network(table.nat_subnet).prefixlen
    address = SubElement(root, "ip", address=host, prefix=str(prefix))
    dhcp = SubElement(address, "dhcp")
    SubElement(dhcp, "range", start=first, end=last)
    _add_dnsmasq_options(root, hosts_file, DNS_DOMAIN, f"servers-file={hosts_file}-servers")
    indent(root)
    return to_xml(root) + "\n"


def cluster_network_name(number: int) -> str:
    """Return the name of the libvirt network behind a cluster network."""
    return f"{CLUSTER_NETWORK_PREFIX}{number}"


def cluster_network_uuid(record: NetworkRecord, cluster_id: str) -> str:
    """Return a UUID that changes whenever the libvirt network would have to be created again."""
    identity = f"{cluster_id}/{record.number}/{record.spec.name}/{record.spec.wiring}"
    return str(uuid.uuid5(_UUID_NAMESPACE, identity))


def cluster_dns_domain(network: str) -> str:
    """Return the DNS domain of the guests on a VXLAN network."""
    return f"{network}.{DNS_DOMAIN}"


def cluster_network_xml(
    record: NetworkRecord, *, cluster_id: str, owner: str, bridge: str, mtu: int, hosts_file: str
) -> str:
    """Return the XML of a cluster network, which is isolated unless it has a gateway."""
    root = Element("network")
    SubElement(root, "name").text = cluster_network_name(record.number)
    SubElement(root, "uuid").text = cluster_network_uuid(record, cluster_id)
    SubElement(SubElement(root, "metadata"), _MARK, owner=owner, cluster=cluster_id)
    if record.spec.gateway:
        # In this mode, libvirt adds no firewall rules. It turns on IP forwarding, which the
        # daemon's sandbox forbids, and has dnsmasq announce the route and forward queries.
        SubElement(root, "forward", mode="open")
    SubElement(root, "bridge", name=bridge, stp="off", delay="0")
    SubElement(root, "mtu", size=str(mtu))
    if subnet := record.spec.subnet:
        network = ipaddress.IPv4Network(subnet)
        SubElement(root, "mac", address=host_mac(subnet))
        SubElement(root, "ip", address=hosts_address(subnet), prefix=str(network.prefixlen))
        _add_dnsmasq_options(
            root,
            hosts_file,
            cluster_dns_domain(record.spec.name),
            # There is no dynamic range, because the DHCP servers on different hosts would lease the
            # same addresses.
            f"dhcp-range={network.network_address},static,{network.netmask}",
            "dhcp-authoritative",  # renew the lease of a guest that comes from another host
            f"dhcp-lease-max={2 * room(subnet)}",
            "filter-AAAA",  # answer "no IPv6 address" for a VM's short name, instead of REFUSED
            *(_REFUSE_INTERNAL_NAMES if record.spec.gateway else ()),
        )
    indent(root)
    return to_xml(root) + "\n"


def _add_dnsmasq_options(root: Element, hosts_file: str, domain: str, *more: str) -> None:
    options = SubElement(root, f"{{{_DNSMASQ}}}options")
    for value in (
        # Identify guests by MAC, because clones of one disk may all send the same client ID.
        "dhcp-ignore-clid",
        _HOSTS_FILE + hosts_file,
        f"{_NAMES_FILE}{hosts_file}-names",
        # Do not use the <domain> element of libvirt's network XML. With that element, dnsmasq would
        # tie names to leases, which outlive their VMs, and would let each guest register any name
        # in the DNS domain.
        f"local=/{domain}/",
        f"dhcp-option=option:domain-name,{domain}",
        *more,
    ):
        SubElement(options, f"{{{_DNSMASQ}}}option", value=value)


def host_xml(mac: str, address: str) -> str:
    """Return the XML of one DHCP reservation, for virNetworkUpdate."""
    return to_xml(Element("host", mac=mac, ip=address))


def hosts_text(hosts: Mapping[str, str]) -> str:
    """Return the content of dnsmasq's hosts file: the reserved address of each MAC."""
    return "".join(f"{mac},{address}\n" for mac, address in sorted(hosts.items()))


def with_former_holders(
    hosts: Mapping[str, str], leases: Mapping[str, str], protected_macs: Collection[str] = ()
) -> dict[str, str]:
    """Return `hosts` with a second MAC for each address that a removed interface has leased.

    A lease outlives its interface. dnsmasq hands such an address out only if the reservation lists
    both the new and the old MAC.

    :param leases: the MAC that has leased each address.
    :param protected_macs: interfaces without a reservation that must keep their leases.
    """
    entries = {}
    for mac, address in hosts.items():
        holder = leases.get(address, mac)
        entries[mac if holder in hosts or holder in protected_macs else f"{mac},{holder}"] = address
    return entries


def names_text(names: Mapping[str, str], domain: str = DNS_DOMAIN) -> str:
    """Return the content of dnsmasq's names file, in /etc/hosts format."""
    lines = (f"{address} {name}.{domain} {name}\n" for address, name in sorted(names.items()))
    return "".join(lines)


def refused_domains_text(networks: Iterable[str]) -> str:
    """Return the servers file with which the dnsmasq of ``nat`` refuses the VXLAN networks' names.

    After REFUSED, a guest asks its next name server, whereas NXDOMAIN is final. Forwarding the
    query would reveal the names to all tenants. dnsmasq has no option to refuse a domain, but does
    so if it cannot send the query, and the kernel sends nothing to port 0.
    """
    return "".join(f"server=/{cluster_dns_domain(name)}/127.0.0.1#0\n" for name in sorted(networks))


def read_hosts(text: str) -> dict[str, str]:
    """Parse the output of `hosts_text` into addresses by MAC."""
    lines = (line.split(",") for line in text.splitlines())
    return {fields[0]: fields[-1] for fields in lines if len(fields) > 1 and fields[-1]}


def read_port_mac(xml: str) -> str:
    """Return the MAC of the interface that a network's port connects."""
    mac = from_xml(xml).find("mac")
    return "" if mac is None else mac.get("address", "")


def read_network(xml: str) -> Network:
    """Parse a network's XML."""
    root = from_xml(xml)
    mark, address = root.find(f"metadata/{_MARK}"), root.find("ip")
    subnet = ""
    if address is not None and address.get("address"):
        size = address.get("prefix") or address.get("netmask")
        subnet = str(ipaddress.ip_network(f"{address.get('address')}/{size}", strict=False))
    hosts = root.iterfind("ip/dhcp/host")
    options = [option.get("value", "") for option in root.iter(f"{{{_DNSMASQ}}}option")]
    names = [value.removeprefix(_NAMES_FILE) for value in options if value.startswith(_NAMES_FILE)]
    files = [value.removeprefix(_HOSTS_FILE) for value in options if value.startswith(_HOSTS_FILE)]
    return Network(
        owner=None if mark is None else mark.get("owner", ""),
        subnet=subnet,
        hosts_file=files[0] if files else "",
        reservations={host.get("mac", ""): host.get("ip", "") for host in hosts},
        names_file=names[0] if names else "",
        cluster_id="" if mark is None else mark.get("cluster", ""),
        is_routed=root.find("forward") is not None,
    )
