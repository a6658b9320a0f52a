"""An adjustable wall clock for one daemon, which can be set while the daemon runs."""

from __future__ import annotations

from pathlib import Path

_PRELUDE = """\
import datetime, time

def _time_ns(right=time.time_ns):
    with open({file!r}) as file:
        return right() + int(file.read()) * 10**9

class _Datetime(datetime.datetime):
    @classmethod
    def now(cls, tz=None):
        return cls.fromtimestamp(_time_ns() / 10**9, tz)

time.time_ns, datetime.datetime = _time_ns, _Datetime
"""


class WallClock:
    """A wall clock offset, in seconds ahead of the real time.

    Pass `prelude` to `DaemonProcess` to make the daemon use this clock. ``time.time`` is not
    patched, because grpc compares it with the system clock. TLS also uses the system clock.
    """

    def __init__(self, file: Path, offset_seconds: int = 0) -> None:
        self._file = file
        self.prelude = _PRELUDE.format(file=str(file))
        self.set(offset_seconds)

    def set(self, offset_seconds: int) -> None:
        """Set the offset in seconds."""
        new = self._file.with_suffix(".new")
        new.write_text(str(offset_seconds))
        new.replace(self._file)  # atomic, because the daemon may read it at any time
