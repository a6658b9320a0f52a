"""Transfers a guest's console log to the target of a live migration.

The target stores the files as rotated logs, and the guest continues with a new file.
"""

from __future__ import annotations

import re
from functools import partial
from itertools import takewhile
from pathlib import Path

import structlog

from blixard.hypervisor.contract.migration import MigrationSockets
from blixard.hypervisor.disks import offline_stream
from blixard.hypervisor.disks.socket_work import run_socket_work
from blixard.hypervisor.libvirt.migration.offline_transfer import connect_to_target
from blixard.model.errors import BlixardError, Code

_BOOT_MARKER = "-boot-"
_RESULT = r"-result(?:-[A-Za-z0-9_.-]{1,100})?\.json"
_NAME = re.compile(rf"log(?:/([0-9]{{1,4}})|({_BOOT_MARKER}[0-9]{{1,20}}|{_RESULT}))")

FILES_MAX = 3
FILE_BYTES_MAX = 2 << 20
"""virtlogd's default limits for rotated files."""

_log = structlog.get_logger(__name__)


def files_to_send(log: Path) -> dict[str, Path]:
    """Return a log's files, newest first, under names that `target_path` accepts.

    This call blocks.
    """
    newest = [log] if log.is_file() else []
    files = {f"log/{number}": path for number, path in enumerate([*newest, *_rotated_logs(log)])}
    inodes = {path.stat().st_ino for path in files.values()}
    # Hard links that record where a boot began; see blixard.hypervisor.host.console_boot.
    boot_markers = log.parent.glob(f"{log.name}{_BOOT_MARKER}*")
    files |= {
        f"log{path.name.removeprefix(log.name)}": path
        for path in boot_markers
        if path.stat().st_ino in inodes
    }
    for path in log.parent.glob(f"{log.name}-result*.json"):
        if _NAME.fullmatch(name := f"log{path.name.removeprefix(log.name)}"):
            files[name] = path
    return files


def target_path(name: str, log: Path) -> Path:
    """Return the path for a received log file. Raises INVALID_ARGUMENT for any other name."""
    match = _NAME.fullmatch(name)
    if match is None:
        raise BlixardError(Code.INVALID_ARGUMENT, f"unexpected file {name!r} in the migration")
    number, suffix = match.groups()
    return log.with_name(f"{log.name}{suffix}" if suffix else f"{log.name}.{int(number)}")


def compact(log: Path) -> None:
    """Merge small rotated logs and delete the oldest logs. This call blocks.

    This keeps the number of log files from growing with each migration.

    A file in which a boot began is never appended to another file. The boot's offset within the
    file is stored in the name of a hard link to the file, and appending would make that offset
    wrong.
    """
    boot_inodes = {path.stat().st_ino for path in log.parent.glob(f"{log.name}{_BOOT_MARKER}*")}
    kept = list[Path]()
    for path in reversed(_rotated_logs(log)):
        stat = path.stat()
        previous = kept[-1] if kept else None
        if (
            previous is None
            or stat.st_ino in boot_inodes
            or previous.stat().st_size + stat.st_size > FILE_BYTES_MAX
        ):
            kept.append(path)
            continue
        with previous.open("ab") as file:
            file.write(path.read_bytes())
        path.unlink()
    for number, path in enumerate(reversed(kept)):
        if number < FILES_MAX:
            path.rename(log.with_name(f"{log.name}.{number}"))
        else:
            path.unlink()


def _rotated_logs(log: Path) -> list[Path]:
    """Return the rotated log files, newest first."""
    files = (log.with_name(f"{log.name}.{number}") for number in range(9999))
    return list(takewhile(Path.is_file, files))


async def send(log: Path, sockets: MigrationSockets) -> None:
    """Send the log of a guest that is paused for the switchover. Failures are only logged."""
    try:
        with await connect_to_target(sockets.files) as connection:
            files = files_to_send(log)
            work = partial(
                offline_stream.send, connection, files, b"", on_progress=lambda done, total: True
            )
            await run_socket_work(work, connection)
    except (BlixardError, OSError) as error:
        _log.warning("failed to send the console log %s to the migration target: %s", log, error)
