"""Reads and writes the files through which blixardd and the guard communicate.

::

    <run>/guard/instructions    written by blixardd; read by the guard and by libvirt's hook
    <run>/guard/status          written by the guard; read by blixardd and by `blixard doctor`

Unlike a connection, the files outlive a restart of either program.
"""

from __future__ import annotations

import time
from functools import lru_cache
from pathlib import Path

from blixard.guard import messages
from blixard.guard.messages import Instructions, Status


def boottime() -> float:
    """Return CLOCK_BOOTTIME, which leases use because it advances while the host is suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class GuardFiles:
    """The two files of one node. They are in memory, so calls block only for microseconds."""

    def __init__(self, run_dir: Path, boot_id: str) -> None:
        self._directory = run_dir / "guard"
        self._boot_id = boot_id
        # The instructions list every armed VM, and are read far more often than they change.
        self._decode_instructions = lru_cache(maxsize=1)(messages.decode_instructions)

    def read_instructions(self) -> Instructions:
        """Return the instructions.

        :raises OSError: FileNotFoundError if blixardd has not written any.
        :raises ValueError: if the file is malformed.
        """
        text = (self._directory / "instructions").read_text(encoding="utf-8")
        return self._decode_instructions(text, self._boot_id)

    def write_instructions(self, instructions: Instructions) -> None:
        """Replace the instructions atomically. Raises OSError."""
        self._write("instructions", messages.encode_instructions(instructions, self._boot_id))

    def read_status(self) -> Status | None:
        """Return the guard's last status during this boot, or None if no status can be read."""
        try:
            text = (self._directory / "status").read_text(encoding="utf-8")
            return messages.decode_status(text, self._boot_id)
        except (OSError, ValueError):
            return None

    def write_status(self, status: Status) -> None:
        """Replace the status atomically. Raises OSError."""
        self._write("status", messages.encode_status(status, self._boot_id))

    def _write(self, name: str, text: str) -> None:
        self._directory.mkdir(mode=0o755, parents=True, exist_ok=True)
        new = self._directory / f".{name}.new"
        new.write_text(text, encoding="utf-8")
        new.chmod(0o644)
        new.replace(self._directory / name)
