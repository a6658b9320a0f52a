"""Hot-plugs changes into a running guest. Every function blocks and may raise libvirtError."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import libvirt
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.libvirt.connection.errors import is_wrong_state
from blixard.hypervisor.libvirt.domain.cpu_share import update_cpu_share
from blixard.hypervisor.libvirt.domain.disks import update_disks
from blixard.hypervisor.libvirt.domain.io_limits import update_disk_limits, update_network_limit
from blixard.hypervisor.libvirt.domain.lookup import require_managed
from blixard.hypervisor.libvirt.domain.resize import resize
from blixard.hypervisor.libvirt.networks.nics import renew_leases, update_nics
from blixard.hypervisor.libvirt.pci_addresses import persist_addresses
from blixard.hypervisor.libvirt.xml.domain import MARK_PREFIX, mark_xml, read_definition
from blixard.hypervisor.libvirt.xml.metadata import NAMESPACE
from blixard.hypervisor.libvirt.xml.nics import (
    USER,
    dhcp_reservations,
    has_boot_roms,
    queue_count,
    read_nics,
)
from blixard.hypervisor.libvirt.xml.process_group import confined_user
from blixard.hypervisor.libvirt.xml.rbd import ConnectionLookup
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.hypervisor.networks.table import USER_NETWORK, NetworkTable
from blixard.model.errors import BlixardError, Code


def update(
    connect: Any,
    /,
    *,
    domain: Domain,
    owner: str,
    networks: NetworkTable,
    find_connection: ConnectionLookup,
) -> None:
    """Apply all hot-pluggable changes, then record `domain.revision` in the live metadata.

    If the guest does not release a device that is being unplugged, the other changes are still
    applied. The revision is recorded last, so that after a crash all changes are checked again.
    """
    running = require_managed(connect, domain.uuid, owner)
    if not running.isActive():
        return
    try:
        live = read_definition(running.XMLDesc())
        boot_revision, platform = (0, 0) if live is None else (live.boot_revision, live.platform)
        booted = replace(domain, cpu_model="" if live is None else live.cpu_model)
        addresses = dhcp_reservations(domain.nics)
        run_all(
            # Update the limits first, because libvirt attaches a volume only if the volume's limits
            # equal the limits of the attached disks.
            lambda: update_disk_limits(running, domain.io_limits),
            lambda: _update_nics(connect, running, domain, networks, owner),
            lambda: update_network_limit(running, domain.io_limits),
            lambda: _resize(running, domain),
            lambda: update_cpu_share(running, domain.cpu_share),
            lambda: update_disks(running, domain, find_connection),
            lambda: persist_addresses(connect, running),
        )
        if live is not None:
            renew_leases(running, live, addresses)
        # A handle keeps the ID that the domain had at the lookup, and each start has a new ID.
        if connect.lookupByUUIDString(domain.uuid).ID() != running.ID():
            return  # The guest was started again, and must not get the earlier boot's revision.
        running.setMetadata(
            libvirt.VIR_DOMAIN_METADATA_ELEMENT,
            mark_xml(booted, owner, boot_revision=boot_revision, platform=platform),
            MARK_PREFIX,
            NAMESPACE,
            libvirt.VIR_DOMAIN_AFFECT_LIVE,
        )
    except libvirt.libvirtError as error:
        if not (is_wrong_state(error) and not running.isActive()):
            raise


def run_all(*steps: Callable[[], None]) -> None:
    """Run every step, even if other steps fail.

    :raises BlixardError: if any step failed. If several steps failed, the error combines their
        messages, and its code is UNAVAILABLE if any step failed with that code.
    """
    errors: list[BlixardError] = []
    for step in steps:
        try:
            step()
        except BlixardError as error:
            errors.append(error)
    if not errors:
        return
    first = next((error for error in errors if error.code is Code.UNAVAILABLE), errors[0])
    if len(errors) == 1:
        raise first
    message = "; ".join(error.message for error in errors)
    reason = first.reason if all(error.reason == first.reason for error in errors) else ""
    raise BlixardError(first.code, message, retry_after=first.retry_after, reason=reason) from first


def _update_nics(
    connect: Any, running: Any, domain: Domain, networks: NetworkTable, owner: str
) -> None:
    """Update the NICs, except for new ones on ``user`` that the running QEMU cannot confine."""
    live, postponed = from_xml(running.XMLDesc()), []
    if domain.blocks_loopback and not confined_user(live):
        attached = {nic.mac for nic in read_nics(live) if nic.kind == USER}
        on_user = (nic.mac for nic in domain.nics if nic.network == USER_NETWORK)
        postponed = [mac for mac in on_user if mac not in attached]
    update_nics(
        connect,
        running,
        [nic for nic in domain.nics if nic.mac not in postponed],
        networks,
        owner,
        boot_roms=has_boot_roms(domain),
        queues=queue_count(domain),
    )
    if postponed:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the guest was started without isolation, so interface {postponed[0]} would reach the "
            "host's loopback address: the interface is added at the guest's next start",
            field="nics",
        )


def _resize(running: Any, domain: Domain) -> None:
    live = read_definition(running.XMLDesc())
    if live is not None:
        resize(running, live, domain)
