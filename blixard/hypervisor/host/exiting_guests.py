"""Finds QEMU processes that were killed, but cannot exit because their storage hangs."""

from __future__ import annotations

import time

from blixard.guard.decision import UNIDENTIFIED
from blixard.guard.processes import QemuProcesses
from blixard.model.errors import BlixardError, Code

EXIT_SECONDS = 10.0
_POLL_SECONDS = 0.1


def require_none_exiting() -> None:
    """Wait for the QEMU processes that are exiting now. Blocks.

    Call this function before another host gets the shared disks of a guest that is off. libvirt can
    report a guest as off while its process still has writes in flight, and such a process no longer
    shows which guest it ran.

    :raises BlixardError: FAILED_PRECONDITION if a process does not exit.
    """
    exiting, deadline = _find_exiting(), time.monotonic() + EXIT_SECONDS
    while exiting:
        if time.monotonic() >= deadline:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the killed QEMU process {min(exiting)} has not exited, and could still write to "
                "a shared disk: restore this host's access to its pools, or reset the host",
            )
        time.sleep(_POLL_SECONDS)
        exiting &= _find_exiting()


def _find_exiting() -> set[int]:
    return {process.pid for process in QemuProcesses().find({UNIDENTIFIED})}
