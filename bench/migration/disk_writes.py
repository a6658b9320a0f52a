"""Writes to a running guest's root disk through QEMU's monitor, as the guest's own driver would."""

from __future__ import annotations

from tests.system.lab.moves.host import Host

MIB = 1 << 20
FIRST_MIB = 16
"""Where the writes begin. The guest itself writes only below this offset."""
_REQUEST_MIB = 16
_DEVICE = "/machine/peripheral/virtio-disk0/virtio-backend"
_TIMEOUT_SECONDS = 900


def write(host: Host, domain: str, mib: int, value: int) -> None:
    """Fill `mib` MiB of a domain's root disk with a byte that is not zero."""
    requests = [
        f"write -P {value % 255 + 1} {offset * MIB} {_REQUEST_MIB * MIB}"
        for offset in range(FIRST_MIB, FIRST_MIB + mib, _REQUEST_MIB)
    ]
    script = "; ".join(
        f"""qemu-monitor-command --hmp {domain} 'qemu-io -d {_DEVICE} "{request}"'"""
        for request in (*requests, "flush")
    )
    host.run("virsh", script, seconds=_TIMEOUT_SECONDS)
