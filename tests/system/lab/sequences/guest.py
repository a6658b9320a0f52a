"""A guest in a boot sector that releases unplugged disks, and writes to a running guest's disks.

The guest boots in a fraction of a second and is then idle. Writes go through QEMU's monitor to the
guest's block devices, so they take the same path through QEMU as the guest's own requests.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from tests.system.lab.moves.host import Host
from tests.system.lab.sequences.model import Fill

# The ports from 0xcc0 are QEMU's ACPI interface for PCI hot-plug on the q35 machine.
_PROGRAM = (
    "fb ba0206 b80001 ef",  # enable interrupts and the ACPI power button
    "f4 66b920000000",  # again: wait for the timer; ecx = 32 buses
    "6689c8 bad00c 66ef",  # bus: select bus ecx
    "b2c4 66ed",  # read the slots that the host wants to unplug
    "b2c8 66ef",  # eject these slots
    "49 79ed",  # decrement cx, and jump to `bus` unless it is negative
    "ba0006 ed f6c401 74dd",  # jump to `again` unless the power button was pressed
    "ba0406 b80020 ef ebd4",  # power off
)
BOOT_SECTOR = bytes.fromhex(" ".join(_PROGRAM)).ljust(510, b"\0") + b"\x55\xaa"


_WRITE_SECONDS = 240.0
"""After a power cut, the first write to each RBD disk waits 30 s for the dead QEMU's lock."""


def device_of(volume: str) -> str:
    """Return QEMU's name for the device of a volume, or of the root disk for ''."""
    return f"ua-volume-{volume}" if volume else "virtio-disk0"


def write(host: Host, uuid: str, fills: Mapping[str, Iterable[Fill]]) -> None:
    """Write to each device and flush it. Zeros are written as a discard."""
    commands = [
        f"qemu-monitor-command --hmp {uuid} "
        f"""'qemu-io -d /machine/peripheral/{device}/virtio-backend "{request}"'"""
        for device, device_fills in fills.items()
        for request in (*map(_request, device_fills), "flush")
    ]
    output = host.run("virsh", "; ".join(commands), seconds=_WRITE_SECONDS)
    assert "Error" not in output, f"failed to write to the guest's disks: {output.strip()}"


def _request(fill: Fill) -> str:
    options = f"-P {fill.value}" if fill.value else "-z -u"
    return f"write -q {options} {fill.offset} {fill.length}"
