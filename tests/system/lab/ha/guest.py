"""A guest in a boot sector that writes one line per second, and is idle in between.

A line has three numbers:

- the time of day, which is the same for all guests, so two running copies write the same number;
- the uptime, which counts the lines since the boot and is kept only in memory;
- a counter that is kept on the disk, so it shows from which replica a guest has started.
"""

from __future__ import annotations

import re
import struct
from typing import NamedTuple

DISK_BYTES = 1 << 20
DAY_SECONDS = 86_400
CLEAN_STOP = 0x7FF
_ORIGIN = 0x7C00
_DIGITS = str.maketrans("ABCDEFGHIJKLMNOP", "0123456789abcdef")
_LINE = re.compile(r"([A-P]{14})\s*")

# Machine code in hexadecimal. "name:" is a label, "+name" its offset as for a short jump, ">name"
# a call of it, and "@name" its address. BP holds the uptime, and BL the last second written.
_PROGRAM = """
    31c0 8ed8 31ed b3ff             ; ds = 0, bp = 0, bl = 0xff
    ba0206 b80001 ef                ; enable the ACPI power button
    b00b e670 b012 e671             ; let the real-time clock interrupt once per second
    b030 e643 30c0 e640 e640        ; stop the 18 Hz timer, so that an idle guest costs nothing
    b442 >disk b00a >put            ; read the counter, and end the last line of the BIOS
count:
    b000 >clock 38d8 74 +idle 88c3  ; has the second changed?
    b004 >clock 88c5                ; ch = hours
    b002 >clock 88c1                ; cl = minutes
    b000 >clock 38d8 75 +count      ; read again if the second has changed meanwhile
    88e8 >byte 88c8 >byte 88d8 >byte
    45 89e8 >word                   ; print the incremented uptime
    ff06007e a1007e >word           ; print the incremented counter
    b00a >put
    b443 >disk                      ; write the counter
    89e8 250f00 c1e007 40 a3 @sector
    b443 >disk                      ; and to one of 16 blocks, so that replication has work
    c706 @sector 0100
idle:
    ba0006 ed f6c401 74 +halt       ; was the power button pressed?
    ba0406 b80020 ef                ; power off
halt:
    f4 eb +count
clock:
    fa e670 e471 fb c3              ; al = the clock's register al
word:
    50 88e0 >byte 58                ; print ax
byte:
    50 c0e804 >digit 58             ; print al
digit:
    240f 0441                       ; as a letter from A to P
put:
    baf803 ee c3                    ; write al to the serial port
disk:
    30c0 b280 be @packet cd13 c3    ; call the BIOS disk function ah
packet:
    1000 0100 007e0000              ; one sector, at address 0x7e00
sector:
    0100000000000000
"""


class Line(NamedTuple):
    """One line of the guest's console."""

    second_of_day: int
    uptime: int
    counter: int


def disk_image(program: str = _PROGRAM) -> bytes:
    """Return the raw disk of this guest, or of another program in the same notation."""
    words = re.sub(r";.*", "", program).split()
    labels = {word[:-1]: 0 for word in words if word.endswith(":")}
    code = b""
    for _ in range(2):  # the first pass finds the labels
        code = b""
        for word in words:
            if word.endswith(":"):
                labels[word[:-1]] = len(code)
            elif word[0] == "+":
                code += bytes([(labels[word[1:]] - len(code) - 1) & 0xFF])
            elif word[0] == ">":
                code += struct.pack("<Bh", 0xE8, labels[word[1:]] - len(code) - 3)
            elif word[0] == "@":
                code += struct.pack("<H", _ORIGIN + labels[word[1:]])
            else:
                code += bytes.fromhex(word)
    return (code.ljust(510, b"\0") + b"\x55\xaa").ljust(DISK_BYTES, b"\0")


def slow_disk_image(stop_seconds: int) -> bytes:
    """Return a guest that keeps counting for `stop_seconds` after the power button.

    Its last write sets the bits `CLEAN_STOP` in the counter, which the next boot shows.
    """
    head, _, rest = _PROGRAM.partition("idle:")
    program = f"""
        bf {stop_seconds.to_bytes(2, "little").hex()} ; di = the seconds that the shutdown takes
        {head} >button
    idle:
        {rest[rest.index("halt:") :]}
    button:
        ba0006 ed f6c401 74 +return     ; was the power button pressed?
        4f 75 +return
        810e007e {CLEAN_STOP.to_bytes(2, "little").hex()} b443 >disk
        ba0406 b80020 ef fa f4          ; power off
    return:
        c3
    """
    return disk_image(program)


def parse(text: str) -> Line | None:
    """Parse a console line. Return None for the BIOS's output, or for a part of a line."""
    if (found := _LINE.fullmatch(text)) is None:
        return None
    digits = found[1].translate(_DIGITS)
    hours, minutes, seconds = (int(digits[at : at + 2]) for at in (0, 2, 4))  # the clock uses BCD
    return Line(hours * 3600 + minutes * 60 + seconds, int(digits[6:10], 16), int(digits[10:], 16))
