"""Hot-plugs the NICs of a running guest and finds their IP addresses.

Every function blocks and may raise libvirtError. Source: virDomainAttachDeviceFlags,
virDomainDetachDeviceFlags, virDomainUpdateDeviceFlags, virDomainInterfaceAddresses.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple
from xml.etree.ElementTree import Element, SubElement

import libvirt
import structlog

from blixard.hypervisor.contract.backend import Nic
from blixard.hypervisor.contract.network import USER_NETWORK_ADDRESS
from blixard.hypervisor.libvirt.connection.errors import (
    RETRY_AFTER_SECONDS,
    is_no_network,
    suppress_errors,
)
from blixard.hypervisor.libvirt.networks.host import prepare
from blixard.hypervisor.libvirt.networks.saved_nics import may_belong_to_tenant
from blixard.hypervisor.libvirt.xml.domain import Definition
from blixard.hypervisor.libvirt.xml.machine_layout import place_hotplugged_nic, read_layout
from blixard.hypervisor.libvirt.xml.nics import (
    BRIDGE,
    NETWORK,
    USER,
    NicDefinition,
    announce_mtu,
    announced_mtu,
    dhcp_reservations,
    interface_element,
    interfaces,
    network_mtu,
    read_nic,
    resolve_nic,
    set_source,
)
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.hypervisor.networks.neighbours import read_neighbours
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code, Reason

LINK_DOWN_SECONDS = 1.0
"""Long enough for a busy guest to notice that a NIC's link was down."""

_LIVE = libvirt.VIR_DOMAIN_AFFECT_LIVE
_log = structlog.get_logger(__name__)


class Addresses(NamedTuple):
    """A guest's IP addresses, and its DHCP leases by MAC."""

    all: tuple[str, ...] = ()
    leased: Mapping[str, str] = {}


def update_nics(
    connect: Any,
    running: Any,
    nics: Sequence[Nic],
    table: NetworkTable,
    owner: str,
    *,
    boot_roms: bool,
    queues: int = 1,
) -> None:
    """Attach, detach and reconnect a running guest's NICs until they match `nics`.

    NICs are identified by MAC. A NIC's link is set down before the detach, because a guest can hold
    on to a NIC indefinitely. If the guest has not released a NIC, this function raises UNAVAILABLE,
    and the next call tries again. Raises FAILED_PRECONDITION if a network is missing or the guest
    has no free PCI port.
    """
    desired = {nic.mac: resolve_nic(nic, table) for nic in nics}
    # If a NIC must leave a tenant's network, set its link down before any other step. If the VM was
    # transferred to another tenant, the guest then loses access to the old tenant's network even if
    # a later step fails.
    on_cluster_networks = set()
    for mac, element in _interfaces(running).items():
        if may_belong_to_tenant(read_nic(element), table):
            on_cluster_networks.add(mac)
            if read_nic(element) != desired.get(mac):
                _set_link(running, element, "down")
    for mac, element in _interfaces(running).items():
        if mac not in desired or _needs_replacement(element, desired[mac], table):
            _detach(running, element)
    attached = _interfaces(running)
    unreleased = [
        mac
        for mac in attached
        if mac not in desired or _needs_replacement(attached[mac], desired[mac], table)
    ]
    to_connect = [
        definition
        for mac, definition in desired.items()
        if mac not in unreleased and (mac not in attached or read_nic(attached[mac]) != definition)
    ]
    models = {nic.mac: nic.model for nic in nics}
    prepare(connect, to_connect, table, owner, dhcp_reservations(nics), all_macs=list(desired))
    for definition in to_connect:
        if definition.mac in attached:
            _connect(running, attached[definition.mac], definition)
    for mac, element in _interfaces(running).items():
        if mac in on_cluster_networks and mac not in unreleased:
            _set_link(running, element, "up")  # also if an earlier, failed call set the link down
    for definition in to_connect:
        if definition.mac not in attached:
            model = models[definition.mac]
            element = interface_element(definition, model, boot_rom=boot_roms, queues=queues)
            _attach(running, element, table)
    if unreleased:
        raise BlixardError(
            Code.UNAVAILABLE,
            f"the guest has not released interface {', '.join(unreleased)}, whose link is now "
            "down: "
            "the interface is removed when the guest releases it, or at the guest's next start",
            field="nics",
            retry_after=RETRY_AFTER_SECONDS,
            reason=Reason.DEVICE_NOT_RELEASED,
        )


def update_mtus(connect: Any, stopped: Any, table: NetworkTable) -> None:
    """Write the networks' MTUs into the persistent definition of a guest that is about to boot."""
    flags = libvirt.VIR_DOMAIN_XML_INACTIVE | libvirt.VIR_DOMAIN_XML_SECURE
    root = from_xml(stopped.XMLDesc(flags))
    changes = [announce_mtu(element, table) for element in interfaces(root).values()]
    if any(changes):
        connect.defineXML(to_xml(root))


