"""Stand-ins for testing the guard: cheap processes that look like QEMU, and a watchdog."""

from __future__ import annotations

import errno
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from uuid import uuid4

from blixard.hypervisor.libvirt.domain.process import is_stopped_by_signal

NO_DISK = Path("/dev/null")


class StandInGuest:
    """A waiting shell that has QEMU's program name, the option ``-uuid`` and an open disk."""

    def __init__(self, program: Path, uuid: str, disk: Path = NO_DISK) -> None:
        self.uuid = uuid
        self.process = subprocess.Popen(
            [program, "-c", 'exec 3<"$2"; echo; read line', "-uuid", uuid, disk],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self.process.stdout is not None
        self.process.stdout.readline()

    @property
    def is_stopped(self) -> bool:
        return is_stopped_by_signal(self.process.pid)


@contextmanager
def stand_in_guests(directory: Path) -> Iterator[Callable[..., StandInGuest]]:
    """Yield a function that starts a guest, optionally with a given UUID. Ends all guests."""
    program = directory / "qemu-stand-in"
    program.symlink_to("/bin/sh")
    guests: list[StandInGuest] = []

    def start(uuid: str = "", disk: Path = NO_DISK) -> StandInGuest:
        guests.append(StandInGuest(program, uuid or str(uuid4()), disk))
        return guests[-1]

    try:
        yield start
    finally:
        for guest in guests:
            guest.process.kill()
            guest.process.communicate()


class RecordingWatchdog:
    """Counts the calls that restart a real watchdog's timer. Rounds the timeout up to 4 s."""

    def __init__(self) -> None:
        self.is_open = False
        self.is_busy = False
        self.may_stop = False
        self.restarts = 0
        self.device = ""
        self.timeout = 60

    def open(self, device: str) -> None:
        if self.is_busy:
            raise OSError(errno.EBUSY, "Device or resource busy")
        self.is_open, self.device = True, device
        self.feed()

    def set_timeout(self, seconds: int) -> None:
        self.timeout = -(-seconds // 4) * 4
        self.feed()

    def read_timeout(self) -> int:
        return self.timeout

    def feed(self) -> None:
        self.restarts += 1
        self.may_stop = False

    def allow_stop(self) -> None:
        self.may_stop = True

    def close(self) -> None:
        self.is_open = False
