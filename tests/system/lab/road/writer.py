"""A client that writes numbers to a guest over one TCP connection, one after the other."""

from __future__ import annotations

import socket
import threading
import time
from contextlib import suppress
from typing import Self

from tests.system.lab.moves.cluster import Late, until

PAUSE_SECONDS = 0.05
SILENCE_SECONDS = 120.0
"""For so long nothing may be heard of the guest."""


class Writer:
    """A context manager. `acknowledged` is the newest number that the guest has, as it said.

    `longest` is the longest wait for an answer since it was set to 0.
    """

    def __init__(self, address: str, port: int) -> None:
        self._place = address, port
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, name="writer")
        self._failure: Exception | None = None
        self.acknowledged = 0
        self.longest = 0.0

    def __enter__(self) -> Self:
        until(self._connected, "the guest accepts a connection")
        self._thread.start()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._ending.set()
        self._thread.join()
        self._way.close()

    def goes_on(self, by: int = 3) -> None:
        """Wait until so many more were acknowledged. :raises: what has ended the connection."""
        wanted = self.acknowledged + by
        until(lambda: self.acknowledged >= wanted or self._failure, "it writes", SILENCE_SECONDS)
        if self._failure is not None:
            raise self._failure

    def _connected(self) -> bool:
        with suppress(OSError):
            self._way = socket.create_connection(self._place, timeout=1.0)
            self._way.settimeout(SILENCE_SECONDS)
            return True
        return False

    def _run(self) -> None:
        try:
            with self._way.makefile("rw", encoding="ascii", newline="\n") as lines:
                while not self._ending.wait(PAUSE_SECONDS):
                    number, begun = self.acknowledged + 1, time.monotonic()
                    print(number, file=lines, flush=True)
                    if (said := lines.readline()) != f"{number}\n":
                        raise Late(f"the guest answered {said!r} to {number}")
                    self.acknowledged = number
                    self.longest = max(self.longest, time.monotonic() - begun)
        except Exception as error:  # `goes_on` raises it where it is seen
            self._failure = error
