"""What is done to domains over an open connection. Every function blocks and may raise
libvirtError; each takes a ``virConnect`` first and is safe to repeat.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any, Protocol

import libvirt

from blixard.model.errors import BlixardError, Code
from blixard.vm.backend import Domain, DomainState
from blixard.vm.libvirt.definitions import is_held_up
from blixard.vm.libvirt.disks import check_volumes, has_volumes, resize_live
from blixard.vm.libvirt.domain_xml import ROOT_DISK
from blixard.vm.libvirt.errors import is_no_domain, is_no_snapshot, is_wrong_state
from blixard.vm.libvirt.firmware import firmware_looked_for
from blixard.vm.libvirt.lookup import check_directory, definition_of, look_up, our_domain
from blixard.vm.libvirt.networks import prepare
from blixard.vm.libvirt.nics_xml import kept_addresses
from blixard.vm.libvirt.observing import disk_size
from blixard.vm.libvirt.places import keeping_places
from blixard.vm.libvirt.reservations import keep
from blixard.vm.libvirt.states import domain_state
from blixard.vm.network_table import NetworkTable

UNDEFINE_ALL = (
    libvirt.VIR_DOMAIN_UNDEFINE_MANAGED_SAVE
    | libvirt.VIR_DOMAIN_UNDEFINE_SNAPSHOTS_METADATA
    | libvirt.VIR_DOMAIN_UNDEFINE_CHECKPOINTS_METADATA
    | libvirt.VIR_DOMAIN_UNDEFINE_NVRAM
)

UNDEFINE_ALONE = (
    UNDEFINE_ALL & ~libvirt.VIR_DOMAIN_UNDEFINE_NVRAM | libvirt.VIR_DOMAIN_UNDEFINE_KEEP_NVRAM
)
"""Leaves the domain's own files where they are."""


class Function(Protocol):
    """A function here that acts on one domain of ours and returns nothing."""

    def __call__(self, connect: Any, /, *, uuid: str, owner: str) -> None: ...


def define(
    connect: Any, /, *, domain: Domain, xml: str, owner: str, network: str, known: str = ""
) -> None:
    """Make or replace the persistent definition; libvirt checks it against its schema. DHCP keeps
    the domain's addresses from then on, and no other that it had.

    :param network: the libvirt network behind ``nat``.
    :param known: the definition that a new domain had elsewhere; its devices keep their places.

    Raises FAILED_PRECONDITION where the host does not have the firmware.
    """
    found = look_up(connect, domain.uuid, owner)
    had = {} if found is None or found.mark is None else found.mark.addresses
    with firmware_looked_for():
        connect.defineXMLFlags(
            keeping_places(connect, xml, known), libvirt.VIR_DOMAIN_DEFINE_VALIDATE
        )
    kept = kept_addresses(domain.nics)
    keep(connect, network, owner, kept, had.keys() - kept.keys())


def start(connect: Any, /, *, uuid: str, owner: str, networks: NetworkTable) -> None:
    """Boot, or resume when paused."""
    domain = our_domain(connect, uuid, owner)
    state, _ = domain_state(*domain.state())
    if state is DomainState.PAUSED:
        _let_go_on(domain)
    elif state is not DomainState.RUNNING:
        definition = definition_of(domain)
        prepare(connect, definition.cards, networks, owner, definition.addresses)
        check_volumes(domain)
        with firmware_looked_for():
            _unless_so(domain.create, lambda: _is(domain, DomainState.RUNNING))