def renew_leases(running: Any, live: Definition, reservations: Mapping[str, str]) -> None:
    """Prompt the guest to renew its DHCP leases after a reserved address has changed.

    If a NIC has not leased its new address yet, its link is set down and up again. Most DHCP
    clients renew as soon as the link comes back up. The others renew halfway through their lease.

    :param live: the live definition from before the update.
    :param reservations: the reserved address of each MAC.
    """
    old_macs = {nic.mac for nic in live.nics if nic.kind == NETWORK}
    changed = {
        mac
        for mac in old_macs & reservations.keys()
        if live.addresses.get(mac) != reservations[mac]
    }
    leased = _leased_addresses(running) if changed else {}
    to_renew = {mac for mac in changed if reservations[mac] not in leased.get(mac, ())}
    if not to_renew:
        return
    for state in ("down", "up"):
        for mac, element in _interfaces(running).items():
            if mac in to_renew:
                _set_link(running, element, state)
        if state == "down":
            time.sleep(LINK_DOWN_SECONDS)


def guest_addresses(running: Any, live: Definition) -> Addresses:
    """Return a running guest's known IP addresses, in NIC order.

    On QEMU's user-mode network the address is fixed. On a libvirt network it comes from the DHCP
    lease. On a bridge it comes from the host's neighbour table, and so is known only after host and
    guest have exchanged packets. The table also covers a migrated guest whose lease is on another
    host.
    """
    kinds = {nic.kind for nic in live.nics}
    leased = _leased_addresses(running) if NETWORK in kinds else {}
    unleased = any(nic.kind == NETWORK and nic.mac not in leased for nic in live.nics)
    neighbours = _neighbours() if BRIDGE in kinds or unleased else {}
    addresses: list[str] = []
    for nic in live.nics:
        if nic.kind == USER:
            addresses.append(USER_NETWORK_ADDRESS)
        elif nic.kind == BRIDGE:
            addresses += neighbours.get(nic.mac, ())
        elif nic.kind == NETWORK:
            reserved = live.addresses.get(nic.mac)
            confirmed = (reserved,) if reserved and reserved in neighbours.get(nic.mac, ()) else ()
            addresses += leased.get(nic.mac, confirmed)
    return Addresses(tuple(dict.fromkeys(addresses)), {mac: ips[0] for mac, ips in leased.items()})


def _leased_addresses(running: Any) -> dict[str, tuple[str, ...]]:
    reported = running.interfaceAddresses(libvirt.VIR_DOMAIN_INTERFACE_ADDRESSES_SRC_LEASE)
    return {
        entry["hwaddr"]: tuple(address["addr"] for address in entry["addrs"])
        for entry in reported.values()
        if entry["addrs"]
    }


def _neighbours() -> dict[str, tuple[str, ...]]:
    try:
        return read_neighbours()
    except OSError as error:
        _log.warning("cannot read the host's neighbour table: %s", error)
        return {}


def _interfaces(running: Any) -> dict[str, Element]:
    return interfaces(from_xml(running.XMLDesc()))


def _needs_replacement(element: Element, new: NicDefinition, table: NetworkTable) -> bool:
    """Return whether a NIC must be replaced instead of reconnected.

    A NIC must be replaced when it moves to or from the user network, or when it announces an MTU
    that its new network does not have. A NIC that announces no MTU stays until the guest stops.
    """
    if announced_mtu(element) not in {0, network_mtu(new, table)}:
        return True
    return (read_nic(element).kind == USER) != (new.kind == USER)


def _attach(running: Any, element: Element, table: NetworkTable) -> None:
    announce_mtu(element, table)
    planned = read_layout(from_xml(running.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE)))
    place_hotplugged_nic(element, from_xml(running.XMLDesc()), planned)
    try:
        running.attachDeviceFlags(to_xml(element), _LIVE)
    except libvirt.libvirtError as error:
        if "PCI" not in str(error):
            raise
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the running guest has no free PCI port for interface {read_nic(element).mac}: the "
            "interface is added at the guest's next start",
            field="nics",
        ) from error


def _connect(running: Any, element: Element, new: NicDefinition) -> None:
    """Connect an attached NIC to another network."""
    set_source(element, new.kind, new.source)
    running.updateDeviceFlags(to_xml(element), _LIVE)


def _detach(running: Any, element: Element) -> None:
    """Set the link down and request the detach. libvirt waits a few seconds for the guest."""
    _set_link(running, element, "down")
    try:
        running.detachDeviceFlags(to_xml(element), _LIVE)
    except libvirt.libvirtError as error:
        if "process of unplug" not in str(error):  # an earlier request is still pending
            raise


def _set_link(running: Any, element: Element, state: str) -> None:
    link = element.find("link")
    if link is None:
        link = SubElement(element, "link", state="up")
    if link.get("state") != state:
        link.set("state", state)
        # A network can be deleted before its last NIC is detached. libvirt cannot change the link
        # of such a NIC, which is already disconnected because its bridge is gone.
        with suppress_errors(is_no_network):
            running.updateDeviceFlags(to_xml(element), _LIVE)
