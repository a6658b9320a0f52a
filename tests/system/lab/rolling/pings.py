"""Pings a lab's guest from this machine, and counts the requests that it leaves unanswered."""

from __future__ import annotations

import socket
import struct
import threading
from contextlib import suppress
from itertools import groupby
from typing import Self

from tests.support.waiting import wait_until

INTERVAL_SECONDS = 0.5
_ECHO = struct.Struct("!BBHHH")
_REQUEST, _REPLY, _IP_HEADER_BYTES = 8, 0, 20


class Pinger:
    """A context manager that pings one address. A late reply counts, because the CPUs are busy."""

    def __init__(self, address: str) -> None:
        self.address = address
        self._answered: list[bool] = []
        self._first = 0
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._stopping.set()
        self._thread.join()

    def take_results(self) -> list[bool]:
        """Wait for a new reply. Return whether each request since the last call was answered."""
        sent = len(self._answered)
        wait_until(lambda: any(self._answered[sent:]), f"{self.address} answers a ping")
        first, self._first = self._first, self._answered.index(True, sent) + 1
        return self._answered[first : self._first]

    def _run(self) -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as icmp:
            icmp.connect((self.address, 0))
            icmp.setblocking(False)
            while not self._stopping.wait(INTERVAL_SECONDS):
                with suppress(OSError):  # no more replies
                    while packet := icmp.recv(1500):
                        kind, *_, sequence = _ECHO.unpack_from(packet, _IP_HEADER_BYTES)
                        if kind == _REPLY and sequence < len(self._answered):
                            self._answered[sequence] = True
                sequence = len(self._answered)
                self._answered.append(False)
                checksum = -((_REQUEST << 8) + sequence) % 0xFFFF
                with suppress(OSError):  # the address is unreachable
                    icmp.send(_ECHO.pack(_REQUEST, 0, checksum, 0, sequence))


def longest_loss(results: list[bool]) -> int:
    """Return the largest number of consecutive requests without a reply."""
    return max((len(list(run)) for answered, run in groupby(results) if not answered), default=0)
