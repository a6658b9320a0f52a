"""Provides crash-safe file operations. They block, so run them in a thread."""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from blixard.fileio.descriptors import closing_fd
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host.layout import enclosing_pool
from blixard.model.errors import BlixardError, Code

# Traversable so that the hypervisor's user can reach its files, but not listable.
DIRECTORY_MODE = 0o711
# Guest disks and cloud-init seeds contain tenants' data and secrets.
PRIVATE_MODE = 0o600
PARTIAL_SUFFIX = ".partial"

MEDIA_ERRORS = frozenset({errno.EIO, errno.EUCLEAN, errno.EBADMSG})
"""The errno values with which disks and file systems report that stored data is damaged."""
_EXHAUSTION_ERRORS = frozenset(
    {errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE, errno.ENOMEM}
)


def partial_path(path: Path) -> Path:
    """Return the temporary path at which `path` is written.

    The name is always the same, so interrupted writes do not accumulate files.
    """
    return path.with_name(path.name + PARTIAL_SUFFIX)


def fsync_path(path: Path) -> None:
    """Make a file's content durable."""
    with closing_fd(os.open(path, os.O_RDONLY)) as descriptor:
        os.fsync(descriptor)


def commit_partial(path: Path) -> None:
    """Durably rename the finished partial file to `path`, replacing any existing file."""
    partial = partial_path(path)
    fsync_path(partial)
    partial.rename(path)
    sync_directory(path.parent)


def write_private(path: Path, content: bytes) -> None:
    """Replace the file's content atomically. Only the owner can read the file.

    After a crash the file holds the old content or the new one.
    """
    partial = partial_path(path)
    partial.unlink(missing_ok=True)
    try:
        descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, PRIVATE_MODE)
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
        commit_partial(path)
    except BaseException:
        partial.unlink(missing_ok=True)
        raise


def make_directory(path: Path) -> bool:
    """Create the directory and its parents, and make it traversable. Return True if it is new.

    In a storage pool no parent is created, so that nothing is written if the pool is not mounted.
    """
    try:
        path.mkdir(parents=enclosing_pool(path) is None)
    except FileExistsError:
        created = False
    else:
        created = True
    path.chmod(DIRECTORY_MODE)  # the umask would restrict a mode that is passed to mkdir
    sync_directory(path.parent)
    return created


def remove_directory(path: Path) -> None:
    """Durably remove the directory and its content, if it exists.

    Raises FAILED_PRECONDITION if the path is a symbolic link or not a directory.
    """
    if path.is_symlink() or (path.exists() and not path.is_dir()):
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"{path} is not a directory", field="directory"
        )
    if path.exists():
        shutil.rmtree(path)
        sync_directory(path.parent)


def supports_direct_io(*paths: Path) -> bool:
    """Return whether every file can be opened with O_DIRECT, which some file systems reject."""
    for path in paths:
        try:
            os.close(os.open(path, os.O_RDONLY | os.O_DIRECT))
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            return False
    return True


def translate_os_error(error: OSError, action: str) -> BlixardError:
    """Return the BlixardError for a failed file operation. The caller chains the cause."""
    code = (
        Code.RESOURCE_EXHAUSTED if error.errno in _EXHAUSTION_ERRORS else Code.FAILED_PRECONDITION
    )
    where = f" {error.filename}" if error.filename else ""
    return BlixardError(code, f"{action}: {error.strerror or error}{where}")


@contextmanager
def file_errors(action: str) -> Iterator[None]:
    """Translate an OSError in the block with `translate_os_error`."""
    try:
        yield
    except OSError as error:
        raise translate_os_error(error, action) from error
