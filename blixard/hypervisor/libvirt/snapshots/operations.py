"""Creates, deletes and reverts to snapshots over an open connection.

If a function takes a ``virConnect``, it blocks, may raise libvirtError, and is safe to repeat.

Snapshots are internal: QEMU stores them in the guest's writable qcow2 files, and libvirt stores the
domain's definition with each. Read-only disks, such as the cloud-init seed, are excluded. Source:
https://libvirt.org/formatsnapshot.html.

libvirt cannot handle a snapshot that includes an RBD disk. It then stores only the metadata, and
the caller changes the disks of a stopped domain through their storage drivers.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any
from xml.etree.ElementTree import Element, SubElement

import libvirt

from blixard.hypervisor.contract.snapshots import ObservedSnapshot
from blixard.hypervisor.disks.snapshot_ids import release_id
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.checkpoints.activation import activate_disks
from blixard.hypervisor.libvirt.checkpoints.bitmaps import files_in_snapshot
from blixard.hypervisor.libvirt.connection.errors import (
    is_no_snapshot,
    is_wrong_state,
    suppress_errors,
)
from blixard.hypervisor.libvirt.domain.disk_tuning import tune_disks
from blixard.hypervisor.libvirt.domain.lifecycle import destroy
from blixard.hypervisor.libvirt.domain.lookup import (
    find_managed,
    read_persistent_definition,
    require_managed,
)
from blixard.hypervisor.libvirt.domain.managed_save import is_saved
from blixard.hypervisor.libvirt.domain.shared_disks import give_to_qemu
from blixard.hypervisor.libvirt.networks.host import check_security_groups, prepare
from blixard.hypervisor.libvirt.networks.saved_nics import (
    check_former_networks,
    use_current_networks,
)
from blixard.hypervisor.libvirt.snapshots import boot_state, uefi
from blixard.hypervisor.libvirt.xml.cpu_placement import read_placement, set_placement
from blixard.hypervisor.libvirt.xml.disks import disk_paths
from blixard.hypervisor.libvirt.xml.domain import REVERT_PREFIX, read_definition, revert_xml
from blixard.hypervisor.libvirt.xml.identity import replace_generation_id
from blixard.hypervisor.libvirt.xml.machine import pin_added_vcpus
from blixard.hypervisor.libvirt.xml.metadata import REVERT_NAMESPACE
from blixard.hypervisor.libvirt.xml.nics import NicDefinition, read_nics
from blixard.hypervisor.libvirt.xml.process_group import confined_user, set_confined_user
from blixard.hypervisor.libvirt.xml.rbd import source_path
from blixard.hypervisor.libvirt.xml.snapshot_disks import set_disk_paths
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power
from blixard.model.volume import MIB

TIMEOUT_SECONDS = 3600.0
"""Long enough to save or restore hundreds of gigabytes of guest memory on a slow disk."""


_POWER_BY_STATE = {"running": Power.RUNNING, "paused": Power.PAUSED}
_FAILURE_CODES = {libvirt.VIR_ERR_OPERATION_FAILED, libvirt.VIR_ERR_INTERNAL_ERROR}
_UNSUPPORTED_CODES = {libvirt.VIR_ERR_OPERATION_UNSUPPORTED, libvirt.VIR_ERR_CONFIG_UNSUPPORTED}


def list_snapshots(connect: Any, /, *, uuid: str, owner: str) -> tuple[ObservedSnapshot, ...]:
    """Return the domain's snapshots, sorted by name."""
    domain = require_managed(connect, uuid, owner)
    return parse_snapshots(domain.listAllSnapshots())


def parse_snapshots(snapshot_objects: Iterable[Any]) -> tuple[ObservedSnapshot, ...]:
    """Parse ``virDomainSnapshot`` objects and sort them by name.

    A snapshot that was deleted after the listing is omitted.
    """
    snapshots = []
    for snapshot in snapshot_objects:
        with suppress_errors(is_no_snapshot):
            snapshots.append(_parse_snapshot(snapshot.getXMLDesc()))
    return tuple(sorted(snapshots, key=lambda observed: observed.name))


