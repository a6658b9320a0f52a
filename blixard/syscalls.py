"""Linux system calls that some builds of Python lack.

A Python that was compiled for an old glibc, such as conda-forge's, omits these calls even if the
host supports them. Each function uses the standard library if possible, and otherwise the host's
libc. Both raise the same subclasses of OSError.

The guard imports this module, which may therefore use only the standard library.
"""

from __future__ import annotations

import ctypes
import os
import signal
import socket
from functools import cache

TCP_NOTSENT_LOWAT: int = getattr(socket, "TCP_NOTSENT_LOWAT", 25)

_MFD_CLOEXEC = 1
_SYNC_FILE_RANGE_WAIT_BEFORE, _SYNC_FILE_RANGE_WRITE = 1, 2
# glibc wraps these calls only since version 2.36. The numbers differ only on Alpha and MIPS.
_SYS_PIDFD_SEND_SIGNAL = 424
_SYS_PIDFD_OPEN = 434
_SYS_PIDFD_GETFD = 438


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file in memory. Child programs do not inherit the file."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    return _checked(_libc().memfd_create(os.fsencode(name), _MFD_CLOEXEC))


def pidfd_open(pid: int) -> int:
    """Return a descriptor that refers to the process, even after its PID has been reused."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _syscall(_SYS_PIDFD_OPEN, pid, 0)


def pidfd_getfd(pidfd: int, target_fd: int) -> int:
    """Duplicate a descriptor of another process. This needs the permission to trace the process."""
    return _syscall(_SYS_PIDFD_GETFD, pidfd, target_fd, 0)


def pidfd_send_signal(pidfd: int, signal_number: int) -> None:
    """Send a signal to the process that `pidfd` refers to."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, signal_number)
    else:
        _syscall(_SYS_PIDFD_SEND_SIGNAL, pidfd, signal_number, 0, 0)


def copy_file_range(source_fd: int, target_fd: int, count: int, offset: int) -> int:
    """Copy up to `count` bytes at the same offset in both files. Return the number copied."""
    if hasattr(os, "copy_file_range"):
        return os.copy_file_range(source_fd, target_fd, count, offset, offset)
    source = (source_fd, ctypes.byref(ctypes.c_int64(offset)))
    target = (target_fd, ctypes.byref(ctypes.c_int64(offset)))
    while True:
        try:
            return _checked(_libc().copy_file_range(*source, *target, ctypes.c_size_t(count), 0))
        except InterruptedError:
            continue


def write_back(fd: int) -> None:
    """Wait for the file's pages that are being written, and then start writing its dirty pages.

    This gives no durability guarantee; see sync_file_range(2).
    """
    whole_file = (ctypes.c_int64(0), ctypes.c_int64(0))
    flags = _SYNC_FILE_RANGE_WAIT_BEFORE | _SYNC_FILE_RANGE_WRITE
    _checked(_libc().sync_file_range(fd, *whole_file, flags))


def release_free_memory() -> None:
    """Return to the kernel the free pages that glibc keeps between allocations in use."""
    if hasattr(_libc(), "malloc_trim"):
        _libc().malloc_trim(ctypes.c_size_t(0))


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def _syscall(*arguments: int) -> int:
    return _checked(_libc().syscall(*map(ctypes.c_long, arguments)))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
