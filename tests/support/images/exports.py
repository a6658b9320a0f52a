"""An NBD export of bytes in memory."""

from __future__ import annotations

import threading

from blixard.model.errors import BlixardError, Code


class BytesExport:
    """Reads from `slow_from` on wait for `arrived`, and fail if `is_lost` is then set."""

    def __init__(self, content: bytes, slow_from: int | None = None) -> None:
        self.size_bytes = len(content)
        self.arrived = threading.Event()
        self.is_lost = False
        self._content = content
        self._slow_from = len(content) if slow_from is None else slow_from

    def read_if_present(self, offset: int, length: int) -> bytes | None:
        is_slow = offset + length > self._slow_from
        return None if is_slow else self._content[offset : offset + length]

    def read(self, offset: int, length: int) -> bytes:
        self.arrived.wait(60)
        if self.is_lost:
            raise BlixardError(Code.UNAVAILABLE, "the range has not arrived")
        return self._content[offset : offset + length]
