"""The state of guests' TPMs, which libvirt keeps in a place of its own. Every function blocks.

libvirt 9.0 has no call to read or set it, and no way to name another place. A state that comes with
a VM waits among the VM's files (``VmFiles.tpm_state``) until its domain is defined.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from blixard.model.errors import BlixardError, Code
from blixard.vm.backend import Domain
from blixard.vm.files import (
    fsync_path,
    make_directory,
    remove_directory,
    translate_os_error,
    write_private,
)
from blixard.vm.layout import VmFiles

STATES = Path("/var/lib/libvirt/swtpm")
"""Where the system's libvirtd keeps them, by the domain's UUID."""


def file_of(uuid: str, states: Path = STATES) -> Path:
    """All that a TPM 2.0 keeps while it is off, whether it is there or not."""
    return states / uuid / "tpm2" / "tpm2-00.permall"


def prepare(domain: Domain, states: Path) -> None:
    """Put the state that came with a domain where libvirt looks; it gives the file to swtpm's user
    at each start. Raises FAILED_PRECONDITION where the host cannot emulate a TPM.
    """
    if not domain.tpm:
        return
    if shutil.which("swtpm_setup") is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "this host cannot emulate a TPM: install the packages swtpm and swtpm-tools",
            field="tpm",
        )
    brought, place = VmFiles(Path(domain.directory)).tpm_state, file_of(domain.uuid, states)
    try:
        if not brought.exists():
            return
        for directory in (states, *reversed(place.parents[:2])):
            make_directory(directory)
        place.parent.chmod(0o700)
        write_private(place, brought.read_bytes())
        brought.unlink()
        fsync_path(brought.parent)  # or it would come again, over what the guest has stored since
    except OSError as error:
        raise translate_os_error(error, "putting the TPM's state in place") from error


def remove(uuid: str, states: Path) -> None:
    """Forget the state of a domain that is gone from this host; ok if there is none."""
    try:
        remove_directory(states / uuid)
    except OSError as error:
        raise translate_os_error(error, "removing the TPM's state") from error
