"""Saves and restores the UEFI variables and the TPM state of a snapshot. Every function blocks.

A snapshot with memory includes both. A snapshot of a stopped guest does not, and depends on the
files that this module writes.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import libvirt

from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.nvram_tpm import SnapshotBootState
from blixard.hypervisor.libvirt.domain import tpm_state
from blixard.hypervisor.libvirt.snapshots.uefi import variables_path
from blixard.hypervisor.libvirt.xml.domain import domain_directory, parse_xml
from blixard.model.errors import BlixardError


def domain_files(domain: Any) -> VmFiles:
    """Return the paths in a virDomain's directory."""
    definition = parse_xml(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE))
    return VmFiles(domain_directory(definition))


def save(domain: Any, name: str, tpm_directory: Path) -> None:
    """Store the current state for a new snapshot, if the domain has UEFI firmware or a TPM."""
    live, persistent = (
        parse_xml(domain.XMLDesc(flags)) for flags in (0, libvirt.VIR_DOMAIN_XML_INACTIVE)
    )
    files, state = domain_files(domain), None
    variables = variables_path(live) or variables_path(persistent)
    if variables or persistent.find("devices/tpm") is not None:
        tpm_file = tpm_state.state_path(domain.UUIDString(), tpm_directory)
        state = nvram_tpm.capture(files, Path(variables).name, tpm_file)
    nvram_tpm.store_for_snapshot(files, name, state)


@contextmanager
def restored(domain: Any, state: SnapshotBootState | None, tpm_directory: Path) -> Iterator[None]:
    """Install a snapshot's UEFI variables and TPM state in a domain that is off.

    The caller reverts to the snapshot in the `with` block. If the revert fails, the previous
    variables and TPM state are put back.
    """
    if state is None:
        yield
        return
    files, uuid = domain_files(domain), domain.UUIDString()

    def install(new: SnapshotBootState) -> None:
        nvram_tpm.restore_variables(files, new)
        tpm_state.install(uuid, new.tpm, tpm_directory)

    before = nvram_tpm.capture(
        files, state.variables_file, tpm_state.state_path(uuid, tpm_directory)
    )
    try:
        install(state)
        yield
    except (BlixardError, libvirt.libvirtError):
        # If the connection was lost, the revert's outcome is unknown. `isActive` then raises, so
        # nothing is undone, and the caller repeats the revert.
        if not domain.isActive():
            install(before)
        raise
