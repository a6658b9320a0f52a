"""The guard with emulated watchdog drivers, whose device is an ordinary file."""

from __future__ import annotations

import errno
import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from blixard.cli.doctor.facts import GuardFacts
from blixard.cli.doctor.guard import check_guard
from blixard.guard import watchdog
from blixard.guard.files import GuardFiles
from blixard.guard.messages import Instructions, Status, WatchdogRequest
from blixard.guard.processes import QemuProcesses
from blixard.guard.service import Guard
from tests.cli.doctor.test_checks import GOOD

# From linux/watchdog.h.
GETSUPPORT, SETTIMEOUT, GETTIMEOUT, SETPRETIMEOUT = 0, 6, 7, 8
PRETIMEOUT, ALARMONLY = 0x200, 0x400


@dataclass
class Driver:
    options: int = 0
    timeout: int = 30
    pretimeout: int = 0
    identity: bytes = b"emulated"

    def ioctl(self, _descriptor: int, request: int, argument: bytes) -> bytes:
        assert (request >> 8 & 0xFF, request >> 16 & 0x3FFF) == (ord("W"), len(argument))
        number = request & 0xFF
        if number == GETSUPPORT:
            return struct.pack("II32s", self.options, 1, self.identity)
        if number == SETTIMEOUT:
            (self.timeout,) = struct.unpack("i", argument)
        elif number == SETPRETIMEOUT and self.options & PRETIMEOUT:
            (self.pretimeout,) = struct.unpack("i", argument)
        elif number != GETTIMEOUT:
            raise OSError(errno.EOPNOTSUPP, "Operation not supported")
        return struct.pack("i", self.timeout)


UseDriver = Callable[[Driver], Status]


@pytest.fixture
def use_driver(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[UseDriver]:
    """Yield a function that tells one guard to use the device of a driver."""
    store = SimpleNamespace(inherited=lambda: None, store=lambda _: None, remove=lambda: None)
    files, device = GuardFiles(tmp_path, "boot-1"), watchdog.WatchdogDevice(store)
    guard = Guard(files, QemuProcesses(), device, lambda: 100.0)

    def use(driver: Driver) -> Status:
        monkeypatch.setattr(watchdog, "fcntl", driver)
        serial = guard.instructions.serial + 1
        path = tmp_path / f"watchdog{serial}"
        path.touch()
        request = WatchdogRequest(str(path), 15)
        files.write_instructions(Instructions(serial=serial, deadline=130.0, watchdog=request))
        for _ in range(2):  # The second check finds the device open.
            guard.check()
        return guard.status

    yield use
    device.close()


def test_pretimeout_is_turned_off(use_driver: UseDriver) -> None:
    hpwdt = Driver(options=PRETIMEOUT, pretimeout=9)
    status = use_driver(hpwdt)
    assert (status.timeout_seconds, status.error, hpwdt.pretimeout) == (15, "", 0)


def test_watchdog_that_only_raises_an_alarm_is_refused(use_driver: UseDriver) -> None:
    status = use_driver(Driver(options=ALARMONLY))
    assert status.timeout_seconds == 0
    facts = GuardFacts(status=status, device=status.device, has_device=True)
    *_, finding = check_guard(replace(GOOD, guard=facts))
    assert "does not reset the host" in finding.message
    assert "mei_wdt" in finding.remedy

    status = use_driver(Driver())
    assert (status.timeout_seconds, status.error) == (15, "")


def test_intel_tco_timer_counts_twice(use_driver: UseDriver) -> None:
    tco = Driver(identity=b"iTCO_wdt")
    assert (use_driver(tco).timeout_seconds, tco.timeout) == (30, 15)
