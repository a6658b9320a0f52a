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
e9fd00 90                   go to 0x7d00, which comes back with ax, ds = 0
8ed0 bc007c fc              ss = 0; the stack ends where this begins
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
0000000000000000            up to 0x7d00
fa 31c0 8ed8                0x7d00: write to each page above 4 GiB
e492 0c02 e692 6631c9       address all memory
b05d e670 e471 88c1 66c1e110  ecx = the memory above 4 GiB, which the CMOS has in 64 KiB
b05c e670 e471 88c5
b05b e670 e471 88c1
66c1e906 746d               in frames of 4 MiB; skip the rest if there are none
66c706001083000000          a page directory at 0x1000 that maps the first frame to itself
660f0116d87c 0f20e0 0c10 0f22e0  enable pages of 4 MiB, which can lie above 4 GiB (PSE-36)
66be00100000 0f22de
0f20c2 6689d0 660d01000080  protected mode with paging, where ds reaches all memory
0f22c0 bb0800 8edb
66b883200000                eax = the entry for the frame at 4 GiB
66a30410 0f22de             map the frame at 4 MiB
66bf00004000 6766893f       write to each of its pages
6681c700100000 6681ff00008000 72ec
660500004000 7303 80c420    the next frame
6649 75d0
0f22c2                      back to real mode
fb 31c0 8ed8 e95ffe         ax, ds = 0; go to 0x7c04
"""
_DIRTYING_TEST, _NEVER_DIRTYING = "6681fd00000020", "6681fdffffffff"


def boot_sector(*, dirtying: bool = True) -> bytes:
    """Return the 512-byte boot sector. The guest writes to all its memory once, at boot.

    :param dirtying: whether a large guest keeps dirtying its memory afterwards.
    """
    text = _CODE if dirtying else _CODE.replace(_DIRTYING_TEST, _NEVER_DIRTYING)
    code = bytes.fromhex("".join(line.partition("  ")[0] for line in text.splitlines()))
    return code.ljust(510, b"\0") + b"\x55\xaa"
