"""Defines, starts, stops and removes domains over an open connection.

Every function blocks, may raise libvirtError, and is idempotent. A domain is *managed* if its
*mark*, the metadata element that Blixard adds, names the given ``owner``.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any, Protocol

import libvirt

from blixard.hypervisor.contract.backend import Domain, DomainState
from blixard.hypervisor.host.layout import is_shared
from blixard.hypervisor.libvirt.connection.errors import (
    is_no_domain,
    is_no_snapshot,
    is_wrong_state,
    suppress_errors,
)
from blixard.hypervisor.libvirt.definitions import is_qemu_busy
from blixard.hypervisor.libvirt.domain import rbd_disks
from blixard.hypervisor.libvirt.domain.disk_tuning import tune_disks, tune_for_boot
from blixard.hypervisor.libvirt.domain.disks import check_volumes, has_volumes, resize_live
from blixard.hypervisor.libvirt.domain.firmware import translate_firmware_errors
from blixard.hypervisor.libvirt.domain.host_devices import prepare_devices
from blixard.hypervisor.libvirt.domain.lookup import (
    check_directory,
    find_managed,
    look_up,
    read_persistent_definition,
    require_managed,
)
from blixard.hypervisor.libvirt.domain.managed_save import is_saved
from blixard.hypervisor.libvirt.domain.observe import disk_size
from blixard.hypervisor.libvirt.domain.secure_boot import prepare_variables
from blixard.hypervisor.libvirt.domain.shared_disks import give_to_qemu, process_user
from blixard.hypervisor.libvirt.domain.states import domain_state
from blixard.hypervisor.libvirt.networks import vhost
from blixard.hypervisor.libvirt.networks.dhcp import update_reservations
from blixard.hypervisor.libvirt.networks.host import check_security_groups, prepare
from blixard.hypervisor.libvirt.networks.nics import update_mtus
from blixard.hypervisor.libvirt.networks.saved_nics import (
    check_former_networks,
    use_current_networks,
)
from blixard.hypervisor.libvirt.pci_addresses import with_current_addresses
from blixard.hypervisor.libvirt.xml.cpu_placement import read_placement, set_placement
from blixard.hypervisor.libvirt.xml.disks import disk_paths
from blixard.hypervisor.libvirt.xml.domain import ROOT_DISK
from blixard.hypervisor.libvirt.xml.nics import USER, NicDefinition, dhcp_reservations, read_nics
from blixard.hypervisor.libvirt.xml.process_group import confined_user, set_confined_user
from blixard.hypervisor.libvirt.xml.rbd import ConnectionLookup, no_connections
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.hypervisor.libvirt.xml.video import add_missing_card
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code

UNDEFINE_ALL = (
    libvirt.VIR_DOMAIN_UNDEFINE_MANAGED_SAVE
    | libvirt.VIR_DOMAIN_UNDEFINE_SNAPSHOTS_METADATA
    | libvirt.VIR_DOMAIN_UNDEFINE_CHECKPOINTS_METADATA
    | libvirt.VIR_DOMAIN_UNDEFINE_NVRAM
)

UNDEFINE_KEEP_FILES = (
    UNDEFINE_ALL & ~libvirt.VIR_DOMAIN_UNDEFINE_NVRAM | libvirt.VIR_DOMAIN_UNDEFINE_KEEP_NVRAM
)
"""Flags that undefine a domain but keep the files in its directory."""


class DomainAction(Protocol):
    """A function that acts on one managed domain and returns nothing."""

    def __call__(self, connect: Any, /, *, uuid: str, owner: str) -> None: ...


def define(
    connect: Any, /, *, domain: Domain, xml: str, owner: str, network: str, source_xml: str = ""
) -> None:
    """Create or replace the persistent definition, and update its DHCP reservations.

    libvirt validates the XML against its schema.

    :param network: the name of the libvirt network that implements Blixard's ``nat`` network.
    :param source_xml: a migrated domain's definition on the source, whose PCI addresses are kept.

    Raises FAILED_PRECONDITION if the host does not have the firmware.
    """
    existing = look_up(connect, domain.uuid, owner)
    old_reservations = {} if existing is None or existing.mark is None else existing.mark.addresses
    if domain.blocks_loopback:
        root = from_xml(xml)
        set_confined_user(root, process_user(connect))
        xml = to_xml(root)
    with translate_firmware_errors():
        connect.defineXMLFlags(
            with_current_addresses(connect, xml, domain.layout, source_xml),
            libvirt.VIR_DOMAIN_DEFINE_VALIDATE,
        )
    reservations = dhcp_reservations(domain.nics)
    update_reservations(
        connect, network, owner, reservations, old_reservations.keys() - reservations.keys()
    )


def start(
    connect: Any,
    /,
    *,
    uuid: str,
    owner: str,
    networks: NetworkTable,
    find_connection: ConnectionLookup = no_connections,
) -> None:
    """Boot, or resume when paused."""
    domain = require_managed(connect, uuid, owner)
    state, _ = domain_state(*domain.state())
    if state is DomainState.PAUSED:
        _resume_if_paused(domain)
        # libvirt reports a killed QEMU as paused until it has noticed the exit. So check the state
        # again. Otherwise a migration, which resumes the guest with this call, would succeed with a
        # dead guest that nothing restarts.
        if _is_in_state(domain, DomainState.FAILED):
            raise BlixardError(
                Code.UNAVAILABLE, "the guest's process exited while it was being resumed"
            )
    elif state is not DomainState.RUNNING:
        definition = read_persistent_definition(domain)
        nics = definition.nics
        if is_saved(domain):
            nics = _update_saved(connect, domain, nics, find_connection)
        check_security_groups(uuid, nics, networks)
        check_former_networks(nics, definition.nics, networks)
        prepare(connect, nics, networks, owner, definition.addresses)
        if any(nic.kind != USER for nic in nics):
            update_mtus(connect, domain, networks)
        check_volumes(domain)
        if not (domain.isActive() or is_saved(domain)):
            _upgrade_definition(connect, domain)
            prepare_variables(from_xml(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE)))
        tune_for_boot(connect, domain)
        if shared := list(filter(is_shared, _disk_paths(domain))):
            give_to_qemu(connect, paths=shared)
            rbd_disks.prepare_start(connect, domain, find_connection)
        if not domain.isActive():
            prepare_devices(connect, domain)
        with translate_firmware_errors():
            _call_idempotently(domain.create, lambda: _is_in_state(domain, DomainState.RUNNING))


def shutdown(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Press the ACPI power button. The guest agent is not used, because it could block.

    libvirt can signal only a running guest, so a paused guest is resumed first. If a full disk
    makes the guest pause again immediately, this function returns without an error, as if the guest
    had ignored the button. If QEMU hangs, the button is not pressed, because the call would block.
    """
    domain = require_managed(connect, uuid, owner)
    if is_qemu_busy(domain):
        return
    _resume_if_paused(domain)
    if domain.isActive():
        _call_idempotently(
            lambda: domain.shutdownFlags(libvirt.VIR_DOMAIN_SHUTDOWN_ACPI_POWER_BTN),
            lambda: not _is_in_state(domain, DomainState.RUNNING),
        )


