"""Reads and writes a VM's firmware variables and TPM state. Every function blocks."""

from __future__ import annotations

from pathlib import Path

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.host.files import file_errors, make_directory, write_private
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.boot_state import BootState

_READ_MAX = 4 << 20


def read(path: Path | None) -> bytes:
    """Return the content of a file, or b'' if there is no file.

    At most 4 MiB are read, which is enough for firmware variables and for TPM state.
    """
    if path is None or not path.is_file():
        return b""
    with file_errors(f"reading {path}"), path.open("rb") as file:
        return file.read(_READ_MAX)


def write(files: VmFiles, state: BootState, *, secure_boot: bool) -> None:
    """Durably write the boot state of a VM whose domain is not defined yet."""
    paths = (files.uefi_variables(secure_boot=secure_boot), files.tpm_state)
    with file_errors(f"writing to {files.directory}"):
        for path, content in zip(paths, (state.variables, state.tpm), strict=True):
            if content:
                make_directory(files.directory)
                write_private(path, content)


def copy_variables(source: VmFiles, clone: Domain) -> None:
    """Copy the UEFI boot entries and keys from the files in `source` to a clone."""
    variables = read(source.uefi_variables(secure_boot=clone.secure_boot))
    files = VmFiles(Path(clone.directory))
    write(files, BootState(variables=variables), secure_boot=clone.secure_boot)
