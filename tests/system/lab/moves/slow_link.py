"""A slow link and a guest that keeps writing, which together behave like a large, busy guest.

The guest dirties its memory at a quarter of the link's rate, so each pass over the memory takes a
quarter of the time of the previous pass. The passes after the first add up to a third of the first.
"""

from __future__ import annotations

import re
import struct
import time
from collections.abc import Callable

from tests.support.waiting import wait_until
from tests.system.lab.moves.host import Host

MIB = 2**20
PAGE_BYTES = 4096
LINK_BYTES_PER_SECOND = 1_000_000
LINK_RATE = f"{LINK_BYTES_PER_SECOND * 8 // 1000}kbit"
"""The value for ``scripts/lab up --rate``."""
PAGES_PER_SECOND = LINK_BYTES_PER_SECOND // 4 // PAGE_BYTES
USED_MIB = 704
"""Enough memory for the passes after the first to last `LATER_PASSES_SECONDS_MIN`."""
LATER_PASSES_SECONDS_MIN = 240
MIGRATION_SECONDS_MAX = 3600.0
BOOTED = "!"

_ACPI_TIMER_HZ = 3_579_545
# Machine code as assembled by GNU as, for 16-bit mode at 0x7c00. The parameters are at 0x7d00.
_CODE = """
fa 31c0 8ed8 8ed0 bc0070        ds, ss = 0; the stack ends at 0x7000
e492 0c02 e692                  enable the A20 line
66c7062000b47c0000              the timer interrupt calls 0x7cb4
b034 e643 b038 e640 b05d e640   50 times per second
0f0116bb7c 0f20c0 40 0f22c0     let ds reach all memory: protected mode and back
bb0800 8edb 48 0f22c0 31db 8edb
66bf00002000                    from 2 MiB on:
6669c00d661900 66055ff36e3c     compute a pseudo-random number
6689c3 66c1eb10 6631c3
6766891f 6683c704               store the number
663b3e007d 72da                 repeat up to the end address
baf803 b021 ee                  print "!"
ba0806 66ed 6689c6 fb           esi = the ACPI timer at the last write
f4 baf803 b02e ee               0x7c79: wait for an interrupt, and print a dot
ba0806 66ed 6629f0 6625ffffff00  eax = the ticks since the last write
662b06047d 72e4 660336047d      0x7c8e: go to 0x7c79 unless a write is due
663b3e007d 7206 66bf00002000    at the end address, continue at 2 MiB
6766ff07 6681c700100000 ebda    write to the next page, and go to 0x7c8e
50 b020 e620 58 cf              0x7cb4: acknowledge the interrupt
0f00 bb7c0000 0000              0x7cbb: the descriptor table, whose second segment has all memory
ffff0000 00928f00
"""


def boot_sector(memory_mib: int, pages_per_second: int = PAGES_PER_SECOND) -> bytes:
    """Return a guest that fills its memory with incompressible data, and then dirties page by page.

    The guest prints `BOOTED`, and then a dot every 20 ms. Its writes follow a clock, so neither a
    busy machine nor QEMU's throttling lowers their rate.
    """
    code = bytes.fromhex("".join(line.partition("  ")[0] for line in _CODE.splitlines()))
    end_address = (memory_mib - 1) * MIB  # the firmware uses the last MiB
    parameters = struct.pack("<II", end_address, _ACPI_TIMER_HZ // pages_per_second)
    return (code.ljust(256, b"\0") + parameters).ljust(510, b"\0") + b"\x55\xaa"


def later_passes_seconds(source: Host, domain: str, has_ended: Callable[[], bool]) -> float:
    """Wait until a migration has ended, and return the duration of its passes after the first."""

    def is_past_first_pass() -> bool:
        job = source.run("virsh", "domjobinfo", domain, check=False)
        iteration = re.search(r"^Iteration: +(\d+)", job, re.MULTILINE)
        return has_ended() or (iteration is not None and int(iteration[1]) > 1)

    wait_until(is_past_first_pass, "the first pass ends", MIGRATION_SECONDS_MAX, poll_seconds=5)
    started = time.monotonic()
    wait_until(has_ended, "the migration ends", MIGRATION_SECONDS_MAX, poll_seconds=1)
    return time.monotonic() - started
