"""Provides a file that is linked into its directory after it is written. Every method blocks."""

from __future__ import annotations

import errno
import os
from pathlib import Path

from blixard.fileio.descriptors import closing_fd
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host.files import PRIVATE_MODE, commit_partial, make_directory, partial_path


class PendingFile:
    """An unlinked file (O_TMPFILE), which disappears if the process exits before `publish`.

    File systems without O_TMPFILE, such as NFS, get a file with a temporary name instead. Methods
    raise OSError.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._is_unnamed = True
        make_directory(path.parent)
        try:
            self.fd = os.open(path.parent, os.O_TMPFILE | os.O_RDWR | os.O_CLOEXEC, PRIVATE_MODE)
        except OSError as error:
            if error.errno not in {errno.EOPNOTSUPP, errno.EISDIR}:
                raise
            self._is_unnamed = False
            flags = os.O_CREAT | os.O_EXCL | os.O_RDWR | os.O_CLOEXEC
            self.fd = os.open(partial_path(path), flags, PRIVATE_MODE)

    def flush(self) -> None:
        """Make the content durable, which may take long."""
        os.fsync(self.fd)

    def publish(self) -> None:
        """Durably link the file at its path. Call `flush` first."""
        if not self._is_unnamed:
            commit_partial(self.path)
            return
        with closing_fd(os.open(self.path.parent, os.O_RDONLY | os.O_CLOEXEC)) as directory:
            # Pass a dir_fd so that Python calls linkat(2). link(2) would not follow the /proc
            # symlink.
            os.link(f"/proc/self/fd/{self.fd}", self.path.name, dst_dir_fd=directory)
        sync_directory(self.path.parent)

    def close(self) -> None:
        """Close the file, discarding it unless it was published."""
        os.close(self.fd)
        partial_path(self.path).unlink(missing_ok=True)
