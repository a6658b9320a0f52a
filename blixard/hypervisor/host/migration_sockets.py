"""Names the sockets of a migration and manages their directory on the target.

The names match a rule in every guest's AppArmor profile (libvirt's virt-aa-helper writes
``/run/libvirt/**/*.tunnelmigrate.dest.NAME rw``), so hosts need no extra rule. A Unix socket path
is limited to 107 bytes, which is just enough for the longest domain name.
"""

from __future__ import annotations

import os
from base64 import b32encode
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from blixard.hypervisor.contract.migration import MigrationSockets
from blixard.hypervisor.host.check import check_name
from blixard.hypervisor.host.files import file_errors
from blixard.model.errors import BlixardError, Code

ROOT = Path("/run/libvirt")
PREFIX = "bx"
_KEY_CHARACTERS = 7
_MODE = 0o700


def socket_paths(name: str, operation: str) -> MigrationSockets:
    """Return the socket paths for a migration. No I/O.

    :param name: the domain's name on the target.
    :param operation: the operation's ID, of any length.
    """
    check_name(name)
    key = b32encode(sha256(operation.encode()).digest()).decode().lower()[:_KEY_CHARACTERS]
    directory = ROOT / f"{PREFIX}{key}"
    return MigrationSockets(
        control=str(directory / "control"),
        disks=str(directory / f"d.tunnelmigrate.dest.{name}"),
        memory=str(directory / f"m.tunnelmigrate.dest.{name}"),
        files=str(directory / "files"),
    )


def make_directory(sockets: MigrationSockets, *, uid: int, gid: int) -> None:
    """Create an empty directory for the sockets on the target.

    The directory belongs to `uid`, the user that QEMU runs as, so that QEMU can listen there.
    """
    remove(sockets)
    directory = _directory(sockets)
    with file_errors(f"creating {directory}"):
        directory.mkdir(mode=_MODE)
        os.chown(directory, uid, gid)


def remove(sockets: MigrationSockets) -> None:
    """Remove the sockets and their directory, if any. QEMU leaves sockets after a failure."""
    directory = _directory(sockets)
    with file_errors(f"removing {directory}"), suppress(FileNotFoundError):
        for path in directory.iterdir():
            path.unlink(missing_ok=True)
        directory.rmdir()


def _directory(sockets: MigrationSockets) -> Path:
    """Return the sockets' common directory. Reject paths that are not from `socket_paths`."""
    directory = Path(sockets.control).parent
    others = (sockets.disks, sockets.memory, sockets.files)
    if {Path(path).parent for path in others} != {directory} or not directory.name.startswith(
        PREFIX
    ):
        raise BlixardError(
            Code.INVALID_ARGUMENT, f"{directory} is not a migration socket directory"
        )
    return directory
