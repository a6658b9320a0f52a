"""Manages guests' TPM state in libvirt's swtpm directory. Every function blocks.

libvirt 9.0 has no call to read or set the state, and no option for another location. State from
elsewhere, such as from an offline migration, is first stored in the domain's directory
(``VmFiles.tpm_state``). `prepare` moves that file to libvirt's directory when the domain is
defined.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.host.files import (
    file_errors,
    make_directory,
    remove_directory,
    write_private,
)
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError, Code


def state_path(uuid: str, state_directory: Path) -> Path:
    """Return the path of a domain's persistent TPM 2.0 state, which need not exist."""
    return state_directory / uuid / "tpm2" / "tpm2-00.permall"


def prepare(domain: Domain, state_directory: Path) -> None:
    """Move TPM state that arrived with a domain to libvirt's directory.

    The file's owner is not set here, because libvirt makes swtpm's user the owner at each start.
    Raises FAILED_PRECONDITION if the host cannot emulate a TPM.
    """
    if not domain.tpm:
        return
    if shutil.which("swtpm_setup") is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "this host cannot emulate a TPM: install the packages swtpm and swtpm-tools",
            field="tpm",
        )
    source = VmFiles(Path(domain.directory)).tpm_state
    with file_errors("installing the TPM state"):
        if not source.exists():
            return
        install(domain.uuid, source.read_bytes(), state_directory)
        source.unlink()
        # Make the removal durable. If the source file reappeared after a crash, the next call of
        # this function would overwrite newer TPM state with that file.
        sync_directory(source.parent)


def install(uuid: str, state: bytes, state_directory: Path) -> None:
    """Durably replace the TPM state of a domain that is off. b'' results in a new, empty TPM."""
    if not state:
        remove(uuid, state_directory)
        return
    destination = state_path(uuid, state_directory)
    with file_errors("installing the TPM state"):
        for directory in (state_directory, *reversed(destination.parents[:2])):
            make_directory(directory)
        destination.parent.chmod(0o700)
        write_private(destination, state)


def remove(uuid: str, state_directory: Path) -> None:
    """Remove the TPM state, if any, of a domain that is off or has left this host."""
    with file_errors("removing the TPM state"):
        remove_directory(state_directory / uuid)
