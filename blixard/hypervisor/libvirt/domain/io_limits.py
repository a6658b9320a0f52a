"""Changes the I/O limits of a running or paused guest.

Every function blocks and may raise libvirtError. The parameter ``running`` is a virDomain.
"""

from __future__ import annotations

from typing import Any

import libvirt

from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.hypervisor.libvirt.connection.errors import (
    is_traffic_control_failure,
    suppress_errors,
    translate,
)
from blixard.hypervisor.libvirt.xml import io_limits as limits_xml
from blixard.hypervisor.libvirt.xml.disks import target
from blixard.hypervisor.libvirt.xml.text import from_xml

_LIVE = libvirt.VIR_DOMAIN_AFFECT_LIVE
_NO_LIMITS = IoLimits()


def update_disk_limits(running: Any, limits: IoLimits) -> None:
    """Apply the disk limits to the root disk and the attached volumes."""
    for disk in limits_xml.limited_disks(from_xml(running.XMLDesc())):
        if not limits_xml.has_disk_limits(disk, limits):
            running.setBlockIoTune(target(disk), limits_xml.disk_parameters(disk, limits), _LIVE)


def update_network_limit(running: Any, limits: IoLimits) -> None:
    """Apply the network rate limit to the attached NICs.

    Raises FAILED_PRECONDITION if the host cannot enforce the limit.
    """
    for mac, nic in limits_xml.limited_nics(from_xml(running.XMLDesc())).items():
        if limits_xml.has_network_limit(nic, limits):
            continue
        try:
            _set_network_limit(running, mac, limits)
        except libvirt.libvirtError as error:
            if not is_traffic_control_failure(error):
                raise
            if limits_xml.has_network_limit(nic, _NO_LIMITS):
                # Remove a partly applied limit. After a failure, libvirt leaves the tc rules that
                # succeeded on the tap device, and does not list those rules in the XML. The rules
                # would limit the guest until its next start.
                with suppress_errors(is_traffic_control_failure):
                    _set_network_limit(running, mac, _NO_LIMITS)
            # A BlixardError lets the caller continue with the guest's other changes.
            raise translate(error, f"limit interface {mac}") from error


def _set_network_limit(running: Any, mac: str, limits: IoLimits) -> None:
    running.setInterfaceParameters(mac, limits_xml.network_parameters(limits), _LIVE)
