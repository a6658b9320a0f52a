"""A guest that counts on its serial port, and the analysis of its console logs.

A guest that runs exactly once prints each number once, across all hosts. Numbers in the logs of two
hosts indicate a split brain. A counter that restarts indicates a reboot.
"""

from __future__ import annotations

import os
import struct
import threading
from collections.abc import Iterable
from pathlib import Path

from tests.system.lab.moves.host import Host

POLL_SECONDS = 0.05
_DIGITS = "ABCDEFGHIJKLMNOP"
_FIRST_LINE = b"AAAB\n"
SECTOR_BYTES = 512
_SECTORS_APART = 16
_MAX_REPEATS = 1
"""A number that is being printed during the switchover can appear on both hosts."""


def boot_sector(*, writing: bool = False) -> bytes:
    """Return a guest that counts about four times per second until its power button is pressed.

    The power button uses the same ports as in tests.hypervisor.hosts.

    :param writing: whether the guest writes each number to its disk, at `offset_of`, before it
        prints the number.
    """
    code = bytearray(b"\x31\xc0\x8e\xd8")  # xor ax, ax; mov ds, ax
    code += b"\xc7\x06\x00\x7e\x00\x00\xfb"  # mov word [0x7e00], 0; sti
    code += b"\xba\x02\x06\xb8\x00\x01\xef"  # out 0x602, 0x0100: enable the power button
    again = len(code)
    code += b"\xb1\x04"  # mov cl, 4
    code += b"\xf4\xfe\xc9\x75\xfb"  # hlt; dec cl; jnz hlt
    code += b"\xff\x06\x00\x7e"  # inc word [0x7e00]
    if writing:
        code += b"\x66\x83\x06\x08\x7d" + bytes((_SECTORS_APART,))  # add dword [0x7d08], n
        code += b"\xb8\x00\x43\xb2\x80\xbe\x00\x7d\xcd\x13"  # write as 0x7d00 describes
    code += b"\xa1\x00\x7e"  # mov ax, [0x7e00]
    code += b"\xba\xf8\x03\xb1\x04"  # mov dx, 0x3f8; mov cl, 4
    digit = len(code)
    code += b"\xc1\xc0\x04\x50\x24\x0f\x04\x41\xee\x58"  # rol ax, 4; push; its last 4 bits; pop
    code += b"\xfe\xc9"  # dec cl
    code += bytes((0x75, (digit - len(code) - 2) & 0xFF))  # jnz digit
    code += b"\xb0\x0a\xee"  # mov al, "\n"; out dx, al
    code += b"\xba\x00\x06\xed\xf6\xc4\x01"  # in ax, 0x600; test ah, 1
    code += bytes((0x74, (again - len(code) - 2) & 0xFF))  # jz again
    code += b"\xba\x04\x06\xb8\x00\x20\xef"  # out 0x604, 0x2000: off
    code += bytes((0xEB, (again - len(code) - 2) & 0xFF))  # jmp again
    request = struct.pack("<HHIQ", 16, 1, 0x7E00, 0)  # one sector from 0x7e00, and its address
    return (bytes(code).ljust(256, b"\0") + request).ljust(510, b"\0") + b"\x55\xaa"


def offset_of(number: int) -> int:
    """Return the offset of the sector that begins with a number of the writing guest."""
    return number * _SECTORS_APART * SECTOR_BYTES


def counts(log: str) -> list[int]:
    """Return the numbers in a console log, ignoring the BIOS's output."""
    lines = (line.strip() for line in log.splitlines())
    return [
        sum(_DIGITS.index(digit) << 4 * index for index, digit in enumerate(reversed(line)))
        for line in lines
        if len(line) == 4 and set(line) <= set(_DIGITS)
    ]


def boots(logs: Iterable[str]) -> int:
    """Count how often the guest started counting, in the logs of all its hosts."""
    return sum(counts(log).count(1) for log in logs)


def written_twice(logs: Iterable[str]) -> set[int]:
    """Return the numbers that appear in several logs, except for repeats at a switchover.

    There is one log for each period that the VM spent on a host.
    """
    found = [set(counts(log)) for log in logs]
    twice = set[int]()
    for index, numbers in enumerate(found):
        for other in found[index + 1 :]:
            if len(both := numbers & other) > _MAX_REPEATS:
                twice |= both
    return twice


class Logs:
    """A context manager that keeps all console logs of a VM open, so deleted logs stay readable.

    Boots that ended before the context began are left out, because each boot repeats the numbers.
    """

    def __init__(self, hosts: Iterable[Host], uuid: str) -> None:
        self._paths = [
            host.lab.disk(host.name) / f"var/lib/blixard/vms/{uuid}/console.log" for host in hosts
        ]
        self._files: dict[tuple[Path, int], int] = {}
        self._starts: dict[int, int] = {}
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)

    def __enter__(self) -> Logs:
        self._open_new_logs()
        for file in self._files.values():
            log = os.pread(file, os.fstat(file).st_size, 0)
            self._starts[file] = max(0, log.rfind(_FIRST_LINE))
        self._thread.start()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._stop.set()
        self._thread.join()
        for file in self._files.values():
            os.close(file)

    def read(self) -> list[str]:
        """Return the content of every log."""
        return [
            os.pread(file, os.fstat(file).st_size, self._starts.get(file, 0)).decode(
                errors="replace"
            )
            for file in tuple(self._files.values())
        ]

    def count(self) -> int:
        """Count the numbers that the guest has printed on all hosts."""
        return sum(len(counts(log)) for log in self.read())

    def _watch(self) -> None:
        while not self._stop.wait(POLL_SECONDS):
            self._open_new_logs()

    def _open_new_logs(self) -> None:
        for path in self._paths:
            try:
                key = (path, path.stat().st_ino)
                if key not in self._files:
                    self._files[key] = os.open(path, os.O_RDONLY)
            except OSError:
                continue  # the log does not exist, or was just deleted
