"""Saves the UEFI variables of a paused, newly migrated guest from its memory to their file.

The variables migrate as part of guest memory, and QEMU writes the file only when the guest first
resumes. If QEMU exited before that first resume, the guest would boot with default variables.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import libvirt

from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.libvirt.xml.domain import parse_xml

_FIRMWARE_END_ADDRESS = 1 << 32
"""The end of the firmware's address range.

The firmware's code ends at this address, and the variables lie directly below the code.
"""
_PEEK_BYTES = 1 << 20


def write_variables(domain: Any) -> None:
    """Update a paused guest's variables file. Blocks; may raise libvirtError and OSError."""
    root = parse_xml(domain.XMLDesc())
    code, variables = root.findtext("os/loader", ""), root.findtext("os/nvram", "")
    if not (code and variables):
        return
    size = Path(variables).stat().st_size
    start_address = _FIRMWARE_END_ADDRESS - Path(code).stat().st_size - size
    content = bytearray()
    while len(content) < size:
        count = min(size - len(content), _PEEK_BYTES)
        content += domain.memoryPeek(
            start_address + len(content), count, libvirt.VIR_MEMORY_PHYSICAL
        )
    if Path(variables).read_bytes() != content:
        # Write in place, because QEMU has the file open. The write is safe, because QEMU holds the
        # same content in memory.
        with closing_fd(os.open(variables, os.O_WRONLY | os.O_CLOEXEC)) as fd:
            os.pwrite(fd, content, 0)
            os.fsync(fd)
