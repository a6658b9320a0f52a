"""Checks that libvirt's settings limit the size of guests' serial logs.

Sources: the comments in libvirt's qemu.conf (stdio_handler) and virtlogd.conf (max_size,
max_backups).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from blixard.cli.doctor.facts import Finding, GuestLogs, Level

QEMU_CONF = Path("/etc/libvirt/qemu.conf")
VIRTLOGD_CONF = Path("/etc/libvirt/virtlogd.conf")
LOGROTATE = Path("/etc/logrotate.d/blixard")
_MIB = 1 << 20


def gather(
    qemu: Path = QEMU_CONF, virtlogd: Path = VIRTLOGD_CONF, logrotate: Path = LOGROTATE
) -> GuestLogs:
    """Read this host's log settings."""
    try:
        handler = _read_setting(qemu, "stdio_handler") or "logd"
        size = _read_setting(virtlogd, "max_size")
        backups = _read_setting(virtlogd, "max_backups")
    except (OSError, UnicodeDecodeError) as error:
        return GuestLogs(problem=str(error))
    return GuestLogs(
        handler=handler,
        max_bytes=int(size) if size.isdecimal() else GuestLogs.max_bytes,
        max_backups=int(backups) if backups.isdecimal() else GuestLogs.max_backups,
        logrotate=logrotate.exists(),
    )


def check_settings(logs: GuestLogs) -> Iterator[Finding]:
    """Yield the finding for the log settings."""
    if logs.problem:
        yield _finding(Level.WARN, f"not checked: {logs.problem}", "run blixard doctor as root")
    elif logs.handler == "logd" and logs.max_bytes:
        max_mib = -(-logs.max_bytes * (logs.max_backups + 1) // _MIB)
        yield _finding(Level.OK, f"a guest's serial log takes at most {max_mib} MiB (virtlogd)")
    elif logs.logrotate:
        yield _finding(Level.OK, f"guests' serial logs are rotated by {LOGROTATE}")
    elif logs.handler == "logd":
        yield _finding(
            Level.WARN,
            "virtlogd does not rotate logs: a guest's serial output can fill the disk",
            f"remove max_size = 0 from {VIRTLOGD_CONF}; systemctl restart virtlogd",
        )
    else:
        yield _finding(
            Level.WARN,
            "QEMU writes the serial logs without rotation: a guest's serial output can "
            "fill the disk",
            f'remove stdio_handler = "{logs.handler}" from {QEMU_CONF}, restart libvirt, and stop '
            f"and start the guests; or install packaging/logrotate.d/blixard as {LOGROTATE}",
        )


def _finding(level: Level, message: str, remedy: str = "") -> Finding:
    return Finding(check="guest-logs", level=level, message=message, remedy=remedy)


def _read_setting(path: Path, key: str) -> str:
    """Return the last value of a key in a file, or '' if the key or the file is missing."""
    try:
        text = path.read_text()
    except FileNotFoundError:
        return ""
    values = re.findall(rf'^[ \t]*{key}[ \t]*=[ \t]*"?([^"\s#]*)', text, re.MULTILINE)
    return values[-1] if values else ""
