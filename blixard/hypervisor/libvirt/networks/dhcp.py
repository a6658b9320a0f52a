"""Maintains the DHCP reservations and DNS names of the built-in network ``nat`` and of VXLANs.

Every function blocks, may raise libvirtError, and is idempotent. A guest's reservations are stored
in its mark, the metadata element that Blixard adds to the domain. This module copies the
reservations to a hosts file, which dnsmasq reads. For ``nat``, that file is written when the
network is created, and when a guest is defined, changed, started or removed. The files of a VXLAN
network list the guests of all nodes, so they are written from the cluster state.

virNetworkUpdate is avoided because it briefly removes the network's firewall rules. If a guest
opens a connection at that moment, NAT is never applied to the connection, and the connection hangs.
virNetworkUpdate is used only for a network that an older version of Blixard created without a hosts
file. Such a network lasts until the host reboots.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import libvirt
import structlog

from blixard.hypervisor.host.files import file_errors, partial_path
from blixard.hypervisor.libvirt.connection.errors import (
    is_no_domain,
    is_no_network,
    is_no_port,
    is_wrong_state,
    suppress_errors,
)
from blixard.hypervisor.libvirt.definitions import query_mark
from blixard.hypervisor.libvirt.xml.network import (
    CLUSTER_NETWORK_PREFIX,
    cluster_dns_domain,
    cluster_network_name,
    host_xml,
    hosts_text,
    names_text,
    read_hosts,
    read_network,
    read_port_mac,
    refused_domains_text,
    with_former_holders,
)
from blixard.hypervisor.networks.table import ClusterNetwork, NetworkTable
from blixard.model.syntax.subnet import is_guests

# libvirt's directory for dnsmasq. On some hosts dnsmasq cannot read files elsewhere.
DIRECTORY = Path("/var/lib/libvirt/dnsmasq")
_RUNTIME = Path("/run/libvirt/network")

_DELETE = libvirt.VIR_NETWORK_UPDATE_COMMAND_DELETE
_ADD = libvirt.VIR_NETWORK_UPDATE_COMMAND_ADD_LAST
_HOSTS = libvirt.VIR_NETWORK_SECTION_IP_DHCP_HOST
_LIVE = libvirt.VIR_NETWORK_UPDATE_AFFECT_LIVE

_log = structlog.get_logger(__name__)
_lock = threading.Lock()


def hosts_file(name: str) -> Path:
    """Return the path of a network's reservations file."""
    return DIRECTORY / f"{name}.blixard"


def create_hosts_file(connect: Any, name: str, owner: str) -> Path:
    """Write the reservations of all managed domains for a new network, and return the file."""
    file, reservations = hosts_file(name), _all_reservations(connect, owner)
    with _lock:
        _write(file, hosts_text(reservations))
    return file


def _all_reservations(connect: Any, owner: str) -> dict[str, str]:
    reservations: dict[str, str] = {}
    for domain in connect.listAllDomains():
        with suppress_errors(is_no_domain):
            mark = query_mark(domain)
            if mark is not None and mark.owner == owner:
                reservations |= mark.addresses
    return reservations


def update_reservations(
    connect: Any,
    name: str,
    owner: str,
    reservations: Mapping[str, str],
    released_macs: Collection[str] = (),
) -> None:
    """Add `reservations` (addresses by MAC), and remove the reservations of `released_macs`.

    Does nothing if this backend has no such network. No reservation is lost, because
    `create_hosts_file` collects the reservations of all domains when the network is created.
    """
    if not (reservations or released_macs):
        return
    with suppress_errors(is_no_network, is_wrong_state):  # the network just stopped
        if name in connect.listNetworks():
            with _lock:
                _update_reservations(
                    connect, connect.networkLookupByName(name), owner, reservations, released_macs
                )


def _update_reservations(
    connect: Any,
    network: Any,
    owner: str,
    reservations: Mapping[str, str],
    released_macs: Collection[str],
) -> None:
    definition = read_network(network.XMLDesc())
    if definition.owner != owner:
        return
    file, current = Path(definition.hosts_file), definition.reservations
    if definition.hosts_file:
        if not file.exists():  # the file was deleted externally
            _write(file, hosts_text(_all_reservations(connect, owner)))
        current = read_hosts(file.read_text())
    reservations = {mac: ip for mac, ip in reservations.items() if is_guests(definition.subnet, ip)}
    desired = {
        mac: ip
        for mac, ip in current.items()
        if mac not in released_macs and ip not in reservations.values()
    } | reservations
    if definition.hosts_file:
        text = hosts_text(_take_over_leases(network, desired))
        if text != file.read_text():
            _write(file, text)
            _reload_dnsmasq(network.name())
    elif desired != current:
        _update_through_libvirt(network, current, desired)


def _take_over_leases(network: Any, hosts: dict[str, str]) -> dict[str, str]:
    """Return the entries of the hosts file, which end the leases of removed interfaces."""
    leases = {lease["ipaddr"]: lease["mac"] for lease in network.DHCPLeases()}
    if with_former_holders(hosts, leases) == hosts:
        return hosts  # reading the ports costs a call for each guest
    # A connected interface without a reservation still uses its address.
    connected = set()
    for port in network.listAllPorts():
        with suppress_errors(is_no_port):
            connected.add(read_port_mac(port.XMLDesc()))
    return with_former_holders(hosts, leases, connected)


