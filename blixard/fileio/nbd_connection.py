"""Reads and writes over an NBD connection whose handshake another process has performed."""

from __future__ import annotations

import errno
import itertools
import select
import socket
import struct
import threading
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from contextlib import suppress

from blixard.fileio import nbd
from blixard.fileio.nbd import NbdError, ReplyChunk


class NbdConnection:
    """A connection for any number of threads. Reads and writes block, and raise `NbdError`.

    Each call sends all of its requests before it waits, because a request to Ceph takes a round
    trip over the network.

    :param on_close: called when either side has ended the connection.
    """

    def __init__(self, sock: socket.socket, on_close: Callable[[], None] = lambda: None) -> None:
        self._socket, self._on_close = sock, on_close
        self._send_lock, self._close_lock = threading.Lock(), threading.Lock()
        self._handles = itertools.count(1)
        self._pending: dict[int, Future[list[ReplyChunk]]] = {}
        self._is_closed = False
        threading.Thread(target=self._receive, name="nbd-receive", daemon=True).start()

    def read(self, ranges: Sequence[tuple[int, int]]) -> list[bytes]:
        """Return the data of each (offset, length) range."""
        replies = [self._send(nbd.CMD_READ, *each, flags=nbd.DONT_FRAGMENT) for each in ranges]
        pairs = zip(replies, ranges, strict=True)
        return [nbd.join_chunks(reply.result(), *each) for reply, each in pairs]

    def write(self, runs: Iterable[tuple[int, Sequence[bytes]]]) -> None:
        """Write each run, which is an offset and the consecutive parts of the data."""
        replies = [self._send(nbd.CMD_WRITE, at, sum(map(len, parts)), parts) for at, parts in runs]
        for reply in replies:
            reply.result()

    def is_closed(self) -> bool:
        """Ask the kernel whether the connection has ended, which no thread may have noticed yet."""
        with self._close_lock:
            if self._is_closed:
                return True
            poller = select.poll()
            poller.register(self._socket, select.POLLHUP)
            return bool(poller.poll(0))

    def close(self) -> None:
        """Disconnect, which fails the pending calls."""
        with self._close_lock, suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def _send(
        self, kind: int, offset: int, length: int, data: Sequence[bytes] = (), flags: int = 0
    ) -> Future[list[ReplyChunk]]:
        reply: Future[list[ReplyChunk]] = Future()
        with self._send_lock:
            if self._is_closed:
                raise NbdError(errno.ECONNRESET)
            self._pending[handle := next(self._handles)] = reply
            head = nbd.REQUEST.pack(nbd.REQUEST_MAGIC, flags, kind, handle, offset, length)
            parts = [head, *data]
            try:
                if (sent := self._socket.sendmsg(parts)) < sum(map(len, parts)):
                    self._socket.sendall(b"".join(parts)[sent:])
            except OSError:
                self.close()  # The receiving thread then fails the request.
        return reply

    def _receive(self) -> None:
        try:
            with suppress(OSError, EOFError, KeyError, struct.error):
                for handle, outcome in nbd.receive_replies(self._socket):
                    if isinstance(outcome, NbdError):
                        self._pending.pop(handle).set_exception(outcome)
                    else:
                        self._pending.pop(handle).set_result(outcome)
        finally:
            self.close()  # before taking the lock, which a blocked sender may hold
            with self._send_lock, self._close_lock:
                self._is_closed = True
                self._socket.close()
            for reply in self._pending.values():
                reply.set_exception(NbdError(errno.ECONNRESET))
            self._on_close()
