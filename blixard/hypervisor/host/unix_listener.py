"""Creates a listening Unix socket that only one user can connect to."""

from __future__ import annotations

import os
import socket
from pathlib import Path

from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.host.files import PRIVATE_MODE, file_errors, make_directory


def listen(path: Path, owner: tuple[int, int] | None = None) -> int:
    """Listen at `path`, replacing any earlier socket, and return the descriptor. Blocking.

    :param owner: the uid and gid that may connect; by default those of this process.
    """
    with file_errors(f"listening on {path}"), socket.socket(socket.AF_UNIX) as listener:
        make_directory(path.parent)
        # Bind to a short, temporary name, because a socket address is limited to 107 bytes. The
        # rename also keeps QEMU from seeing the socket before its owner is set.
        temporary = path.with_name("socket.new")
        temporary.unlink(missing_ok=True)
        with closing_fd(os.open(path.parent, os.O_PATH | os.O_CLOEXEC)) as directory:
            listener.bind(f"/proc/self/fd/{directory}/{temporary.name}")
        temporary.chmod(PRIVATE_MODE)
        if owner is not None:
            os.chown(temporary, *owner)
        listener.listen()
        temporary.rename(path)
        return listener.detach()
