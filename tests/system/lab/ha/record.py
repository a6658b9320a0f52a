"""The shared record: the console lines of all guests on all hosts, and the check for split brains.

This machine reads the consoles from the hosts' disks, so a guest writes to the record even while
its host is cut off, as a guest would write to a storage system or a client.
"""

from __future__ import annotations

import os
import threading
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple, Self

from tests.system.lab.ha import guest

POLL_SECONDS = 0.1
_UPTIME_STEP_MAX = 2
"""A line that is being written during a live migration is split between two logs, and is lost."""


class Entry(NamedTuple):
    """One line of a guest.

    :param second: the guest's number, which is the Unix time at which it wrote the line.
    :param seen_at: the time at which this machine read the line.
    """

    second: int
    host: str
    uptime: int
    counter: int
    seen_at: float


def _in_order(entries: Iterable[Entry]) -> list[Entry]:
    # A guest's clock can fall back by a second at a restart, so two boots can share a number.
    return sorted(entries, key=lambda entry: (entry.second, entry.host, entry.seen_at))


def split_brain(entries: Iterable[Entry]) -> str:
    """Describe the first evidence that two copies of one guest ran, or return ''.

    Apart from a number that two hosts wrote, a line that an old copy writes after a new copy has
    booted is evidence.
    """
    for before, after in pairwise(_in_order(entries)):
        if before.second == after.second and before.host != after.host:
            return f"{before.host} and {after.host} both wrote the number {after.second}"
        if after.uptime != 1 and not 0 < after.uptime - before.uptime <= _UPTIME_STEP_MAX:
            return f"an old copy on {after.host} wrote {after.second}, after {before.host}"
    return ""


def longest_pause(entries: Sequence[Entry]) -> int:
    """Return the longest time between two lines, in seconds."""
    return max((after.second - before.second for before, after in pairwise(entries)), default=0)


@dataclass
class _Console:
    host: str
    uuid: str
    file: int
    offset: int = 0


class Record:
    """A context manager that follows the consoles of all VMs.

    :param directories: the directory with the VMs' files, for each host.
    """

    def __init__(self, directories: Mapping[str, Path]) -> None:
        self._directories = directories
        self._consoles: dict[tuple[str, int], _Console] = {}
        self._entries = defaultdict[str, list[Entry]](list)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._follow, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._stop.set()
        self._thread.join()
        for console in self._consoles.values():
            os.close(console.file)

    def of(self, uuid: str) -> list[Entry]:
        """Return the lines of a VM, oldest first."""
        assert self._thread.is_alive(), "the consoles are no longer read"
        return _in_order(self._entries[uuid])

    def _follow(self) -> None:
        while not self._stop.wait(POLL_SECONDS):
            self._open_new_consoles()
            for key, console in tuple(self._consoles.items()):
                if not self._read(console):
                    os.close(self._consoles.pop(key).file)

    def _open_new_consoles(self) -> None:
        """A console stays open, so it is also followed after its directory is set aside."""
        for host, directory in self._directories.items():
            for path in directory.glob("*-*-*/console.log"):
                with suppress(FileNotFoundError):
                    if (key := (host, path.stat().st_ino)) not in self._consoles:
                        file = os.open(path, os.O_RDONLY)
                        self._consoles[key] = _Console(host, path.parent.name, file)

    def _read(self, console: _Console) -> bool:
        """Record the console's new lines. Return whether the file still exists."""
        status = os.fstat(console.file)
        if status.st_size < console.offset:
            console.offset = 0  # a new start of the guest has emptied the file
        data = os.pread(console.file, status.st_size - console.offset, console.offset)
        complete = data[: data.rfind(b"\n") + 1]
        console.offset += len(complete)
        now = time.time()
        for text in complete.decode(errors="replace").splitlines():
            if (line := guest.parse(text)) is not None:
                days = round((now - line.second_of_day) / guest.DAY_SECONDS)
                second = days * guest.DAY_SECONDS + line.second_of_day
                entry = Entry(second, console.host, line.uptime, line.counter, now)
                self._entries[console.uuid].append(entry)
        return status.st_nlink > 0
