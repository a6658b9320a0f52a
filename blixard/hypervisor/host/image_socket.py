"""Names and creates the Unix socket from which a guest's QEMU reads a streamed image.

libvirt adds no rule for a disk's NBD socket to the guest's AppArmor profile. The path therefore
matches the rule that `blixard.hypervisor.host.migration_sockets` uses, and is no longer than the
paths there.
"""

from __future__ import annotations

import os
import shutil
import socket
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.host import migration_sockets
from blixard.hypervisor.host.files import PRIVATE_MODE, file_errors, make_directory


def socket_path(uuid: str, name: str) -> Path:
    """Return the path of the socket of the domain with this UUID and name. No I/O."""
    return _directory(uuid) / f"i.tunnelmigrate.dest.{name}"


def listen(path: Path, owner: tuple[int, int] | None = None) -> socket.socket:
    """Return a socket that listens at `path`, replacing any earlier socket. Blocking.

    :param owner: the uid and gid that may connect; by default those of this process.
    """
    with file_errors(f"listening on {path}"):
        make_directory(path.parent)
        listener = socket.socket(socket.AF_UNIX)
        try:
            # Bind to a short, temporary name, because a socket address is limited to 107 bytes.
            # The rename also keeps QEMU from seeing the socket before its owner is set.
            temporary = path.with_name("image.new")
            temporary.unlink(missing_ok=True)
            with closing_fd(os.open(path.parent, os.O_PATH | os.O_CLOEXEC)) as directory:
                listener.bind(f"/proc/self/fd/{directory}/{temporary.name}")
            temporary.chmod(PRIVATE_MODE)
            if owner is not None:
                os.chown(temporary, *owner)
            listener.listen()
            temporary.rename(path)
        except BaseException:
            listener.close()
            raise
    return listener


def remove(uuid: str) -> None:
    """Remove a domain's socket and its directory, if they exist. Blocking."""
    with file_errors(f"removing {_directory(uuid)}"), suppress(FileNotFoundError):
        shutil.rmtree(_directory(uuid))


def _directory(uuid: str) -> Path:
    return migration_sockets.ROOT / f"i{sha256(uuid.encode()).hexdigest()[:8]}"
