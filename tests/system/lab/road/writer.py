"""A client that sends consecutive numbers to a guest over one TCP connection."""

from __future__ import annotations

import socket
import threading
import time
from contextlib import suppress
from typing import Self

from tests.support.waiting import TimedOut, wait_until

PAUSE_SECONDS = 0.05
REPLY_TIMEOUT_SECONDS = 120.0


class Writer:
    """A context manager that writes in a background thread.

    `acknowledged` is the last number that the guest has confirmed. `longest` is the longest wait
    for a reply since the caller last set it to 0.
    """

    def __init__(self, address: str, port: int) -> None:
        self._address = address, port
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="writer")
        self._failure: Exception | None = None
        self.acknowledged = 0
        self.longest = 0.0

    def __enter__(self) -> Self:
        wait_until(self._try_connect, "the guest accepts a connection")
        self._thread.start()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._stop.set()
        self._thread.join()
        self._socket.close()

    def wait_for_writes(self, count: int = 3) -> None:
        """Wait for `count` more acknowledgements. Raises the connection's error, if any."""
        wanted = self.acknowledged + count
        wait_until(
            lambda: self.acknowledged >= wanted or self._failure,
            "writes continue",
            REPLY_TIMEOUT_SECONDS,
        )
        if self._failure is not None:
            raise self._failure

    def _try_connect(self) -> bool:
        with suppress(OSError):
            self._socket = socket.create_connection(self._address, timeout=1.0)
            self._socket.settimeout(REPLY_TIMEOUT_SECONDS)
            return True
        return False

    def _run(self) -> None:
        try:
            with self._socket.makefile("rw", encoding="ascii", newline="\n") as lines:
                while not self._stop.wait(PAUSE_SECONDS):
                    number, started = self.acknowledged + 1, time.monotonic()
                    print(number, file=lines, flush=True)
                    if (reply := lines.readline()) != f"{number}\n":
                        raise TimedOut(f"the guest answered {reply!r} to {number}")
                    self.acknowledged = number
                    self.longest = max(self.longest, time.monotonic() - started)
        except Exception as error:  # raised again by `wait_for_writes`
            self._failure = error