def shutdown(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Press the power button; no guest agent is asked, which could block.

    libvirt presses it for a running guest alone. One that is paused again at once, by a full
    disk, is one that ignores the button. So is one whose QEMU hangs: each further press would
    wait with the first.
    """
    domain = our_domain(connect, uuid, owner)
    if is_held_up(domain):
        return
    _let_go_on(domain)
    if domain.isActive():
        _unless_so(
            lambda: domain.shutdownFlags(libvirt.VIR_DOMAIN_SHUTDOWN_ACPI_POWER_BTN),
            lambda: not _is(domain, DomainState.RUNNING),
        )


def destroy(connect: Any, /, *, uuid: str, owner: str) -> None:
    """SIGTERM to qemu, then SIGKILL; returns when it is gone."""
    domain = our_domain(connect, uuid, owner)
    if domain.isActive():
        _unless_so(domain.destroy, lambda: not domain.isActive())


def pause(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Halt the vCPUs; a guest that is off, or paused for whatever reason, stays as it is."""
    domain = our_domain(connect, uuid, owner)
    if _is(domain, DomainState.RUNNING):
        _unless_so(domain.suspend, lambda: not _is(domain, DomainState.RUNNING))


def resume(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Let the vCPUs of a paused guest run."""
    _let_go_on(our_domain(connect, uuid, owner))


def reset(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Press the reset button; QEMU keeps a paused guest paused over it."""
    domain = our_domain(connect, uuid, owner)
    if domain.isActive():
        _unless_so(domain.reset, lambda: not domain.isActive())
    _let_go_on(domain)


def is_shorter(connect: Any, /, *, uuid: str, owner: str, size_bytes: int) -> bool:
    """Whether the root disk is; raises FAILED_PRECONDITION where that cannot be told."""
    definition = definition_of(our_domain(connect, uuid, owner))
    size = disk_size(definition)
    if size is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"the disk {definition.disk_path!r} is missing or damaged"
        )
    return size < size_bytes


def grow_disk(connect: Any, /, *, uuid: str, owner: str, size_bytes: int) -> str:
    """Make the root disk of a guest that is on so long.

    Returns the path of the disk where the guest is off and that is left to do; else ''.
    """
    if not is_shorter(connect, uuid=uuid, owner=owner, size_bytes=size_bytes):
        return ""
    domain = our_domain(connect, uuid, owner)
    definition = definition_of(domain)
    if domain.isActive():
        flags = libvirt.VIR_DOMAIN_BLOCK_RESIZE_BYTES
        _unless_so(
            lambda: domain.blockResize(ROOT_DISK, size_bytes, flags), lambda: not domain.isActive()
        )
    return "" if domain.isActive() else definition.disk_path


def grow_volume(connect: Any, /, *, uuid: str, owner: str, path: str, size_bytes: int) -> bool:
    """Grow a volume through the guest that runs with it; False where none does."""
    found = look_up(connect, uuid, owner)
    if found is None or found.mark is None:
        return False
    try:
        return resize_live(found.domain, path, size_bytes)
    except libvirt.libvirtError as error:
        if is_wrong_state(error) and not found.domain.isActive():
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
) -> None:
    """Force off and forget, with the addresses that DHCP keeps; else nothing to do when unknown.

    :param network: the libvirt network behind ``nat``.
    :param macs: of the cards that a domain had which is gone already: it may have moved away.

    Raises FAILED_PRECONDITION if the domain is not ours or lives in another directory.
    """
    found = look_up(connect, uuid, owner)
    if found is None:
        keep(connect, network, owner, {}, macs)
        return
    domain, mark = found
    if mark is not None:
        check_directory(uuid, mark, directory)
    elif not ((unmarked := found.unmarked_disk) and str(Path(unmarked).parent) == directory):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"domain {uuid} was not defined by this backend and is left alone",
            field="uuid",
        )
    try:
        if domain.isActive():
            _unless_so(domain.destroy, lambda: not domain.isActive())
        clear_volumes(domain)
        domain.undefineFlags(UNDEFINE_ALL)
    except libvirt.libvirtError as error:
        if not is_no_domain(error):
            raise
    keep(connect, network, owner, {}, () if mark is None else mark.addresses.keys())


def clear_volumes(domain: Any) -> None:
    """Remove the snapshots of a domain that is off from its volumes, which stay.

    Another domain's snapshot of the same name would lie beside them, and a revert to it take
    the older one: QEMU tells those in a file apart by their names.
    """
    if not has_volumes(domain):
        return
    for snapshot in domain.listAllSnapshots():
        try:
            snapshot.delete()
        except libvirt.libvirtError as error:
            if not is_no_snapshot(error):
                raise


def open_console(connect: Any, stream: Any, /, *, uuid: str, owner: str, force: bool) -> None:
    """Tie a stream to the first console; raises FAILED_PRECONDITION for a domain that is off.

    Without SAFE or FORCE libvirt would let two readers share the output at random.
    """
    domain = our_domain(connect, uuid, owner)
    if not domain.isActive():
        raise BlixardError(Code.FAILED_PRECONDITION, f"domain {uuid} is off: it has no console")
    safe = libvirt.VIR_DOMAIN_CONSOLE_FORCE if force else libvirt.VIR_DOMAIN_CONSOLE_SAFE
    domain.openConsole(None, stream, safe)


def _let_go_on(domain: Any) -> None:
    if _is(domain, DomainState.PAUSED):
        _unless_so(domain.resume, lambda: not _is(domain, DomainState.PAUSED))


def _is(domain: Any, state: DomainState) -> bool:
    return domain_state(*domain.state())[0] is state


def _unless_so(act: Any, already: Any) -> None:
    """Act; that somebody else got there first, between our look and our act, is no error."""
    try:
        act()
    except libvirt.libvirtError as error:
        if not (is_wrong_state(error) and already()):
            raise
