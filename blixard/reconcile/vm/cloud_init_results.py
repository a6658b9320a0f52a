"""Keeps the result that cloud-init has printed for as long as the guest's boot lasts. Blocking.

The console log shows the result only until the log is rotated, and not after a guest has resumed
from saved memory or from a snapshot. Small files beside the log therefore hold the result of the
current boot and of each snapshot with memory. A missing file costs only a wait, so errors are
logged and never raised.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import msgspec
import structlog

from blixard.cloud_init.result import ConsoleScanner, Result
from blixard.hypervisor.host.console_boot import boot_inode, result_path
from blixard.hypervisor.host.console_log import LogReader
from blixard.hypervisor.host.files import write_private

_log = structlog.get_logger(__name__)


class _Saved(msgspec.Struct, frozen=True):
    """A result, and the offset in the console log at which its boot began."""

    result: Result
    offset: int


def recall(log: Path, offset: int) -> Result | None:
    """Return the saved result of the boot that began at `offset`."""
    saved = _read(result_path(log))
    return saved.result if saved and saved.offset == offset else None


def remember(log: Path, offset: int, result: Result | None) -> None:
    """Save the result of the boot that began at `offset`. None deletes the saved result."""
    _write(result_path(log), _Saved(result, offset) if result else None)


def of_boot(log: Path, offset: int) -> Result | None:
    """Return the result of the boot that began at `offset`; None if cloud-init has not finished."""
    scanner = ConsoleScanner(recall(log, offset))
    with _logging_errors(), closing(LogReader(log, offset, boot_inode(log, offset))) as reader:
        while output := reader.read():
            scanner.feed(output)
    return scanner.result


def of_saved_guest(log: Path, offset: int) -> Result | None:
    """Return the result of a guest with saved memory, also after a failed attempt to resume it."""
    saved = _read(result_path(log))
    return saved.result if saved and saved.offset != offset else of_boot(log, offset)


def of_snapshot(log: Path, snapshot: str) -> Result | None:
    """Return the result that the guest had when the snapshot was taken."""
    saved = _read(result_path(log, snapshot))
    return saved.result if saved else None


def keep_with_snapshot(log: Path, snapshot: str, offset: int | None) -> None:
    """Save the result of the boot that began at `offset` for a snapshot. None deletes it."""
    result = None if offset is None else of_boot(log, offset)
    _write(result_path(log, snapshot), _Saved(result, offset or 0) if result else None)


def _read(path: Path) -> _Saved | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Saved)
    except (OSError, msgspec.DecodeError):
        return None


def _write(path: Path, saved: _Saved | None) -> None:
    with _logging_errors():
        if saved is None:
            path.unlink(missing_ok=True)
        else:
            write_private(path, msgspec.json.encode(saved))


@contextmanager
def _logging_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        _log.warning("failed to keep the result of cloud-init", error=str(error))
