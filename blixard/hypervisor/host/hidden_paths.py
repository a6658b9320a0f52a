"""Explains why a file is not found when systemd's sandboxing hides it from this process."""

from __future__ import annotations

from pathlib import Path, PurePosixPath

_HOMES = ("/home", "/root", "/run/user")


def explain_missing(path: Path) -> str:
    """Explain why `path` was not found. This call blocks.

    The result is a phrase that can follow the path in a message, such as "does not exist".
    """
    try:
        mounts = Path("/proc/self/mountinfo").read_text(errors="replace")
    except OSError:
        mounts = ""
    if setting := hiding_setting(str(path), mounts):
        return (
            f"is hidden from blixardd by {setting} in its systemd unit: move the file, for "
            "example to /srv, or pass the output of virsh dumpxml to blixard vm import, which "
            "reads the disks with your permissions"
        )
    return "does not exist"


def hiding_setting(path: str, mountinfo: str) -> str:
    """Return the systemd.exec(5) setting that hides `path`, or ''. No I/O.

    :param mountinfo: the text of /proc/self/mountinfo; see proc_pid_mountinfo(5).
    """
    parent_mounts = [
        (len(fields[4]), index, fields)
        for index, fields in enumerate(map(str.split, mountinfo.splitlines()))
        if len(fields) > 5 and PurePosixPath(path).is_relative_to(fields[4])
    ]
    if not parent_mounts:
        return ""
    fields = max(parent_mounts)[2]
    root, mount_point, options = fields[3:6]
    if "/systemd-private-" in root:
        return "PrivateTmp="
    if "/systemd/inaccessible/" in root:
        return "ProtectHome=" if mount_point in _HOMES else "InaccessiblePaths="
    emptied = mount_point in _HOMES and "tmpfs" in fields[6:] and "ro" in options.split(",")
    return "ProtectHome=" if emptied else ""
