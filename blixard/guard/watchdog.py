"""Operates a Linux watchdog device. Source: Documentation/watchdog/watchdog-api.rst.

The kernel restarts the timer when the device is opened, configured or closed, and not only when the
watchdog is fed. The guard (the self-fencing service) therefore opens and configures the device only
at times when it may also feed the watchdog, so that a necessary reset is never delayed. The guard
also gives a duplicate of the file descriptor to systemd, so that a restart of the guard does not
close the device.
"""

from __future__ import annotations

import fcntl
import os
import struct
from contextlib import suppress
from typing import Protocol

_WDIOC_SETTIMEOUT = 0xC0045706
_WDIOC_GETTIMEOUT = 0x80045707
_INT = struct.Struct("i")


class DescriptorStore(Protocol):
    """Keeps one file descriptor open while the guard restarts."""

    def inherited(self) -> int | None:
        """Return the descriptor that the previous guard process stored, if any."""
        ...

    def store(self, descriptor: int) -> None: ...

    def remove(self) -> None: ...


class WatchdogDevice:
    """At most one open watchdog device. Methods raise OSError on failure."""

    def __init__(self, store: DescriptorStore) -> None:
        self._store = store
        self._descriptor = store.inherited()

    @property
    def is_open(self) -> bool:
        """Whether a device is open, which means that its timer runs."""
        return self._descriptor is not None

    def open(self, device: str) -> None:
        """Open the device, which starts its timer."""
        self._descriptor = os.open(device, os.O_WRONLY | os.O_CLOEXEC)
        self._store.store(self._descriptor)

    def set_timeout(self, seconds: int) -> None:
        """Request a timeout. A device may round the value, or keep a fixed timeout."""
        assert self._descriptor is not None
        with suppress(OSError):
            fcntl.ioctl(self._descriptor, _WDIOC_SETTIMEOUT, _INT.pack(seconds))

    def read_timeout(self) -> int:
        """Return the timeout that the device really uses, in seconds."""
        assert self._descriptor is not None
        reply = fcntl.ioctl(self._descriptor, _WDIOC_GETTIMEOUT, _INT.pack(0))
        return int(_INT.unpack(reply)[0])

    def feed(self) -> None:
        """Restart the timer. This also revokes `allow_stop`."""
        assert self._descriptor is not None
        os.write(self._descriptor, b"\0")

    def allow_stop(self) -> None:
        """Let the timer stop when the last descriptor of the device is closed ("magic close")."""
        assert self._descriptor is not None
        os.write(self._descriptor, b"V")

    def close(self) -> None:
        """Stop the timer and close the device."""
        assert self._descriptor is not None
        try:
            self.allow_stop()
        finally:
            self._store.remove()
            os.close(self._descriptor)
            self._descriptor = None
