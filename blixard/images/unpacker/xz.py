"""Decompresses an xz file on several cores, by running the `xz` program (5.4 or newer).

Python's lzma module has only a single-threaded decoder. A file that was compressed with `xz -T0`,
the default since 5.6, has many blocks, which can be decoded in parallel. A file with a single block
still uses one thread.

This code runs in the unpacker, a sandboxed process. xz inherits the unpacker's user, resource
limits and Landlock rules, and is killed when the unpacker ends. xz reads the compressed file and
writes to a pipe; it never receives the unpacker's output file.
"""

from __future__ import annotations

import errno
import fcntl
import lzma
import os
import shutil
import signal
import subprocess
from collections.abc import Generator
from contextlib import closing, suppress

from blixard.dataplane.sidecar.confinement import die_with_parent

PROGRAM = shutil.which("xz")
THREADS_MAX = 8

# The memory limit is for all decoder threads together. With large blocks, xz uses fewer threads to
# stay within the limit. Without --quiet, xz can print a warning per stream, and block when its
# stderr pipe is full.
_OPTIONS = (
    "--decompress",
    "--format=xz",
    "--no-warn",
    "--quiet",
    "--memlimit-mt-decompress=512MiB",
)


class _CrashError(lzma.LZMAError):
    """The xz program has crashed. A crash does not prove that the file is damaged."""


def is_available() -> bool:
    """Return whether the program can be run and has the multi-threaded decoder."""
    if PROGRAM is None:
        return False
    try:
        probe = subprocess.run([PROGRAM, *_OPTIONS, "--version"], capture_output=True, check=False)
    except OSError:
        return False
    return probe.returncode == 0


def decompress(fd: int, piece_bytes: int) -> Generator[bytes, None, None]:
    """Yield the content of all streams in a file. The file position advances as xz reads.

    :raises lzma.LZMAError: if the file is damaged or truncated.
    :raises OSError: on a read error; ETIMEDOUT if xz exceeds the CPU time limit.
    :raises MemoryError: if xz exceeds the memory limit.
    """
    threads, yielded_bytes = min(len(os.sched_getaffinity(0)), THREADS_MAX), 0
    try:
        with closing(_run(fd, piece_bytes, threads)) as pieces:
            for piece in pieces:
                yielded_bytes += len(piece)
                yield piece
    except _CrashError:
        # The multi-threaded decoder of xz 5.4.1 can crash on a valid file, so retry with the
        # single-threaded decoder.
        with closing(_run(fd, piece_bytes, threads=1)) as pieces:
            for piece in pieces:
                if len(piece) > yielded_bytes:
                    yield piece[yielded_bytes:]
                yielded_bytes = max(yielded_bytes - len(piece), 0)


def _run(fd: int, piece_bytes: int, threads: int) -> Generator[bytes, None, None]:
    assert PROGRAM is not None
    parent = os.getpid()
    os.lseek(fd, 0, os.SEEK_SET)
    with subprocess.Popen(
        [PROGRAM, *_OPTIONS, f"--threads={threads}"],
        stdin=fd,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        preexec_fn=lambda: die_with_parent(parent),  # noqa: PLW1509 - the unpacker has no threads
    ) as process:
        assert process.stdout is not None and process.stderr is not None
        try:
            with suppress(OSError):  # a larger pipe is faster, but not required
                fcntl.fcntl(process.stdout, fcntl.F_SETPIPE_SZ, piece_bytes)
            while piece := process.stdout.read(piece_bytes):
                yield piece
            _check_exit(process.stderr.read(), process.wait())
        finally:
            process.kill()


def _check_exit(stderr: bytes, status: int) -> None:
    if status == 0:
        return
    if status in {-signal.SIGXCPU, -signal.SIGKILL}:
        raise OSError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT))
    if status in {-signal.SIGABRT, -signal.SIGSEGV}:
        raise _CrashError(f"xz ended with {status}")
    # The messages are in English, because the sandbox sets no locale.
    if os.strerror(errno.ENOMEM).encode() in stderr:
        raise MemoryError
    if b"Read error" in stderr:
        raise OSError(errno.EIO, os.strerror(errno.EIO))
    raise lzma.LZMAError(f"xz ended with {status}")