def set_dns_names(connect: Any, /, *, name: str, owner: str, names: Mapping[str, str]) -> None:
    """Set a managed network's DNS names, by address. Without names, remove the file."""
    try:
        if name not in connect.listNetworks():
            return
        definition = read_network(connect.networkLookupByName(name).XMLDesc())
    except libvirt.libvirtError as error:
        if is_no_network(error) or is_wrong_state(error):  # the network just stopped
            return
        raise
    if definition.owner != owner or not definition.names_file:
        return
    if _update_dns_file(Path(definition.names_file), names_text(names)):
        _reload_dnsmasq(name)


def refuse_cluster_domains(connect: Any, table: NetworkTable) -> None:
    """Have the dnsmasq of ``nat`` leave the names of VXLAN networks to those networks' servers."""
    networks = table.cluster().by_name.items()
    text = refused_domains_text(name for name, network in networks if network.record.spec.subnet)
    file = Path(f"{hosts_file(table.nat_name)}-servers")
    # Keep an empty file while dnsmasq runs, because dnsmasq keeps the entries of a missing file.
    is_active = table.nat_name in connect.listNetworks()
    if _update_dns_file(file, text, keep_empty=is_active) and is_active:
        _reload_dnsmasq(table.nat_name)


def _update_dns_file(file: Path, text: str, *, keep_empty: bool = False) -> bool:
    """Write a file, or remove it if `text` is empty. Return whether the content has changed."""
    with _lock, file_errors("updating the DNS names of guests"):
        if text == (file.read_text() if file.exists() else ""):
            return False
        if text or keep_empty:
            _write(file, text)
        else:
            file.unlink()
    return True


def write_cluster_network_files(network: ClusterNetwork, leases: Mapping[str, str] | None) -> None:
    """Write the reservations and names of a VXLAN network, and have its dnsmasq read them.

    :param leases: the MAC that has leased each address; None if dnsmasq is not running yet.
    """
    name = cluster_network_name(network.record.number)
    reserved = {reservation.mac: reservation.address for reservation in network.reservations}
    hosts = with_former_holders(reserved, leases or {})
    names = {reservation.address: reservation.name for reservation in network.reservations}
    texts = (hosts_text(hosts), names_text(names, cluster_dns_domain(network.record.spec.name)))
    files = (hosts_file(name), Path(f"{hosts_file(name)}-names"))
    with _lock, file_errors("updating the DHCP reservations of guests"):
        outdated = {
            file: text
            for file, text in zip(files, texts, strict=True)
            if not file.exists() or file.read_text() != text
        }
        for file, text in outdated.items():
            _write(file, text)
        if outdated and leases is not None:
            _reload_dnsmasq(name)


@contextmanager
def keeping_leases(bridge: str) -> Iterator[None]:
    """Restore a network's leases after the block, because libvirt deletes them with the network."""
    file = DIRECTORY / f"{bridge}.status"
    with file_errors("reading the DHCP leases of guests"):
        leases = file.read_text() if file.exists() else ""
    yield
    _write(file, leases)


def networks_with_files() -> set[int]:
    """Return the numbers of the cluster networks that have files, which outlive a reboot."""
    files = DIRECTORY.glob(f"{CLUSTER_NETWORK_PREFIX}*.blixard")
    numbers = (file.stem.removeprefix(CLUSTER_NETWORK_PREFIX) for file in files)
    return {int(number) for number in numbers if number.isdecimal()}


def remove_files(name: str, bridge: str) -> None:
    """Remove a network's files, including the leases, which libvirt names after the bridge."""
    with file_errors("removing the DHCP files of a network"):
        for file in (*DIRECTORY.glob(f"{bridge}.*"), *DIRECTORY.glob(f"{name}.*")):
            file.unlink(missing_ok=True)


def _write(file: Path, text: str) -> None:
    """Replace the file atomically.

    There is no fsync, because the network is transient and the file need not survive a reboot.
    """
    partial = partial_path(file)
    with file_errors("updating the DHCP reservations of guests"):
        if not file.parent.exists():  # libvirt creates it with the host's first network
            file.parent.mkdir(exist_ok=True)
            file.parent.chmod(0o755)  # dnsmasq runs as nobody, so ignore the umask, as libvirt does
        partial.write_text(text)
        partial.chmod(0o644)  # dnsmasq runs as nobody
        partial.replace(file)


def _reload_dnsmasq(name: str) -> None:
    """Signal the network's dnsmasq to reload its files, as libvirt does."""
    try:
        pid = int((_RUNTIME / f"{name}.pid").read_text())
        if f"/{name}.conf\0".encode() in Path(f"/proc/{pid}/cmdline").read_bytes():
            os.kill(pid, signal.SIGHUP)
    except (OSError, ValueError) as error:
        _log.warning("failed to signal the DHCP server of network %s: %s", name, error)


def _update_through_libvirt(
    network: Any, current: Mapping[str, str], desired: Mapping[str, str]
) -> None:
    """Apply the changes in as few calls as possible, skipping addresses already leased."""
    leased = {lease["mac"]: lease["ipaddr"] for lease in network.DHCPLeases()}
    for mac, ip in current.items():
        if desired.get(mac) != ip:
            network.update(_DELETE, _HOSTS, -1, host_xml(mac, ip), _LIVE)
    for mac, ip in desired.items():
        if current.get(mac) != ip and leased.get(mac) != ip:
            network.update(_ADD, _HOSTS, -1, host_xml(mac, ip), _LIVE)
