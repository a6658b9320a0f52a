"""A guest that counts on its serial port, and what its counts tell.

Each number is written once by a guest that runs once, wherever it goes. Numbers that two hosts have
were written by two copies; a count that begins anew is a guest that was booted anew.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterable
from pathlib import Path

from tests.system.lab.moves.host import Host

LOOK_SECONDS = 0.05
_DIGITS = "ABCDEFGHIJKLMNOP"
_AT_THE_BORDER = 1
"""A number on its way through the serial port when the guest switches can be written twice."""


def boot_sector() -> bytes:
    """Counts every four ticks of the clock, some 4 a second, until its power button is pressed.

    That is where tests.hypervisor.hosts has it.
    """
    code = bytearray(b"\x31\xc0\x8e\xd8")  # xor ax, ax; mov ds, ax
    code += b"\xc7\x06\x00\x7e\x00\x00\xfb"  # mov word [0x7e00], 0; sti
    code += b"\xba\x02\x06\xb8\x00\x01\xef"  # out 0x602, 0x0100: heed the button
    again = len(code)
    code += b"\xb1\x04"  # mov cl, 4
    code += b"\xf4\xfe\xc9\x75\xfb"  # hlt; dec cl; jnz hlt
    code += b"\xff\x06\x00\x7e\xa1\x00\x7e"  # inc word [0x7e00]; mov ax, [0x7e00]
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
    return bytes(code).ljust(510, b"\0") + b"\x55\xaa"


def counts(log: str) -> list[int]:
    """The numbers in a console's log; the BIOS writes there too."""
    lines = (line.strip() for line in log.splitlines())
    return [
        sum(_DIGITS.index(digit) << 4 * place for place, digit in enumerate(reversed(line)))
        for line in lines
        if len(line) == 4 and set(line) <= set(_DIGITS)
    ]


def boots(logs: Iterable[str]) -> int:
    """How often a guest began to count, in all the logs of its hosts."""
    return sum(counts(log).count(1) for log in logs)


def written_twice(logs: Iterable[str]) -> set[int]:
    """Numbers that more than one log has, but for what a switch can repeat.

    There is a log for each stay on a host.
    """
    found = [set(counts(log)) for log in logs]
    twice = set[int]()
    for place, one in enumerate(found):
        for other in found[place + 1 :]:
            if len(both := one & other) > _AT_THE_BORDER:
                twice |= both
    return twice


class Logs:
    """Keeps every console log that a VM has on some host open, so that removed ones can be read.

    A context manager.
    """

    def __init__(self, hosts: Iterable[Host], uuid: str) -> None:
        self._paths = [
            host.lab.disk(host.name) / f"var/lib/blixard/vms/{uuid}/console.log" for host in hosts
        ]
        self._files: dict[tuple[Path, int], int] = {}
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)

    def __enter__(self) -> Logs:
        self._look()
        self._thread.start()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._over.set()
        self._thread.join()
        for file in self._files.values():
            os.close(file)

    def read(self) -> list[str]:
        """All of them."""
        return [
            os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")
            for file in tuple(self._files.values())
        ]

    def count(self) -> int:
        """How many numbers the guest has written, wherever it was."""
        return sum(len(counts(log)) for log in self.read())

    def _watch(self) -> None:
        while not self._over.wait(LOOK_SECONDS):
            self._look()

    def _look(self) -> None:
        for path in self._paths:
            try:
                key = (path, path.stat().st_ino)
                if key not in self._files:
                    self._files[key] = os.open(path, os.O_RDONLY)
            except OSError:
                continue  # there is none, or none any more
