"""A UDP socket that sends and receives datagrams in batches.

The kernel merges the datagrams from one sender into one read (UDP_GRO), and splits one write into
datagrams (UDP_SEGMENT). A system call per datagram would cost more than all the rest of QUIC.
Without these kernel features, datagrams are handled one at a time.
"""

from __future__ import annotations

import asyncio
import errno
import select
import socket
import struct
import sys
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

Address = tuple[Any, ...]
"""A socket module address: host, port, and further fields for IPv6."""

# From linux/udp.h and others; the socket module has no names for them.
_SO_SNDBUFFORCE = 32
_SO_RCVBUFFORCE = 33
_UDP_SEGMENT = 103
_UDP_GRO = 104
_IP_MTU_DISCOVER = 10
_IPV6_MTU_DISCOVER = 23
_PMTUDISC_PROBE = 3
_IP_RECVERR = 11
_IPV6_RECVERR = 25

_SEGMENTS_MAX = 64
_BURST_BYTES = 65_000
_DATAGRAMS_PER_READ = 128
"""Datagrams read before yielding to the event loop: a few milliseconds of work."""

_BUFFER_BYTES = 4 * 1024 * 1024
_BACKLOG_MAX = 4096


class UdpSocket:
    """One bound socket on the running loop.

    :param on_datagrams: called with each burst from one sender.
    :param on_burst_end: called after the last of the bursts that were read in one wakeup.
    :param on_port_unreachable: called with an address that returned ICMP "port unreachable".
    """

    def __init__(
        self,
        sock: socket.socket,
        *,
        on_datagrams: Callable[[Sequence[bytes], Address], None],
        on_burst_end: Callable[[], None],
        on_port_unreachable: Callable[[Address], None] = lambda _: None,
    ) -> None:
        self._socket = sock
        self._on_datagrams = on_datagrams
        self._on_burst_end = on_burst_end
        self._on_port_unreachable = on_port_unreachable
        self._loop = asyncio.get_running_loop()
        self.closed = False
        self._backlog: deque[tuple[list[bytes], Address]] = deque()
        sock.setblocking(False)
        for option, force_option in (
            (socket.SO_RCVBUF, _SO_RCVBUFFORCE),
            (socket.SO_SNDBUF, _SO_SNDBUFFORCE),
        ):
            try:
                sock.setsockopt(socket.SOL_SOCKET, force_option, _BUFFER_BYTES)
            except PermissionError:
                sock.setsockopt(socket.SOL_SOCKET, option, _BUFFER_BYTES)  # capped by the kernel
        with suppress(OSError):
            sock.setsockopt(socket.SOL_UDP, _UDP_GRO, 1)
        # Datagrams above the path MTU must be dropped, not fragmented. See
        # `blixard.transport.quic.engine.path_mtu`.
        sock.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _PMTUDISC_PROBE)
        sock.setsockopt(socket.IPPROTO_IP, _IP_RECVERR, 1)
        if sock.family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, _IPV6_MTU_DISCOVER, _PMTUDISC_PROBE)
            sock.setsockopt(socket.IPPROTO_IPV6, _IPV6_RECVERR, 1)
        self._can_segment = _can_segment(sock)
        # uvloop permanently stops watching a socket that has a pending error. uvloop is therefore
        # given these epoll objects to watch instead of the socket. Each epoll object becomes
        # readable when the socket is ready: `_readable` for reading, and `_writable` for writing.
        self._readable, self._writable = select.epoll(), select.epoll()
        self._readable.register(sock.fileno(), select.EPOLLIN)
        self._loop.add_reader(self._readable.fileno(), self._read)

    @property
    def address(self) -> Address:
        """The bound address."""
        name: Address = self._socket.getsockname()
        return name

    @property
    def family(self) -> int:
        """AF_INET or AF_INET6."""
        return self._socket.family

    def send(self, datagrams: Sequence[tuple[bytes, Address]]) -> None:
        """Send datagrams in order. As usual with UDP, datagrams may be lost."""
        if self.closed:
            return
        for run in _group_runs(datagrams, self._can_segment):
            if self._backlog or not self._write(*run):
                self._enqueue(run)

    def close(self) -> None:
        """Close the socket and drop the queued datagrams."""
        self.closed = True
        for watch in (self._readable, self._writable):
            self._loop.remove_reader(watch.fileno())
            watch.close()
        self._socket.close()

    def _read(self) -> None:
        count = 0
        while count < _DATAGRAMS_PER_READ:
            try:
                data, extra, _, address = self._socket.recvmsg(65535, socket.CMSG_SPACE(4))
            except OSError as error:
                # A wakeup without data means that the error queue has an entry.
                if not count or not isinstance(error, BlockingIOError):
                    self._read_errors()
                break
            size = len(data)
            for level, kind, value in extra:
                if (level, kind) == (socket.SOL_UDP, _UDP_GRO):
                    size = int.from_bytes(value, sys.byteorder)
            if size < len(data):
                burst = [data[at : at + size] for at in range(0, len(data), size)]
            else:
                burst = [data]
            count += len(burst)
            self._on_datagrams(burst, address)
        self._on_burst_end()

    def _read_errors(self) -> None:
        """Read the ICMP errors for sent datagrams (ip(7), IP_RECVERR)."""
        while True:
            try:
                _, extra, _, address = self._socket.recvmsg(0, 512, socket.MSG_ERRQUEUE)
            except OSError:
                return
            codes = [int.from_bytes(value[:4], sys.byteorder) for _, _, value in extra]
            if errno.ECONNREFUSED in codes:
                self._on_port_unreachable(address)

    def _write(self, run: list[bytes], address: Address) -> bool:
        """Send a run of datagrams. Return False if the socket would block."""
        extra = []
        if len(run) > 1:
            extra.append((socket.SOL_UDP, _UDP_SEGMENT, struct.pack("=H", len(run[0]))))
        try:
            try:
                self._socket.sendmsg(run, extra, 0, address)
            except ConnectionRefusedError:
                # Send again, because the error belongs to an earlier datagram, possibly for another
                # peer.
                self._socket.sendmsg(run, extra, 0, address)
        except BlockingIOError:
            return False
        except OSError as error:
            if len(run) > 1 and error.errno in (errno.EIO, errno.EINVAL, errno.EOPNOTSUPP):
                # UDP_SEGMENT needs checksum offload, which some devices lack. Send the datagrams
                # one at a time.
                self._can_segment = False
                return all(self._write([datagram], address) for datagram in run)
        return True

    def _enqueue(self, run: tuple[list[bytes], Address]) -> None:
        if not self._backlog:
            self._writable.register(self._socket.fileno(), select.EPOLLOUT)
            self._loop.add_reader(self._writable.fileno(), self._send_backlog)
        if len(self._backlog) < _BACKLOG_MAX:
            self._backlog.append(run)

    def _send_backlog(self) -> None:
        while self._backlog and self._write(*self._backlog[0]):
            self._backlog.popleft()
        if not self._backlog:
            self._loop.remove_reader(self._writable.fileno())
            self._writable.unregister(self._socket.fileno())


def _group_runs(
    datagrams: Sequence[tuple[bytes, Address]], can_segment: bool
) -> list[tuple[list[bytes], Address]]:
    """Group datagrams into runs that can each be sent with one segmented write.

    The datagrams of a run have the same address and size, except that the last may be shorter.
    """
    runs: list[tuple[list[bytes], Address]] = []
    size = bytes_left = 0
    for data, address in datagrams:
        length = len(data)
        if (
            can_segment
            and runs
            and length <= size
            and length <= bytes_left
            and len(runs[-1][0]) < _SEGMENTS_MAX
            and runs[-1][1] == address
        ):
            runs[-1][0].append(data)
            bytes_left = bytes_left - length if length == size else 0
        else:
            runs.append(([data], address))
            size, bytes_left = length, _BURST_BYTES - length
    return runs


def _can_segment(sock: socket.socket) -> bool:
    try:
        sock.getsockopt(socket.SOL_UDP, _UDP_SEGMENT)
    except OSError:
        return False
    return True
