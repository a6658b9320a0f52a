"""The guest for bench.migration.live: it writes to disk and memory, and prints a dot every 5 ms.

The guest is a boot sector, so it starts immediately and behaves the same on every machine.
"""

from __future__ import annotations

WRITTEN_MIB = 8
"""The amount that the guest writes to its disk at boot, after the first MiB."""
DIRTYING_THRESHOLD_MIB = 512
"""With this much memory or more, the guest dirties 2,000 pages per second, cycling through 62 MiB.
"""
DOT = b"."

# Machine code as assembled by GNU as, for 16-bit mode at 0x7c00.
_CODE = """
31c0 8ed8 8ed0 bc007c fc    ax, ds, ss = 0; the stack ends where this begins
b90010 8ec1 31ff b05a       64 KiB at 0x10000 that are not zero
4f 89f9 47 f3aa
b98000                      128 times:
51 b80043 bee87c cd13       write them to the disk
8106f07c8000 8316f27c00     go 128 sectors further
59 e2e9
fa e492 0c02 e692           address all memory
c7062000cc7c c70622000000   the clock calls 0x7ccc
b034 e643 b04e e640 b017 e640  200 times a second
660f0116d87c 0f20c0 40      let ds reach all memory: protected mode and back
0f22c0 bb0800 8edb 48
0f22c0 31db 8edb
b035 e670 e471 88c4         ebp = the end of memory, which the CMOS has in 64 KiB above 16 MiB
b034 e670 e471 fec4
660fb7e8 66c1e510
66bf00002000                write to each page from 2 MiB on
6766893f 6681c700100000
6639ef 72f0
baf803 fb                   dx = the serial port
66bf00002000                from 2 MiB on:
f4 b02e ee                  wait for the clock, write a dot
6681fd00000020 72f3         with little memory, that is all
b90a00                      else write to 10 pages more
6766ff07 6681c700100000 e2f3
6681ff00000004 72da ebd2    up to 64 MiB, and from the beginning again
50 b020 e620 58 cf          0x7ccc: the clock has been heard
00000000 00                 up to 0x7cd8
0f00 d87c0000 0000          segments: these two, the second with all memory
ffff0000 00928f00
1000 8000 0000 0010         what to write to the disk, and where
0008000000000000
"""


def boot_sector() -> bytes:
    """Return the 512-byte boot sector."""
    code = bytes.fromhex("".join(line.partition("  ")[0] for line in _CODE.splitlines()))
    return code.ljust(510, b"\0") + b"\x55\xaa"
