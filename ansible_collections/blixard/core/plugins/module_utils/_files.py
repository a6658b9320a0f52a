# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Writes local files atomically."""

from __future__ import annotations

import errno
import os
import socket
import tempfile
from contextlib import contextmanager, suppress
from typing import BinaryIO, Iterator

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError


@contextmanager
def convert_write_errors(path: str) -> Iterator[None]:
    """Convert an OSError in this block to an ApiError that names the file and this host."""
    try:
        yield
    except OSError as error:
        message = f"cannot write {path} on {socket.gethostname()}: {error.strerror}"
        raise ApiError("failed_precondition", message) from error


@contextmanager
def atomic_write(path: str) -> Iterator[BinaryIO]:
    """Yield a new file with mode 0600, which replaces `path` if the block succeeds."""
    with convert_write_errors(path):
        if os.path.exists(path) and not os.path.isfile(path):
            raise OSError(errno.EINVAL, "it is not a regular file")
        directory = os.path.dirname(path) or "."
        handle, temporary = tempfile.mkstemp(prefix=".blixard-", dir=directory)
        try:
            with os.fdopen(handle, "wb") as target:
                yield target
                target.flush()
                os.fsync(handle)
            os.replace(temporary, path)
        finally:
            with suppress(FileNotFoundError):
                os.unlink(temporary)
