"""Detects that libvirt has confirmed a live migration, before the migration call returns.

The call returns only after the source's QEMU has exited, and QEMU exits only after the kernel has
freed the guest's memory. If Blixard waited for the call to return, the guest would stay paused on
the target for all that time.

libvirt has no event for the confirmation. However, libvirt records the phase of each migration in
the domain's status file, in order to recover from its own crash. That file is not a public
interface. If its format changes, nothing is detected, and the caller waits for the call.
"""

from __future__ import annotations

import asyncio
import os
import re
import signal
from pathlib import Path

from blixard import syscalls
from blixard.hypervisor.libvirt.domain import observe

POLL_SECONDS = 0.003
"""Polling is cheap: the status file is on a tmpfs, and is polled only during the switchover."""

_CONFIRMED = re.compile(rb"<job [^>]*async='migration out' phase='confirm3'")
"""Matches the phase that libvirt enters once the target reports that it has the complete guest.

After a failure, the phase is confirm3_cancelled instead.
"""


async def kill_when_confirmed(name: str, uuid: str) -> bool:
    """Wait until libvirt has confirmed the guest's migration, and then kill the guest's QEMU.

    Call this during the switchover, and cancel this coroutine if the migration ends in another way.

    libvirt is about to end the process anyway. The kill guarantees that the guest never runs here
    again, even if libvirt crashes or fails in its last steps.

    :return: True after the kill; False if the confirmation cannot be detected on this host.
    """
    pid = observe.qemu_pid_by_name(name, uuid)
    if pid is None:
        return False
    try:
        # Use a pidfd, because a PID could be reused by another process.
        process = syscalls.pidfd_open(pid)
    except OSError:
        return False
    try:
        await _wait_for_confirmation(observe.RUNTIME_DIRECTORY / f"{name}.xml")
        _kill(process)
    except OSError:
        return False
    finally:
        os.close(process)
    return True


async def _wait_for_confirmation(status_file: Path) -> None:
    while not _is_confirmed(status_file):  # noqa: ASYNC110 - libvirt has no event for this
        await asyncio.sleep(POLL_SECONDS)


def _is_confirmed(status_file: Path) -> bool:
    # Search only libvirt's own elements. The domain's definition, which follows them, contains text
    # from users that could match.
    own_elements = status_file.read_bytes().partition(b"<domain ")[0]
    return _CONFIRMED.search(own_elements) is not None


def _kill(process: int) -> None:
    try:
        syscalls.pidfd_send_signal(process, signal.SIGKILL)
    except ProcessLookupError:
        return  # libvirt has already ended the process
