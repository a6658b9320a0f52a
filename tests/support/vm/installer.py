"""Builds a bootable ISO whose system writes a boot sector to the first disk, and boots again."""

from __future__ import annotations

import io

import pycdlib

INSTALLED = "installed;"
"""The text that the installer writes to the serial console after it has written the disk."""

_INSTALLER = (
    "fc 31c0 8ed8 8ec0",  # clear the direction flag and the data segments
    "b80103 bb007e b90100 ba8000 cd13",  # write the sector at 0x7e00 to the start of the disk
    "72fe",  # loop forever after an error
    f"be007d b9{len(INSTALLED):02x}00 baf803 f36e",  # send the text at 0x7d00 to the serial port
    "cd19",  # let the BIOS go through the boot order again
)


def installer_iso(boot_sector: bytes) -> bytes:
    """Return an ISO that installs `boot_sector`."""
    program = bytes.fromhex(" ".join(_INSTALLER)).ljust(256, b"\0") + INSTALLED.encode()
    boot_file = (program.ljust(512, b"\0") + boot_sector).ljust(2048, b"\0")
    iso, output = pycdlib.PyCdlib(), io.BytesIO()
    iso.new()
    iso.add_fp(io.BytesIO(boot_file), len(boot_file), "/BOOT.;1")
    iso.add_eltorito("/BOOT.;1")
    iso.write_fp(output)
    iso.close()
    return output.getvalue()
