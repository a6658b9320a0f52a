"""Fills the memory of a running `bench.migration.guest` with real files.

The guest itself writes four bytes to each page, which zstd would compress as no real memory. A boot
sector has no room for a loader, so the benchmark writes into the memory of the guest's QEMU.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from bench.common.real_files import real_data
from bench.report import CannotMeasure
from blixard.fileio.descriptors import closing_fd
from blixard.fileio.sparse import write_all
from blixard.model.volume import MIB

_PAGE_BYTES = 4096
_FIRST_UNUSED_MIB = 2
_MARKED_ADDRESS = 100 * MIB
"""The guest writes this address into the page at this address, and never changes that page."""


def fill_memory(qemu_pid: int, memory_mib: int) -> None:
    """Overwrite the memory that the guest has touched. The guest must not be migrating."""
    pages = _pages()
    with closing_fd(os.open(f"/proc/{qemu_pid}/mem", os.O_RDWR)) as memory:
        start = _find_guest_memory(qemu_pid, memory, memory_mib * MIB)
        for mib in range(_FIRST_UNUSED_MIB, memory_mib):
            write_all(memory, b"".join(islice(pages, MIB // _PAGE_BYTES)), start + mib * MIB)


def _find_guest_memory(pid: int, memory: int, size: int) -> int:
    mark = _MARKED_ADDRESS.to_bytes(4, "little")
    for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
        start, end = (int(address, 16) for address in line.split()[0].split("-"))
        if end - start == size and os.pread(memory, len(mark), start + _MARKED_ADDRESS) == mark:
            return start
    raise CannotMeasure(f"cannot find the guest's memory in process {pid}")


def _pages() -> Iterator[bytes]:
    """Omit pages of zeros, which a migration would not send."""
    zeros = bytes(_PAGE_BYTES)
    for data in real_data():
        for end in range(_PAGE_BYTES, len(data) + 1, _PAGE_BYTES):
            if (page := data[end - _PAGE_BYTES : end]) != zeros:
                yield page
