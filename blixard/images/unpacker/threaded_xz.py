"""Decodes the blocks of an xz stream in parallel, using liblzma 5.4 or newer.

Python's lzma module uses the same library but exposes only the single-threaded decoder. `xz -T0`,
the default since 5.6, writes many blocks. A stream with a single block still uses one thread.

Source: liblzma's lzma/base.h and lzma/container.h.
"""

from __future__ import annotations

import ctypes
import lzma
import os
from collections.abc import Generator, Iterator

THREADS_MAX = 8
_THREADS_BYTES = 512 << 20
"""The memory limit for all decoder threads together. Large blocks reduce the number of threads."""

_RUN, _FINISH = 0, 3
_OK, _STREAM_END, _MEM_ERROR = 0, 1, 5


class _Stream(ctypes.Structure):
    _fields_ = (
        ("next_in", ctypes.c_char_p),
        ("avail_in", ctypes.c_size_t),
        ("total_in", ctypes.c_uint64),
        ("next_out", ctypes.c_void_p),
        ("avail_out", ctypes.c_size_t),
        ("its_own", ctypes.c_uint64 * 12),
    )


class _Options(ctypes.Structure):
    _fields_ = (
        ("flags", ctypes.c_uint32),
        ("threads", ctypes.c_uint32),
        ("block_size", ctypes.c_uint64),
        ("timeout", ctypes.c_uint32),
        ("preset", ctypes.c_uint32),
        ("filters", ctypes.c_void_p),
        ("check_and_reserved", ctypes.c_uint32 * 8),
        ("memlimit_threading", ctypes.c_uint64),
        ("memlimit_stop", ctypes.c_uint64),
        ("reserved", ctypes.c_uint64 * 6),
    )


def _library() -> ctypes.CDLL | None:
    try:
        found = ctypes.CDLL("liblzma.so.5")
    except OSError:  # Python has liblzma linked statically
        return None
    return found if hasattr(found, "lzma_stream_decoder_mt") else None


LIBRARY = _library()
"""The loaded liblzma, or None if this host has no multi-threaded decoder."""


def stream(
    library: ctypes.CDLL, data: bytes, pieces: Iterator[bytes], piece_bytes: int
) -> Generator[bytes, None, bytes]:
    """Yield the content of the stream that starts with `data`; return the input beyond its end.

    :raises lzma.LZMAError: if the stream is damaged or truncated.
    """
    state, buffer = _Stream(next_in=data, avail_in=len(data)), (ctypes.c_char * piece_bytes)()
    options = _Options(
        threads=min(len(os.sched_getaffinity(0)), THREADS_MAX),
        memlimit_threading=_THREADS_BYTES,
        memlimit_stop=2**64 - 1,  # the sandbox limits memory
    )
    status = library.lzma_stream_decoder_mt(ctypes.byref(state), ctypes.byref(options))
    try:
        while status == _OK:
            state.next_out, state.avail_out = ctypes.addressof(buffer), piece_bytes
            while status == _OK and state.avail_out:
                if data and not state.avail_in:
                    data = next(pieces, b"")
                    state.next_in, state.avail_in = data, len(data)
                status = library.lzma_code(ctypes.byref(state), _RUN if data else _FINISH)
            if filled := piece_bytes - state.avail_out:
                yield ctypes.string_at(buffer, filled)
    finally:
        library.lzma_end(ctypes.byref(state))
    if status == _MEM_ERROR:
        raise MemoryError
    if status != _STREAM_END:
        raise lzma.LZMAError(f"liblzma ended with {status}")
    return data[len(data) - state.avail_in :]
