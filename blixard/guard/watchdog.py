"""Operates a Linux watchdog device. Source: Documentation/watchdog/watchdog-api.rst.

The kernel restarts the timer when the device is opened, configured or closed, and not only when the
watchdog is fed. The guard (the self-fencing service) therefore opens and configures the device only
at times when it may also feed the watchdog, so that a necessary reset is never delayed. The guard
also gives a duplicate of the file descriptor to systemd, so that a restart of the guard does not
close the device.
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct
from contextlib import suppress
from typing import Protocol

ALARM_ONLY = "the device only raises an alarm, and does not reset the host"

_WDIOC_GETSUPPORT = 0x80285700
_WDIOC_SETTIMEOUT = 0xC0045706
_WDIOC_GETTIMEOUT = 0x80045707
_WDIOC_SETPRETIMEOUT = 0xC0045708
_WDIOF_ALARMONLY = 0x0400
_INT = struct.Struct("i")
_INFO = struct.Struct("I4x32s")
"""``struct watchdog_info``, of which the option flags and the identity are read."""
_EXPIRIES_UNTIL_RESET = {b"iTCO_wdt": 2}
"""Intel's TCO timer resets most boards at its second expiry, but the driver reports one period."""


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
        # Turn off the pretimeout, if the device has that feature. HPE's driver would otherwise
        # panic the kernel 9 s before the timeout and stop the timer, so the host would stay down.
        with suppress(OSError):
            fcntl.ioctl(self._descriptor, _WDIOC_SETPRETIMEOUT, _INT.pack(0))
        with suppress(OSError):
            fcntl.ioctl(self._descriptor, _WDIOC_SETTIMEOUT, _INT.pack(seconds))

    def read_timeout(self) -> int:
        """Return the longest time in seconds until the device resets the host.

        Fails for a device that never resets the host, such as the watchdog of Intel AMT.
        """
        assert self._descriptor is not None
        info = fcntl.ioctl(self._descriptor, _WDIOC_GETSUPPORT, bytes(_INFO.size))
        options, identity = _INFO.unpack(info)
        if options & _WDIOF_ALARMONLY:
            raise OSError(errno.ENOTSUP, ALARM_ONLY)
        reply = fcntl.ioctl(self._descriptor, _WDIOC_GETTIMEOUT, _INT.pack(0))
        return int(_INT.unpack(reply)[0]) * _EXPIRIES_UNTIL_RESET.get(identity.rstrip(b"\0"), 1)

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