def create(
    connect: Any,
    /,
    *,
    uuid: str,
    owner: str,
    name: str,
    description: str,
    tpm_directory: Path,
    disk_only: bool = False,
    quiesce: bool = True,
) -> list[str]:
    """Take a snapshot. Also succeeds if the snapshot exists, or an earlier attempt completes it.

    libvirt refuses to snapshot a domain whose UEFI variables are in a raw file, so QEMU is asked
    directly. A stopped UEFI domain has no QEMU process, so this function returns the paths of its
    disks instead. The caller must then create the snapshot in these files, and call `register`.
    The same applies to a stopped domain with `disk_only` or with an RBD disk. Otherwise the result
    is empty.
    """
    domain = require_managed(connect, uuid, owner)
    if _find(domain, name) is not None:
        return []
    if not domain.isActive() and is_saved(domain):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "the domain has saved memory, which a disk snapshot would not include: start the "
            "domain first",
        )
    definition = from_xml(domain.XMLDesc())
    if _includes_rbd_disk(definition) and not disk_only:
        if domain.isActive():
            message = "an RBD disk cannot store the guest's memory: take a disk-only snapshot"
            raise BlixardError(Code.FAILED_PRECONDITION, message)
        disk_only = True
    if not disk_only:
        _check_space(domain)
    boot_state.save(domain, name, tpm_directory)  # first, so that no snapshot lacks this state
    if domain.isActive():
        activate_disks(domain)
    elif disk_only or uefi.variables_path(definition):
        return [source_path(source) for source in uefi.writable_sources(definition).values()]
    snapshot = _snapshot_element(name, description)
    try:
        if disk_only:
            uefi.save_disks(domain, name, quiesce=quiesce)
            uefi.define_metadata(domain, snapshot, disk_only=True)
        elif uefi.variables_path(definition):
            uefi.save(domain, name)
            uefi.define_metadata(domain, snapshot)
        else:
            domain.snapshotCreateXML(to_xml(snapshot))
    except (libvirt.libvirtError, BlixardError) as error:
        if _find(domain, name) is None:
            if not disk_only:
                _raise_if_known_cause(domain, error)
            raise
    return []


def register(connect: Any, /, *, uuid: str, owner: str, name: str, description: str) -> None:
    """Complete a snapshot that the caller of `create` has stored in the disks."""
    domain = require_managed(connect, uuid, owner)
    uefi.define_metadata(domain, _snapshot_element(name, description))


def disks_to_delete_from(connect: Any, /, *, uuid: str, owner: str, name: str) -> list[str]:
    """Return the disks from which the caller must delete a snapshot before calling `delete`."""
    paths = files_in_snapshot(connect, uuid=uuid, owner=owner, snapshot=name) or []
    if require_managed(connect, uuid, owner).isActive():
        return list(filter(is_rbd, paths))
    return paths if any(map(is_rbd, paths)) else []


def stop_for_revert(connect: Any, /, *, uuid: str, owner: str, name: str) -> list[str]:
    """Return the disks that the caller must revert before calling `revert`.

    If there are any, the guest is forced off, and its saved memory is discarded.
    """
    paths = files_in_snapshot(connect, uuid=uuid, owner=owner, snapshot=name) or []
    if not any(map(is_rbd, paths)):
        return []
    destroy(connect, uuid=uuid, owner=owner)
    if is_saved(domain := require_managed(connect, uuid, owner)):
        domain.managedSaveRemove()
    return paths


def delete(connect: Any, /, *, uuid: str, owner: str, name: str) -> None:
    """Delete a snapshot, or the remains of a failed one. Later snapshots are not affected."""
    domain = require_managed(connect, uuid, owner)
    snapshot, flags = _find(domain, name), 0
    if snapshot is not None and any(
        map(_includes_rbd_disk, from_xml(snapshot.getXMLDesc()).iterfind("domain"))
    ):
        flags = libvirt.VIR_DOMAIN_SNAPSHOT_DELETE_METADATA_ONLY
    if domain.isActive():
        activate_disks(domain)
        if snapshot is None or flags or uefi.variables_path(from_xml(domain.XMLDesc())):
            uefi.delete(domain, name)
            flags = libvirt.VIR_DOMAIN_SNAPSHOT_DELETE_METADATA_ONLY
    try:
        if snapshot is not None:
            snapshot.delete(flags)
    except libvirt.libvirtError:
        if _find(domain, name) is not None:
            raise
    nvram_tpm.store_for_snapshot(boot_state.domain_files(domain), name, None)


def relocate(connect: Any, /, *, uuid: str, owner: str, paths: Mapping[str, str]) -> None:
    """Implement `SnapshotBackend.relocate_snapshots`."""
    domain = find_managed(connect, uuid, owner)
    for snapshot in () if domain is None else domain.listAllSnapshots():
        root = from_xml(snapshot.getXMLDesc(libvirt.VIR_DOMAIN_SNAPSHOT_XML_SECURE))
        if set_disk_paths(root, paths):
            _redefine(domain, snapshot, root)


