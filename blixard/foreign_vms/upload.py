"""Defines the tar archive in which the client sends a foreign VM to the ImportVm RPC.

``machine.conf``
    the VM's description (OVF, Proxmox configuration or libvirt domain XML); always first;
``machine.mf``
    the OVF manifest, if there is one;
``0``, ``1``, ...
    the VM's disks, firmware variables and TPM state, named by their index in `Machine.parts`;
``0.sample``, ``1.sample``, ...
    in a dry run, a `DiskSample` instead of each disk.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from blixard.model.formats.vm_archive import refused

DESCRIPTION, MANIFEST = "machine.conf", "machine.mf"
SAMPLE_SUFFIX = ".sample"

HEAD_BYTES = 64 << 10
TAIL_BYTES = 512
_SIZE = struct.Struct(">Q")
SAMPLE_BYTES_MAX = _SIZE.size + HEAD_BYTES + TAIL_BYTES


class DiskSample(NamedTuple):
    """The length, the first bytes and the last bytes of a disk file.

    Disk formats keep their headers at the start or the end of the file.
    """

    size: int
    head: bytes
    tail: bytes

    def encode(self) -> bytes:
        """Return the content of a ``.sample`` member."""
        return _SIZE.pack(self.size) + self.head + self.tail

    @classmethod
    def decode(cls, data: bytes) -> DiskSample:
        """Parse a ``.sample`` member.

        :raises BlixardError: INVALID_ARGUMENT if the member has the wrong length.
        """
        size = int.from_bytes(data[: _SIZE.size], "big")
        head_end = _SIZE.size + min(size, HEAD_BYTES)
        if len(data) != head_end + min(size, TAIL_BYTES):
            raise refused("has a disk sample of the wrong length")
        return cls(size, data[_SIZE.size : head_end], data[head_end:])
