"""What a machine remembers beside its disks: its firmware's variables and its TPM's state."""

from __future__ import annotations

import struct

from blixard.model.base import Value

VARIABLES_BYTES = 0x84000
"""The length of the variables of OVMF's 4 MiB build, which is the one that libvirt takes."""
STATE_MAX = 1 << 20
"""A TPM 2.0 keeps less than 200 KiB."""

# UEFI Platform Initialization, volume 3, 3.2.1: the length and signature of a firmware volume.
_VOLUME = struct.Struct("<32xQ4s")
# swtpm's storage in one file, which Proxmox uses: magic, version and the header's length, then the
# offset and length of each state. The first is the permanent one.
_LINEAR = struct.Struct("<8s4xII")
_LINEAR_MAGIC = b"nilmptws"
# swtpm's header of one state: version, oldest version that reads it, flags, length in all.
_STATE = struct.Struct(">BB2xHI")
_ENCRYPTED = 0x1F


class BootState(Value, frozen=True):
    """Each is empty where the machine has none, or never ran."""

    variables: bytes = b""
    tpm: bytes = b""


def variables_in(data: bytes) -> bytes:
    """The variables at the start of a file or volume; empty where the firmware here cannot use
    them.
    """
    if len(data) < VARIABLES_BYTES or _VOLUME.unpack_from(data) != (VARIABLES_BYTES, b"_FVH"):
        return b""
    return data[:VARIABLES_BYTES]


def tpm_in(data: bytes) -> bytes:
    """The state in a file of swtpm's, of either form; empty where it is none, or encrypted."""
    if len(data) >= _LINEAR.size and data.startswith(_LINEAR_MAGIC):
        _, offset, length = _LINEAR.unpack_from(data)
        data = data[offset : offset + length]
    if not _STATE.size < len(data) <= STATE_MAX:
        return b""
    version, _, flags, length = _STATE.unpack_from(data)
    return data if version in {1, 2} and length == len(data) and not flags & _ENCRYPTED else b""
