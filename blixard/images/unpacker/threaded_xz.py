"""An xz stream whose blocks are decoded side by side, by liblzma 5.4 or newer.

Python's lzma module loads the same library, but offers only its decoder with one thread. `xz -T0`,
the default since 5.6, writes many blocks. A stream of one block takes one thread here too.

Source: liblzma's lzma/base.h and lzma/container.h.
"""

from __future__ import annotations

import ctypes
import lzma
import os
from collections.abc import Generator, Iterator

THREADS_MAX = 8
_THREADS_BYTES = 512 << 20
"""What the threads may take together. Where blocks are large, fewer work."""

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
    except OSError:  # a Python that has it built in
        return None
    return found if hasattr(found, "lzma_stream_decoder_mt") else None


LIBRARY = _library()
"""None where this host's has no such decoder."""


def stream(
    library: ctypes.CDLL, data: bytes, pieces: Iterator[bytes], piece_bytes: int
) -> Generator[bytes, None, bytes]:
    """The content of the stream that begins with `data`; returns what was read beyond its end.

    :raises lzma.LZMAError: where it is damaged or cut short.
    """
    state, buffer = _Stream(next_in=data, avail_in=len(data)), (ctypes.c_char * piece_bytes)()
    options = _Options(
        threads=min(len(os.sched_getaffinity(0)), THREADS_MAX),
        memlimit_threading=_THREADS_BYTES,
        memlimit_stop=2**64 - 1,  # the sandbox has a limit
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
