"""Reads and writes a VM's firmware variables and TPM state. Every function blocks."""

from __future__ import annotations

from pathlib import Path

import msgspec

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.host.files import file_errors, make_directory, write_private
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState

_READ_MAX = 4 << 20


class SnapshotBootState(msgspec.Struct, frozen=True):
    """The UEFI variables and the TPM state of a snapshot. Each is empty if the VM had none.

    :param variables_file: the name of the variables' file in the VM's directory; '' for BIOS.
    """

    variables_file: str
    variables: bytes
    tpm: bytes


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


def copy_variables(source: VmFiles, clone: Domain, snapshot: str = "") -> None:
    """Copy the UEFI boot entries and keys from the files in `source` to a clone.

    :param snapshot: the snapshot to copy the entries and keys from. If the snapshot and the clone
        have different secure boot settings, the source VM's current variables are copied instead.
    """
    file = source.uefi_variables(secure_boot=clone.secure_boot)
    saved = load_for_snapshot(source, snapshot) if snapshot else None
    variables = saved.variables if saved and saved.variables_file == file.name else read(file)
    files = VmFiles(Path(clone.directory))
    write(files, BootState(variables=variables), secure_boot=clone.secure_boot)


def capture(files: VmFiles, variables_file: str, tpm_file: Path) -> SnapshotBootState:
    """Return the current UEFI variables and TPM state."""
    variables = read(files.directory / variables_file) if variables_file else b""
    return SnapshotBootState(variables_file, variables, read(tpm_file))


def restore_variables(files: VmFiles, state: SnapshotBootState) -> None:
    """Durably replace the UEFI variables of a VM that is off."""
    if state.variables_file:
        write_or_remove(files.directory / Path(state.variables_file).name, state.variables)


def store_for_snapshot(files: VmFiles, name: str, state: SnapshotBootState | None) -> None:
    """Durably store a snapshot's state. None removes the stored state."""
    content = b"" if state is None else msgspec.msgpack.encode(state)
    write_or_remove(files.snapshot_state(name), content)


def load_for_snapshot(files: VmFiles, name: str) -> SnapshotBootState | None:
    """Return a snapshot's state; None if the VM had neither UEFI firmware nor a TPM."""
    if not (path := files.snapshot_state(name)).exists():
        return None
    try:
        return msgspec.msgpack.decode(read(path), type=SnapshotBootState)
    except msgspec.MsgspecError as error:
        message = f"{path} is damaged ({error}): use another snapshot"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="snapshot") from error


def write_or_remove(path: Path, content: bytes) -> None:
    """Durably replace a file, or remove the file if `content` is empty."""
    with file_errors(f"writing {path}"):
        if content:
            write_private(path, content)
        elif path.exists():
            path.unlink()
            sync_directory(path.parent)
