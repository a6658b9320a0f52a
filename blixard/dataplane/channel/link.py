"""Sends and receives frames over a connected TCP, TLS or Unix socket.

A frame consists of the header length and the body length (four bytes each, big-endian), the header,
and the body. A special end frame marks a clean close. The end of the stream cannot serve as that
mark, because the stream also ends when the peer's process is killed.
"""

from __future__ import annotations

import select
import socket
import ssl
import struct
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from blixard.dataplane.channel.ports import (
    MAX_BODY_BYTES,
    MAX_HEADER_BYTES,
    LinkBrokenError,
    SendStats,
)
from blixard.dataplane.send_queue import limit_unsent
from blixard.model.transfer import Carrier

_LENGTHS = struct.Struct(">II")
_END_FRAME = _LENGTHS.pack(2**32 - 1, 0)
_CLOSE_TIMEOUT_SECONDS = 5
"""How long `close` waits for a peer that does not read."""
_LOW_WATERMARK_BYTES_MAX = 256 * 1024
_UNSENT_BYTES_MIN = 128 * 1024
"""The kernel wakes a writer below half of the limit, and TCP_CORK can hold back almost 64 KiB."""
_RECORD_BYTES = 17 * 1024
"""An upper bound for the length of a TLS record (RFC 8446, section 5.2)."""
_TCP_INFO = struct.Struct("=120xQ20xI16xQQ")
"""From tcp_info (linux/tcp.h): bytes_acked, min_rtt, busy_time, rwnd_limited. Times are in µs."""