def destroy(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Send SIGTERM and then SIGKILL to QEMU. Return when the process has exited."""
    domain = require_managed(connect, uuid, owner)
    if domain.isActive():
        _call_idempotently(domain.destroy, lambda: not domain.isActive())


def pause(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Pause the vCPUs. Do nothing if the guest is off or already paused for any reason."""
    domain = require_managed(connect, uuid, owner)
    if _is_in_state(domain, DomainState.RUNNING):
        _call_idempotently(domain.suspend, lambda: not _is_in_state(domain, DomainState.RUNNING))


def resume(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Resume a paused guest."""
    _resume_if_paused(require_managed(connect, uuid, owner))


def reset(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Press the reset button, then resume the guest if it is paused.

    The resume is needed because QEMU leaves a paused guest paused after a reset.
    """
    domain = require_managed(connect, uuid, owner)
    if domain.isActive():
        _call_idempotently(domain.reset, lambda: not domain.isActive())
    _resume_if_paused(domain)


def root_disk_path(connect: Any, /, *, uuid: str, owner: str) -> str:
    """Return the path of the root disk in the persistent definition."""
    return read_persistent_definition(require_managed(connect, uuid, owner)).disk_path


def is_disk_smaller(connect: Any, /, *, uuid: str, owner: str, size_bytes: int) -> bool:
    """Return whether the root disk is smaller than `size_bytes`.

    Raises FAILED_PRECONDITION if the disk cannot be read.
    """
    definition = read_persistent_definition(require_managed(connect, uuid, owner))
    size = disk_size(definition)
    if size is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"the disk {definition.disk_path!r} is missing or damaged"
        )
    return size < size_bytes


def grow_disk(connect: Any, /, *, uuid: str, owner: str, size_bytes: int) -> str:
    """Grow the root disk of an active guest.

    Returns the disk's path if the guest is off and the caller must grow the file; otherwise ''.
    """
    if not is_disk_smaller(connect, uuid=uuid, owner=owner, size_bytes=size_bytes):
        return ""
    domain = require_managed(connect, uuid, owner)
    definition = read_persistent_definition(domain)
    if domain.isActive():
        flags = libvirt.VIR_DOMAIN_BLOCK_RESIZE_BYTES
        _call_idempotently(
            lambda: domain.blockResize(ROOT_DISK, size_bytes, flags), lambda: not domain.isActive()
        )
    return "" if domain.isActive() else definition.disk_path


def grow_volume(connect: Any, /, *, uuid: str, owner: str, path: str, size_bytes: int) -> bool:
    """Make QEMU grow a running guest's disk. Return False if the guest is not using it."""
    domain = find_managed(connect, uuid, owner)
    if domain is None:
        return False
    try:
        return resize_live(domain, path, size_bytes)
    except libvirt.libvirtError as error:
        if is_wrong_state(error) and not domain.isActive():
            return False
        raise


def undefine(
    connect: Any,
    /,
    *,
    uuid: str,
    directory: str,
    owner: str,
    network: str,
    macs: Collection[str] = (),
    keep_files: bool = False,
) -> None:
    """Force off and undefine the domain if it exists, and remove its DHCP reservations.

    :param network: the name of the libvirt network that implements Blixard's ``nat`` network.
    :param macs: the MAC addresses whose reservations are removed if the domain is already gone, as
        after a migration. For an existing domain, the addresses come from its mark.
    :param keep_files: keep the UEFI variables, the TPM state and the snapshots in the disks.

    Raises FAILED_PRECONDITION if the domain is not managed or uses another directory.
    """
    existing = look_up(connect, uuid, owner)
    if existing is None:
        update_reservations(connect, network, owner, {}, macs)
        return
    domain, mark = existing
    if mark is not None:
        check_directory(uuid, mark, directory)
    elif not ((unmarked := existing.unmarked_disk) and str(Path(unmarked).parent) == directory):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"domain {uuid} is not managed by this node, so it was left unchanged",
            field="uuid",
        )
    with suppress_errors(is_no_domain):
        if domain.isActive():
            _call_idempotently(domain.destroy, lambda: not domain.isActive())
        if keep_files:
            domain.undefineFlags(UNDEFINE_KEEP_FILES | libvirt.VIR_DOMAIN_UNDEFINE_KEEP_TPM)
        else:
            delete_volume_snapshots(domain)
            domain.undefineFlags(UNDEFINE_ALL)
    update_reservations(connect, network, owner, {}, () if mark is None else mark.addresses.keys())


