"""Safely opens a local import source, which must be in a directory that the administrator allows.

Symbolic links below such a directory are never followed, so a user who can write to the directory
cannot make the daemon read a file outside it. openat2(2) enforces this in one step. If the kernel
lacks that call or a seccomp profile denies it, the path is walked one component at a time.
"""

from __future__ import annotations

import ctypes
import errno
import os
import stat
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from blixard.fileio.descriptors import closing_fd
from blixard.model.errors import BlixardError, Code, invalid

_SYS_OPENAT2 = 437  # the same on every architecture except Alpha
_RESOLVE_NO_MAGICLINKS = 0x02
_RESOLVE_NO_SYMLINKS = 0x04
_RESOLVE_BENEATH = 0x08
_RETRIES_MAX = 16

# O_PATH refers to a file without opening it, so the file type can be checked first. Opening a FIFO
# would block, and opening a device can have side effects (rewinding a tape, arming a watchdog).
_PATH_ONLY_FLAGS = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC


class _OpenHow(ctypes.Structure):
    """``struct open_how`` of linux/openat2.h."""

    _fields_ = (
        ("flags", ctypes.c_uint64),
        ("mode", ctypes.c_uint64),
        ("resolve", ctypes.c_uint64),
    )


_libc = ctypes.CDLL(None, use_errno=True)


def open_beneath(roots: Sequence[Path], path: str) -> int:
    """Open a regular file for reading; the caller closes the descriptor. Blocking.

    :param roots: the allowed directories, as absolute paths. The roots themselves may contain
        symbolic links, because the administrator is trusted.
    :param path: an absolute path without ``..``.
    :raises BlixardError: with field ``source``: PERMISSION_DENIED if the path is outside the roots,
        contains a link or is not readable; NOT_FOUND; INVALID_ARGUMENT if the path is not absolute
        or not a regular file; INTERNAL for other errors.
    """
    root, relative = _split(roots, path)
    try:
        root_fd = os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError as error:
        raise _open_error(error, str(root)) from error
    try:
        return _open_regular(root_fd, relative, path)
    except OSError as error:
        raise _open_error(error, path) from error
    finally:
        os.close(root_fd)


def _split(roots: Sequence[Path], path: str) -> tuple[Path, PurePosixPath]:
    """Return the root that contains ``path``, and the path relative to that root."""
    requested = PurePosixPath(path)
    if "\0" in path or not requested.is_absolute():
        raise invalid("source", f"{path!r} is not an absolute path")
    if ".." not in requested.parts:
        for root in roots:
            if requested.is_relative_to(root) and requested != PurePosixPath(root):
                return root, requested.relative_to(root)
    allowed = ", ".join(str(root) for root in roots) or "none are configured"
    raise BlixardError(
        Code.PERMISSION_DENIED,
        f"{path!r} is not inside a directory that images may be imported from ({allowed})",
        field="source",
    )


def _open_regular(root_fd: int, relative: PurePosixPath, path: str) -> int:
    with closing_fd(_open_path(root_fd, relative)) as path_fd:
        mode = os.fstat(path_fd).st_mode
        if stat.S_ISLNK(mode):
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
        if not stat.S_ISREG(mode):
            raise invalid("source", f"{path!r} is not a regular file")
        # This reopens the inode that was just checked, so the file cannot be swapped in between.
        return os.open(f"/proc/self/fd/{path_fd}", os.O_RDONLY | os.O_CLOEXEC)


def _open_path(root_fd: int, relative: PurePosixPath) -> int:
    """Return an O_PATH descriptor of the file, using openat2 if available. Raises OSError."""
    try:
        return open_path_with_openat2(root_fd, relative)
    except OSError as error:
        # EPERM also means that openat2 is unavailable. Seccomp profiles that predate openat2 return
        # this error, whereas a working openat2 never fails with EPERM when given O_PATH.
        if error.errno not in (errno.ENOSYS, errno.EPERM):
            raise
        return open_path_by_walking(root_fd, relative)


def open_path_with_openat2(root_fd: int, relative: PurePosixPath) -> int:
    """Return an O_PATH descriptor beneath ``root_fd`` without following links. Raises OSError."""
    resolve = _RESOLVE_BENEATH | _RESOLVE_NO_SYMLINKS | _RESOLVE_NO_MAGICLINKS
    open_how = _OpenHow(flags=_PATH_ONLY_FLAGS, mode=0, resolve=resolve)
    name = os.fsencode(str(relative))
    error_number = errno.EAGAIN
    for _ in range(_RETRIES_MAX):  # EAGAIN: a rename raced with the resolution
        fd: int = _libc.syscall(
            ctypes.c_long(_SYS_OPENAT2),
            ctypes.c_int(root_fd),
            ctypes.c_char_p(name),
            ctypes.byref(open_how),
            ctypes.c_size_t(ctypes.sizeof(open_how)),
        )
        if fd >= 0:
            return fd
        error_number = ctypes.get_errno()
        if error_number not in (errno.EAGAIN, errno.EINTR):
            break
    raise OSError(error_number, os.strerror(error_number))


def open_path_by_walking(root_fd: int, relative: PurePosixPath) -> int:
    """Emulate `open_path_with_openat2` by calling openat(2) for one component at a time.

    A symbolic link is opened but never followed. A path that continues beneath a link fails with
    ELOOP, as with openat2.
    """
    current = os.dup(root_fd)
    try:
        for component in relative.parts:
            if stat.S_ISLNK(os.fstat(current).st_mode):
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
            child = os.open(component, _PATH_ONLY_FLAGS, dir_fd=current)
            os.close(current)
            current = child
    except BaseException:
        os.close(current)
        raise
    return current


def _open_error(error: OSError, path: str) -> BlixardError:
    match error.errno:
        case errno.ENOENT | errno.ENOTDIR:
            code, reason = Code.NOT_FOUND, "there is no such file"
        case errno.ELOOP | errno.EXDEV:
            code, reason = Code.PERMISSION_DENIED, "symbolic links are not followed"
        case errno.EACCES | errno.EPERM:
            code, reason = Code.PERMISSION_DENIED, "the daemon has no permission to read it"
        case errno.ENAMETOOLONG:
            code, reason = Code.INVALID_ARGUMENT, "the name is too long"
        case _:
            code, reason = Code.INTERNAL, str(error)
    return BlixardError(code, f"cannot open {path!r}: {reason}", field="source")
