"""Works around a bug in Debian 12's QEMU that loses an emulated guest's writes during migration.

Before version 9.0, QEMU clears the dirty bits of a memory block without resetting the emulated
CPU's TLB, so later writes to a cached page are not tracked. Only the code for blocks that are a
multiple of 256 KiB has this bug. libvirt rounds the memory to whole MiB, so a wrapper around QEMU
takes 8 KiB from the guest. Guests on KVM are not affected by the bug.
"""

from __future__ import annotations

from tests.system.lab.moves.host import Host
from tests.system.lab.road.guest import MEMORY_MIB

_QEMU = "/usr/bin/qemu-system-x86_64"


def wrapper_script(command: str, memory_mib: int) -> str:
    """Return a script that passes `command` to ``exec``, for guests with that much memory."""
    size = memory_mib << 20
    unaligned = size - 8192
    return f"""#!/bin/bash
arguments=() previous=
for argument; do
    if [ "$previous" = -m ]; then argument={unaligned}B; fi
    arguments+=("${{argument/'"size":{size}'/'"size":{unaligned}'}}")
    previous=$argument
done
exec {command} "${{arguments[@]}}"
"""


def unalign_guest_memory(host: Host) -> None:
    """Install the wrapper, which all hosts need. Only guests with MEMORY_MIB can start then."""
    qemu, real = host.path(_QEMU), host.path(f"{_QEMU}.real")
    if not real.exists():
        qemu.rename(real)
    qemu.write_text(wrapper_script(f'-a "$0" {_QEMU}.real', MEMORY_MIB))
    qemu.chmod(0o755)
