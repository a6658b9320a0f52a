"""Frames over a connected socket: TCP, TLS or a Unix socket.

A frame is the length of its header and that of its body (four bytes each, big-endian), the header,
and the body. A frame of its own says that the connection ends in order, since a plain end of the
stream is also what a killed process leaves behind.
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

from blixard.lanes.ports import MAX_BODY_BYTES, MAX_HEADER_BYTES, LinkBroken, Taken
from blixard.model.transfer import Carrier

_LENGTHS = struct.Struct(">II")
_END = _LENGTHS.pack(2**32 - 1, 0)
_GOODBYE_SECONDS = 5
"""What a peer that reads nothing may delay `close`."""
_LEAST_BYTES = 256 * 1024
_RECORD_BYTES = 17 * 1024
"""The longest TLS record, and more (RFC 8446, section 5.2)."""
_TCP_INFO = struct.Struct("=120xQ20xI16xQQ")
"""Of struct tcp_info (linux/tcp.h): bytes_acked, min_rtt, busy_time, rwnd_limited; times in µs."""


class SocketLink:
    """A `Link` over a socket that is connected, and authenticated where that is needed.

    It takes the socket over. Whether a dead peer is noticed is up to the socket: on TCP, set
    ``SO_KEEPALIVE`` and ``TCP_USER_TIMEOUT``.
    """

    def __init__(self, connected: socket.socket, peer: str, carrier: Carrier) -> None:
        self.peer = peer
        self.carrier = carrier
        connected.setblocking(False)
        self._socket = connected
        self._write: Callable[[memoryview], int] = connected.send
        self._read: Callable[[memoryview], int] = connected.recv_into
        self._is_tcp = connected.family != socket.AF_UNIX
        self._expected = 1
        self._sent = Taken(0, 0.0)
        self._using = threading.Lock()  # OpenSSL lets no two threads into one connection
        self._sending = threading.Lock()
        self._receiving = threading.Lock()
        self._ending = threading.Lock()
        self._ended = False
        self._lengths = memoryview(bytearray(_LENGTHS.size))
        self._header = memoryview(bytearray(1024))
        self._body = memoryview(bytearray())

    def send(self, header: bytes, body: bytes | bytearray | memoryview = b"") -> None:
        """Send one frame; see `Link`. Frames of several threads do not mix."""
        if len(header) > MAX_HEADER_BYTES or len(body) > MAX_BODY_BYTES:
            raise ValueError(
                f"a frame has a header of {MAX_HEADER_BYTES} bytes and a body of {MAX_BODY_BYTES} "
                f"at most, not {len(header)} and {len(body)}"
            )
        with self._sending:
            self._check_open()
            begun = time.monotonic()
            corked = self._is_tcp and len(body) > _RECORD_BYTES
            if corked:
                self._cork(True)
            self._send_all(_LENGTHS.pack(len(header), len(body)) + header)
            if body:
                self._send_all(body)
            if corked:
                self._cork(False)
            sent = self._sent
            self._sent = Taken(sent.bytes + len(body), sent.seconds + time.monotonic() - begun)

    def receive(self) -> tuple[bytes, memoryview] | None:
        """The next frame; see `Link`."""
        with self._receiving:
            self._check_open()
            self._receive_all(self._lengths)
            if self._lengths == _END:
                return None
            header_bytes, body_bytes = _LENGTHS.unpack(self._lengths)
            if header_bytes > MAX_HEADER_BYTES or body_bytes > MAX_BODY_BYTES:
                raise LinkBroken(f"{self.peer} sent what is no frame")
            # Most frames are small: room for larger ones is made when the first comes.
            if header_bytes > len(self._header):
                self._header = memoryview(bytearray(header_bytes))
            if body_bytes > len(self._body):
                self._body = memoryview(bytearray(body_bytes))
            self._receive_all(self._header[:header_bytes])
            self._receive_all(self._body[:body_bytes])
            return bytes(self._header[:header_bytes]), self._body[:body_bytes]

    def taken(self) -> Taken:
        """What the wire has taken; see `Link`. Where TCP does not tell, how long `send` took."""
        if self._is_tcp:
            with suppress(OSError, struct.error):  # it has ended, or the kernel is an old one
                info = self._socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
                acked, trip, busy, no_room = _TCP_INFO.unpack(info)
                return Taken(acked, (busy - no_room) / 1e6, trip / 1e6)
        return self._sent

    def close(self) -> None:
        """End the connection, after what was sent; see `Link`."""
        with self._ending:
            if self._ended:
                return
            self._ended = True
        # Within a frame that another thread is sending there is no place for an end.
        if self._sending.acquire(blocking=False):
            with suppress(LinkBroken):
                self._send_all(_END, wait_seconds=_GOODBYE_SECONDS)
            self._sending.release()
        with suppress(OSError):  # the peer may have ended it
            # Not SSLSocket.shutdown: after that, a thread that receives would get ciphertext.
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
        with self._sending, self._receiving:
            self._socket.close()

    def be_patient(self) -> None:
        """Wait for a peer that is there and reads nothing, however long that lasts.

        Something else has to tell then when it is gone.
        """
        if self._is_tcp:
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 0)

    def _cork(self, on: bool) -> None:
        """Have TLS records leave together, and not each in a packet of its own (tcp(7))."""
        with suppress(OSError):  # it has ended, as is seen when it is written
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, on)

    def _send_all(
        self, data: bytes | bytearray | memoryview, wait_seconds: float | None = None
    ) -> None:
        left = memoryview(data)
        while left:
            try:
                with self._using:
                    while left:
                        left = left[self._write(left) :]
            except ssl.SSLWantReadError:
                self._wait(select.POLLIN, wait_seconds)
            except (BlockingIOError, ssl.SSLWantWriteError):
                self._wait(select.POLLOUT, wait_seconds)
            except OSError as error:
                raise self._broken(error) from error

    def _receive_all(self, buffer: memoryview) -> None:
        left = buffer
        while left:
            try:
                with self._using:
                    while left:
                        if not (count := self._read(left)):
                            raise self._broken("it ended in the middle")
                        left = left[count:]
            except ssl.SSLWantWriteError:
                self._wait(select.POLLOUT)
            except (BlockingIOError, ssl.SSLWantReadError):
                self._expect(len(left))
                self._wait(select.POLLIN)
            except OSError as error:
                raise self._broken(error) from error

    def _expect(self, count: int) -> None:
        """Do not be woken for less than what is surely still to come (socket(7), SO_RCVLOWAT).

        A part of a TLS record may have left the socket already, and will not come again.
        """
        least = max(1, min(count - _RECORD_BYTES, _LEAST_BYTES))
        if self._is_tcp and least != self._expected:
            with suppress(OSError):  # it has ended, as is seen when it is read
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, least)
                self._expected = least

    def _wait(self, event: int, seconds: float | None = None) -> None:
        """Wait for the socket; `close` ends that too, by ending the connection."""
        poll = select.poll()
        poll.register(self._socket, event)
        if not poll.poll(None if seconds is None else seconds * 1000):
            raise self._broken("it reads nothing")

    def _check_open(self) -> None:
        if self._ended:
            raise self._broken("")

    def _broken(self, why: object) -> LinkBroken:
        if self._ended:
            return LinkBroken(f"the connection with {self.peer} was closed")
        return LinkBroken(f"the connection with {self.peer} broke: {why}")
