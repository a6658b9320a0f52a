"""Extracts UEFI variables and TPM state, the persistent VM state that is not on a VM's disks."""

from __future__ import annotations

import struct

from blixard.model.base import Value

VARIABLES_BYTES = 0x84000
"""Size of the variable store of OVMF's 4 MiB build, which is the build that libvirt selects."""
STATE_MAX = 1 << 20
"""Maximum accepted size of a TPM state. A TPM 2.0 stores less than 200 KiB."""

# UEFI Platform Initialization, volume 3, 3.2.1: the length and signature of a firmware volume.
_FIRMWARE_VOLUME_HEADER = struct.Struct("<32xQ4s")
# Header of swtpm's single-file storage, which Proxmox uses: magic, version and header length, then
# the offset and length of each state blob. The first blob is the TPM's permanent state.
_LINEAR_HEADER = struct.Struct("<8s4xII")
_LINEAR_MAGIC = b"nilmptws"
# Header of one swtpm state blob: version, oldest compatible version, flags, total length.
_STATE_HEADER = struct.Struct(">BB2xHI")
_ENCRYPTED_FLAGS = 0x1F


class BootState(Value, frozen=True):
    """A VM's UEFI variables and TPM state. A field is empty if the VM has none or never ran."""

    variables: bytes = b""
    tpm: bytes = b""


def variables_in(data: bytes) -> bytes:
    """Return the UEFI variable store at the start of `data`.

    Return b'' if the store is not compatible with OVMF's 4 MiB build.
    """
    if len(data) < VARIABLES_BYTES or _FIRMWARE_VOLUME_HEADER.unpack_from(data) != (
        VARIABLES_BYTES,
        b"_FVH",
    ):
        return b""
    return data[:VARIABLES_BYTES]


def is_variable_store(data: bytes) -> bool:
    """Return whether `data` is a complete UEFI variable store, of any build of OVMF."""
    if len(data) < _FIRMWARE_VOLUME_HEADER.size:
        return False
    length, signature = _FIRMWARE_VOLUME_HEADER.unpack_from(data)
    return bool(signature == b"_FVH" and length <= len(data))


def tpm_in(data: bytes) -> bytes:
    """Return the TPM state, or b'' if it is invalid or encrypted.

    `data` is either swtpm's single-file storage or a bare state blob.
    """
    if len(data) >= _LINEAR_HEADER.size and data.startswith(_LINEAR_MAGIC):
        _, offset, length = _LINEAR_HEADER.unpack_from(data)
        data = data[offset : offset + length]
    if not _STATE_HEADER.size < len(data) <= STATE_MAX:
        return b""
    version, _, flags, length = _STATE_HEADER.unpack_from(data)
    return (
        data if version in {1, 2} and length == len(data) and not flags & _ENCRYPTED_FLAGS else b""
    )