def record_revert(connect: Any, /, *, uuid: str, owner: str, request_number: int) -> None:
    """Record the number of a revert request in the persistent definition.

    A revert replaces the definition, so the number is present only until the revert has happened.
    Its presence shows that the revert is still pending.
    """
    require_managed(connect, uuid, owner).setMetadata(
        libvirt.VIR_DOMAIN_METADATA_ELEMENT,
        revert_xml(request_number),
        REVERT_PREFIX,
        REVERT_NAMESPACE,
        libvirt.VIR_DOMAIN_AFFECT_CONFIG,
    )


def revert(
    connect: Any,
    /,
    *,
    uuid: str,
    owner: str,
    name: str,
    run: bool | None,
    networks: NetworkTable,
    tpm_directory: Path,
    generation_uuid: str = "",
) -> None:
    """Revert the domain to a snapshot, first preparing its networks as for a start."""
    domain = require_managed(connect, uuid, owner)
    snapshot = _find(domain, name)
    if snapshot is None:
        raise BlixardError(
            Code.NOT_FOUND, f"domain {uuid} has no snapshot {name!r}", field="snapshot"
        )
    current = read_persistent_definition(domain)
    _update_definition(domain, snapshot, current.nics, generation_uuid)
    nics = saved_nics(snapshot.getXMLDesc())
    if run or _power_state(from_xml(snapshot.getXMLDesc())) is not Power.STOPPED:
        check_security_groups(uuid, nics, networks)
    check_former_networks(nics, current.nics, networks)
    prepare(connect, nics, networks, owner, current.addresses)
    root = from_xml(snapshot.getXMLDesc(libvirt.VIR_DOMAIN_SNAPSHOT_XML_SECURE))
    power, definition = _power_state(root), root.find("domain")
    is_uefi = definition is not None and bool(uefi.variables_path(definition))
    state = nvram_tpm.load_for_snapshot(boot_state.domain_files(domain), name)
    if definition is not None:  # A disk may have moved to a shared pool since the last start.
        give_to_qemu(connect, paths=disk_paths(definition))
    if is_saved(domain):
        # Discard the managed save, which matches the disks before the revert. Resuming from it
        # would corrupt the reverted file systems.
        domain.managedSaveRemove()
    if generation_uuid:
        destroy(connect, uuid=uuid, owner=owner)  # only a new QEMU process takes a new ID
    if name.isdecimal() or is_uefi or state is not None:
        destroy(connect, uuid=uuid, owner=owner)  # the next steps change files that are in use
    if definition is not None and _includes_rbd_disk(definition):
        with boot_state.restored(domain, state, tpm_directory):
            connect.defineXML(to_xml(definition))  # last, because this marks the revert as done
        return
    if name.isdecimal():
        for path in files_in_snapshot(connect, uuid=uuid, owner=owner, snapshot=name) or ():
            release_id(Path(path), name)
    with boot_state.restored(domain, state, tpm_directory):
        if not is_uefi or power is Power.STOPPED:
            domain.revertToSnapshot(snapshot, _revert_flags(run))
            return
        guest = uefi.load(connect, root)
    if power is Power.RUNNING if run is None else run:
        guest.resume()


def _includes_rbd_disk(definition: Element) -> bool:
    return any(is_rbd(source_path(source)) for source in uefi.writable_sources(definition).values())


def _revert_flags(run: bool | None) -> int:
    # FORCE permits the steps that libvirt considers risky: ending a running guest, and replacing a
    # definition that has changed since the snapshot.
    flags: int = libvirt.VIR_DOMAIN_SNAPSHOT_REVERT_FORCE
    if run:
        flags |= libvirt.VIR_DOMAIN_SNAPSHOT_REVERT_RUNNING
    elif run is not None:
        flags |= libvirt.VIR_DOMAIN_SNAPSHOT_REVERT_PAUSED
    return flags


def saved_nics(xml: str) -> tuple[NicDefinition, ...]:
    """Return the NICs with which the guest resumes from a snapshot. No I/O.

    The result is empty if the guest was off, because the snapshot then contains no memory.
    """
    root = from_xml(xml)
    domain = root.find("domain")
    if domain is None or root.findtext("state", "") not in _POWER_BY_STATE:
        return ()
    return read_nics(domain)