def delete_volume_snapshots(domain: Any) -> None:
    """Delete the snapshots of a stopped domain that has volumes.

    Volumes outlive the domain, so without this step the internal snapshots would stay in the
    volumes' files. QEMU identifies the snapshots in a file by name. If another domain later
    attached the volume and took a snapshot with the same name, a revert would restore the older
    snapshot.

    Nothing is deleted if any disk is on shared storage, because the VM may be running on another
    host.
    """
    if not has_volumes(domain) or any(map(is_shared, _disk_paths(domain))):
        return
    for snapshot in domain.listAllSnapshots():
        with suppress_errors(is_no_snapshot):
            snapshot.delete()


def open_console(connect: Any, stream: Any, /, *, uuid: str, owner: str, force: bool) -> None:
    """Attach a stream to the first console. Raises FAILED_PRECONDITION if the domain is off.

    Either the SAFE or the FORCE flag is always passed. Without these flags, libvirt would accept a
    second reader and split the output between the readers at random.
    """
    domain = require_managed(connect, uuid, owner)
    if not domain.isActive():
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"domain {uuid} is not running, so it has no console"
        )
    flags = libvirt.VIR_DOMAIN_CONSOLE_FORCE if force else libvirt.VIR_DOMAIN_CONSOLE_SAFE
    domain.openConsole(None, stream, flags)


def _upgrade_definition(connect: Any, stopped: Any) -> None:
    """Update a definition, which may be from an older version, in ways that need a cold start."""
    flags = libvirt.VIR_DOMAIN_XML_INACTIVE | libvirt.VIR_DOMAIN_XML_SECURE
    root = from_xml(stopped.XMLDesc(flags))
    user = confined_user(root) and process_user(connect)  # libvirt's settings may have changed
    if vhost.limit_features(root) | add_missing_card(root) | set_confined_user(root, user):
        connect.defineXML(to_xml(root))


def _update_saved(
    connect: Any, domain: Any, current: tuple[NicDefinition, ...], find_connection: ConnectionLookup
) -> tuple[NicDefinition, ...]:
    """Update a managed save to the VM's current networks and Ceph connections, and tune its disks.

    Return the NICs that the guest starts with.
    """
    try:
        saved = from_xml(domain.managedSaveGetXMLDesc(libvirt.VIR_DOMAIN_SAVE_IMAGE_XML_SECURE))
    except libvirt.libvirtError as error:
        if error.get_error_code() != libvirt.VIR_ERR_OPERATION_FAILED:
            raise
        return current  # libvirt discards an incomplete save file, and boots the guest
    has_new_connection = rbd_disks.prepare(connect, saved, find_connection)
    placement = read_placement(from_xml(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE)))
    has_new_pins = set_placement(saved, placement)
    if use_current_networks(saved, current) | tune_disks(saved) | has_new_connection | has_new_pins:
        domain.managedSaveDefineXML(to_xml(saved))
    return read_nics(saved)


def _disk_paths(domain: Any) -> list[str]:
    return disk_paths(from_xml(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE)))


def _resume_if_paused(domain: Any) -> None:
    if _is_in_state(domain, DomainState.PAUSED):
        _call_idempotently(domain.resume, lambda: not _is_in_state(domain, DomainState.PAUSED))


def _is_in_state(domain: Any, state: DomainState) -> bool:
    return domain_state(*domain.state())[0] is state


def _call_idempotently(action: Any, is_done: Any) -> None:
    """Call `action`. Ignore a wrong-state error if `is_done()` shows that the goal is reached."""
    try:
        action()
    except libvirt.libvirtError as error:
        if not (is_wrong_state(error) and is_done()):
            raise