class SocketLink:
    """A `Link` over a socket that is already connected and, if necessary, authenticated.

    The link takes ownership of the socket. Detecting a dead peer is left to the socket: for TCP,
    set ``SO_KEEPALIVE`` and ``TCP_USER_TIMEOUT``.
    """

    def __init__(self, sock: socket.socket, peer: str, carrier: Carrier) -> None:
        self.peer = peer
        self.carrier = carrier
        sock.setblocking(False)
        self._socket = sock
        self._write: Callable[[memoryview], int] = sock.send
        self._read: Callable[[memoryview], int] = sock.recv_into
        self._is_tcp = sock.family != socket.AF_UNIX
        self._low_watermark = 1
        self._limits_unsent = False
        self._sent = SendStats(0, 0.0)
        self._io_lock = threading.Lock()  # an OpenSSL connection is not thread-safe
        self._send_lock = threading.Lock()
        self._receive_lock = threading.Lock()
        self._close_lock = threading.Lock()
        self._closed = False
        self._lengths = memoryview(bytearray(_LENGTHS.size))
        self._header = memoryview(bytearray(1024))
        self._body = memoryview(bytearray())

    def send(self, header: bytes, body: bytes | bytearray | memoryview = b"") -> None:
        """Send one frame. Frames from different threads are never interleaved."""
        if len(header) > MAX_HEADER_BYTES or len(body) > MAX_BODY_BYTES:
            raise ValueError(
                f"the frame is too large: the header has {len(header)} bytes (maximum "
                f"{MAX_HEADER_BYTES}) and the body has {len(body)} bytes (maximum {MAX_BODY_BYTES})"
            )
        with self._send_lock:
            self._check_open()
            started_at = time.monotonic()
            corked = self._is_tcp and len(body) > _RECORD_BYTES
            if corked:
                self._cork(True)
            self._send_all(_LENGTHS.pack(len(header), len(body)) + header)
            if body:
                self._send_all(body)
            if corked:
                self._cork(False)
            if corked and self._limits_unsent:
                with suppress(OSError):  # a closed socket is reported by the next write
                    limit_unsent([self._socket], bytes_min=_UNSENT_BYTES_MIN)
            sent = self._sent
            self._sent = SendStats(
                sent.bytes + len(body), sent.seconds + time.monotonic() - started_at
            )

    def receive(self) -> tuple[bytes, memoryview] | None:
        """Return the next frame's header and body, or None if the peer has closed cleanly.

        The body is valid only until the next call, which reuses the buffer.
        """
        with self._receive_lock:
            self._check_open()
            self._receive_all(self._lengths)
            if self._lengths == _END_FRAME:
                return None
            header_bytes, body_bytes = _LENGTHS.unpack(self._lengths)
            if header_bytes > MAX_HEADER_BYTES or body_bytes > MAX_BODY_BYTES:
                raise LinkBrokenError(f"{self.peer} sent an invalid frame")
            # Most frames are small, so the buffers grow only on demand.
            if header_bytes > len(self._header):
                self._header = memoryview(bytearray(header_bytes))
            if body_bytes > len(self._body):
                self._body = memoryview(bytearray(body_bytes))
            self._receive_all(self._header[:header_bytes])
            self._receive_all(self._body[:body_bytes])
            return bytes(self._header[:header_bytes]), self._body[:body_bytes]

    def send_stats(self) -> SendStats:
        """Return the send statistics.

        They come from TCP_INFO if it is available, and otherwise from the duration of `send` calls.
        """
        if self._is_tcp:
            with suppress(OSError, struct.error):  # the socket is closed, or the kernel is too old
                info = self._socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
                acked, min_rtt, busy_time, window_limited = _TCP_INFO.unpack(info)
                return SendStats(acked, (busy_time - window_limited) / 1e6, min_rtt / 1e6)
        return self._sent

    def close(self) -> None:
        """Close the connection after the frames already sent. Idempotent."""
        with self._close_lock:
            if self._closed:
                return
            self._closed = True
        # Skip the end frame if another thread is in the middle of sending a frame.
        if self._send_lock.acquire(blocking=False):
            with suppress(LinkBrokenError):
                self._send_all(_END_FRAME, wait_seconds=_CLOSE_TIMEOUT_SECONDS)
            self._send_lock.release()
        with suppress(OSError):  # the peer may have closed the connection
            # Avoid SSLSocket.shutdown, which removes the TLS layer from the socket. A thread that
            # is still receiving would then get ciphertext.
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
        with self._send_lock, self._receive_lock:
            self._socket.close()

    def disable_send_timeout(self) -> None:
        """Wait indefinitely for a peer that is alive but does not read.

        The caller then needs another way to detect a dead peer.
        """
        if self._is_tcp:
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 0)

    def keep_send_queue_short(self) -> None:
        """Limit the unsent data, and adapt the limit to the rate after each large frame."""
        self._limits_unsent = True

    def _cork(self, on: bool) -> None:
        """Set or clear TCP_CORK, which lets several TLS records share a packet (tcp(7))."""
        with suppress(OSError):  # a closed socket is reported by the next write
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, on)

    def _send_all(
        self, data: bytes | bytearray | memoryview, wait_seconds: float | None = None
    ) -> None:
        remaining = memoryview(data)
        while remaining:
            try:
                with self._io_lock:
                    while remaining:
                        remaining = remaining[self._write(remaining) :]
            except ssl.SSLWantReadError:
                self._wait(select.POLLIN, wait_seconds)
            except (BlockingIOError, ssl.SSLWantWriteError):
                self._wait(select.POLLOUT, wait_seconds)
            except OSError as error:
                raise self._broken_error(error) from error

    def _receive_all(self, buffer: memoryview) -> None:
        remaining = buffer
        while remaining:
            try:
                with self._io_lock:
                    while remaining:
                        if not (count := self._read(remaining)):
                            raise self._broken_error("unexpected end of stream")
                        remaining = remaining[count:]
            except ssl.SSLWantWriteError:
                self._wait(select.POLLOUT)
            except (BlockingIOError, ssl.SSLWantReadError):
                self._set_low_watermark(len(remaining))
                self._wait(select.POLLIN)
            except OSError as error:
                raise self._broken_error(error) from error

    def _set_low_watermark(self, expected_bytes: int) -> None:
        """Set SO_RCVLOWAT, so that the reader is not woken until most expected bytes have arrived.

        Part of a TLS record may already have been read from the socket, so one record length is
        subtracted from `expected_bytes`. See socket(7).
        """
        watermark = max(1, min(expected_bytes - _RECORD_BYTES, _LOW_WATERMARK_BYTES_MAX))
        if self._is_tcp and watermark != self._low_watermark:
            with suppress(OSError):  # a closed socket is reported by the next read
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, watermark)
                self._low_watermark = watermark

    def _wait(self, event: int, seconds: float | None = None) -> None:
        """Wait until the socket is ready. `close` ends the wait by shutting the socket down."""
        poll = select.poll()
        poll.register(self._socket, event)
        if not poll.poll(None if seconds is None else seconds * 1000):
            raise self._broken_error("the peer stopped reading")

    def _check_open(self) -> None:
        if self._closed:
            raise self._broken_error("")

    def _broken_error(self, reason: object) -> LinkBrokenError:
        if self._closed:
            return LinkBrokenError(f"the connection to {self.peer} was closed")
        return LinkBrokenError(f"the connection to {self.peer} failed: {reason}")