def _update_definition(
    domain: Any, snapshot: Any, nics: Sequence[NicDefinition], generation_uuid: str
) -> None:
    """Redefine a memory snapshot so that the guest resumes on the networks of `nics`.

    Hot-plugged vCPUs are also marked as present from the start, because QEMU could not load the
    snapshot otherwise. A `generation_uuid` replaces the snapshot's generation ID. The disks are
    tuned for every snapshot, because a revert can also boot the guest. For the same reason, every
    snapshot gets the VM's current access to the host's loopback address.
    """
    root = from_xml(snapshot.getXMLDesc(libvirt.VIR_DOMAIN_SNAPSHOT_XML_SECURE))
    definition = root.find("domain")
    if definition is None:
        return
    has_memory = _power_state(root) is not Power.STOPPED
    changed = has_memory and pin_added_vcpus(definition)
    changed |= tune_disks(definition)
    current = from_xml(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE))
    placement, user = read_placement(current), confined_user(current)
    for saved in (definition, *root.iterfind("inactiveDomain")):
        changed |= set_placement(saved, placement)  # Another VM may hold the snapshot's cores.
        changed |= set_confined_user(saved, user)
    for saved in (definition, *root.iterfind("inactiveDomain")) if has_memory else ():
        changed |= use_current_networks(saved, nics)
        if generation_uuid:
            changed |= replace_generation_id(saved, generation_uuid)
    if changed:
        _redefine(domain, snapshot, root)


def _redefine(domain: Any, snapshot: Any, root: Element) -> None:
    flags = libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_REDEFINE
    if snapshot.isCurrent():
        flags |= libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_CURRENT
    domain.snapshotCreateXML(to_xml(root), flags)


def _power_state(root: Element) -> Power:
    return _POWER_BY_STATE.get(root.findtext("state", ""), Power.STOPPED)


def _snapshot_element(name: str, description: str) -> Element:
    root = Element("domainsnapshot")
    SubElement(root, "name").text = name
    if description:
        # XML cannot represent every character that the VM's record allows.
        printable = "".join(char if char.isprintable() else "?" for char in description)
        SubElement(root, "description").text = printable
    return root


def _parse_snapshot(xml: str) -> ObservedSnapshot:
    root = from_xml(xml)
    return ObservedSnapshot(
        name=root.findtext("name", ""),
        power=_power_state(root),
        created_at_ms=int(root.findtext("creationTime", "0")) * 1000,
    )


def _find(domain: Any, name: str) -> Any:
    with suppress_errors(is_no_snapshot):
        return domain.snapshotLookupByName(name)
    return None


def _check_space(domain: Any) -> None:
    """Raise RESOURCE_EXHAUSTED if the guest's resident memory does not fit on the file system.

    Free space is checked before the snapshot is taken. A snapshot that does not fit would fill the
    file system and pause every guest that has a disk there.
    """
    if not domain.isActive():
        return
    memory = domain.maxMemory() * 1024
    try:
        memory = min(memory, domain.memoryStats().get("rss", 0) * 1024)
    except libvirt.libvirtError as error:
        if not is_wrong_state(error):  # the guest may just have stopped
            raise
        return
    free = _free_bytes(domain)
    if free is not None and free < memory:
        raise _no_space_error(free, memory)


def _free_bytes(domain: Any) -> int | None:
    definition = read_definition(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE))
    if definition is None or not definition.disk_path:
        return None
    try:
        stats = os.statvfs(definition.disk_path)
    except OSError:
        return None  # the problem is reported when the disk is used
    return stats.f_bavail * stats.f_frsize


def _no_space_error(free_bytes: int, memory_bytes: int) -> BlixardError:
    return BlixardError(
        Code.RESOURCE_EXHAUSTED,
        f"not enough free space to save the guest's memory: {memory_bytes // MIB} MiB are needed, "
        f"and {free_bytes // MIB} MiB are free",
    )


def _raise_if_known_cause(domain: Any, error: libvirt.libvirtError | BlixardError) -> None:
    """Raise a clearer error in place of libvirt's or QEMU's if the cause is known."""
    code = None if isinstance(error, BlixardError) else error.get_error_code()
    if (code is None or code in _FAILURE_CODES) and domain.isActive():
        # QEMU's message for a full disk varies by version, and may be "Input/output error".
        free, memory = _free_bytes(domain), domain.maxMemory() * 1024
        if free is not None and free < memory:
            raise _no_space_error(free, memory) from error
    if code in _UNSUPPORTED_CODES:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "this version of libvirt cannot take a snapshot of the domain, because its "
            f"configuration is not supported: {error}",
        ) from error
