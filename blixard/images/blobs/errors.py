"""Translates operating system errors in the image store into BlixardError."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from blixard.model.errors import BlixardError, Code

_NO_SPACE = (errno.ENOSPC, errno.EDQUOT)


def free_bytes(directory: Path) -> int:
    """Return the bytes available to an unprivileged user on the file system of ``directory``."""
    fs_stat = os.statvfs(directory)
    return fs_stat.f_bavail * fs_stat.f_frsize


@contextmanager
def storage_errors(root: Path, action: str, *, needed_bytes: int | None = None) -> Iterator[None]:
    """Translate every OSError from the block into a chained BlixardError.

    :param root: the store's directory, for the message.
    :param action: the attempted action, worded to follow "cannot".
    :param needed_bytes: the total space that the action needs, if known.
    :raises BlixardError: RESOURCE_EXHAUSTED if the disk or a quota is full or the file is too
        large for the file system; INTERNAL for everything else.
    """
    try:
        yield
    except OSError as error:
        if error.errno in _NO_SPACE:
            raise no_space_error(root, needed_bytes, free_bytes(root)) from error
        if error.errno == errno.EFBIG:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"the file system of {root} does not support a file this large ({needed_bytes} "
                "bytes)",
            ) from error
        raise BlixardError(Code.INTERNAL, f"cannot {action} in {root}: {error}") from error


def no_space_error(root: Path, needed_bytes: int | None, free: int) -> BlixardError:
    """Return the RESOURCE_EXHAUSTED error for a full file system."""
    needed = "an unknown number of" if needed_bytes is None else str(needed_bytes)
    return BlixardError(
        Code.RESOURCE_EXHAUSTED,
        f"the image store {root} is full: {needed} bytes needed, {free} bytes free",
    )
