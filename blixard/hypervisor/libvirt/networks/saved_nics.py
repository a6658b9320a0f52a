"""Updates the NICs in the definition that libvirt stores with a guest's saved memory. No I/O.

A snapshot or a managed save names the networks that the VM had when the memory was saved. Since
then, a network may have been deleted, or the VM may have been transferred to a tenant that must not
reach the network.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from xml.etree.ElementTree import Element

from blixard.hypervisor.libvirt.xml.nics import (
    BRIDGE,
    NETWORK,
    NicDefinition,
    interfaces,
    read_nic,
    set_source,
)
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code

_TAP_KINDS = (NETWORK, BRIDGE)


def use_current_networks(definition: Element, current: Sequence[NicDefinition]) -> bool:
    """Connect each saved NIC to the network that the VM now uses for the same MAC address.

    Return whether any NIC changed. The saved memory requires the same devices, so this function
    never removes a NIC, and never moves a NIC to or from QEMU's user-mode network (``user``).
    """
    elements, changed = interfaces(definition), False
    for nic in current:
        if nic.kind in _TAP_KINDS and nic.mac in elements:
            saved = read_nic(elements[nic.mac])
            if saved.kind in _TAP_KINDS and saved != nic:
                set_source(elements[nic.mac], nic.kind, nic.source)
                changed = True
    return changed


def check_former_networks(
    saved: Iterable[NicDefinition], current: Sequence[NicDefinition], table: NetworkTable
) -> None:
    """Raise FAILED_PRECONDITION if a saved NIC is on a network that may belong to another tenant.

    The VM's current networks are allowed.
    """
    allowed = {(nic.kind, nic.source) for nic in current}
    for nic in saved:
        if may_belong_to_tenant(nic, table) and (nic.kind, nic.source) not in allowed:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the guest would run with its former interface {nic.mac} on a network that the VM "
                "has left: give the VM an interface with this MAC address on any network except "
                "'user', and try again",
            )


def may_belong_to_tenant(nic: NicDefinition, table: NetworkTable) -> bool:
    """Return whether a NIC is on a network that is or was defined in the cluster state.

    ``user``, ``nat`` and the networks in the node's configuration are open to all tenants.
    """
    configured = table.bridges.keys() - table.cluster().by_name.keys()
    public = {(NETWORK, table.nat_name), *((BRIDGE, table.bridges[name]) for name in configured)}
    return nic.kind in _TAP_KINDS and (nic.kind, nic.source) not in public
