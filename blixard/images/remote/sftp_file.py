"""Reads a file from an SFTP server sequentially. Blocking and not thread-safe.

Error messages never include text from the server, such as its status messages.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TypeVar

import paramiko
from yarl import URL

from blixard.images.remote import sftp
from blixard.images.remote.replies import download_error
from blixard.images.remote.resolving import DownloadInterruptedError
from blixard.images.remote.urls import redact_url
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

STEP_BYTES = 1 << 20
_RECEIVE_BYTES = 256 << 10
_FIRST_ID = 1 << 31  # above the IDs of the read requests


class SftpFile:
    """A file on an SFTP server, read sequentially."""

    def __init__(self, transport: paramiko.Transport, channel: paramiko.Channel, url: URL) -> None:
        self._transport = transport
        self._channel = channel
        self._url = url
        self._decoder = sftp.PacketDecoder()
        self._pending_packets: Iterator[sftp.Packet] = iter(())
        self._handle = b""
        self._id = _FIRST_ID
        self._read_ahead = sftp.ReadAhead(0, 0)
        self._failure: DownloadInterruptedError | None = None
        self.attributes = sftp.Attributes()

    def open(self, path: bytes) -> None:
        """Open a regular file for reading, and store its attributes in `attributes`.

        :raises DownloadInterruptedError: if the connection fails. `read` and `check_unchanged`
            raise it too.
        :raises BlixardError: NOT_FOUND; FAILED_PRECONDITION if the path is not a readable file.
        """
        with self._guard_exchange():
            self._open(path)

    def _open(self, path: bytes) -> None:
        self._send(sftp.encode_request(sftp.INIT, sftp.VERSION))
        hello = self._next_reply()
        if hello.kind != sftp.VERSION_REPLY or hello.id < sftp.VERSION:
            raise download_error(
                f"{redact_url(self._url)}: the server does not support SFTP version 3"
            )
        # Check the type first: opening a pipe blocks, and opening a device can have side effects.
        attributes = sftp.decode_attributes(self._request(sftp.ATTRS, sftp.STAT, path))
        if attributes.mode is not None and not stat.S_ISREG(attributes.mode):
            raise download_error(f"{redact_url(self._url)} is not a regular file")
        self._handle = self._request(sftp.HANDLE, sftp.OPEN, path, sftp.OPEN_TO_READ, 0).string
        self.attributes = self._stat()

    def set_range(self, offset: int, stop: int | None) -> None:
        """Set the range to read: from `offset` up to ``stop``, or to the end if that is None."""
        self._read_ahead = sftp.ReadAhead(offset, stop)

    def read(self) -> bytes:
        """Return the next bytes, about `STEP_BYTES` of them, or b"" at the end."""
        collected: list[bytes] = []
        size = 0
        while size < STEP_BYTES and not self._read_ahead.is_done:
            try:
                self._exchange()
            except DownloadInterruptedError:
                if not collected:
                    raise
                break  # return the data received so far; the next call raises the error again
            for data in self._read_ahead.take_data():
                collected.append(data)
                size += len(data)
        return b"".join(collected)

    def _exchange(self) -> None:
        """Send read requests up to the limit for outstanding reads, and receive one reply."""
        for id_, offset, length in self._read_ahead.next_requests():
            # Ignore a failed send. The server may have disconnected, but its earlier replies may
            # still be waiting to be read.
            with suppress(DownloadInterruptedError):
                self._send(sftp.encode_read_request(id_, self._handle, offset, length))
        with self._guard_exchange():
            self._read_ahead.on_reply(self._next_reply())

    def check_unchanged(self) -> None:
        """Check that the file's size, mode and modification time have not changed since `open`.

        :raises DownloadInterruptedError: with ``restart`` set, if they differ.
        """
        if self._stat() != self.attributes:
            raise DownloadInterruptedError("the file changed during the download", restart=True)

    def close(self) -> None:
        """Close the SSH connection. The caller has already shut down the socket."""
        self._transport.close()

    def _stat(self) -> sftp.Attributes:
        with self._guard_exchange():
            return sftp.decode_attributes(self._request(sftp.ATTRS, sftp.FSTAT, self._handle))

    def _request(self, expected: int, kind: int, *fields: bytes | int) -> sftp.Packet:
        self._id += 1
        self._send(sftp.encode_request(kind, self._id, *fields))
        packet = self._next_reply()
        while packet.id != self._id and packet.id < _FIRST_ID:
            packet = self._next_reply()  # skip the reply to a read beyond the end of the file
        if packet.kind == sftp.STATUS:
            raise _status_error(self._url, packet.status)
        if packet.kind != expected or packet.id != self._id:
            raise sftp.ProtocolError("the server sent an unexpected reply")
        return packet

    def _send(self, data: bytes) -> None:
        translate_io_errors(lambda: self._channel.sendall(data))

    def _next_reply(self) -> sftp.Packet:
        while (packet := next(self._pending_packets, None)) is None:
            data = translate_io_errors(lambda: self._channel.recv(_RECEIVE_BYTES))
            if not data:
                raise DownloadInterruptedError("the server closed the connection")
            self._pending_packets = self._decoder.feed(data)
        return packet

    @contextmanager
    def _guard_exchange(self) -> Iterator[None]:
        """Guard an exchange with the server. After one exchange fails, all later ones fail too.

        A failed recv in paramiko may have lost bytes, so the packet boundaries are then unknown.
        """
        if self._failure is not None:
            raise DownloadInterruptedError(str(self._failure)) from self._failure
        try:
            yield
        except sftp.ProtocolError as error:
            self._failure = DownloadInterruptedError(str(error))
            raise self._failure from error
        except DownloadInterruptedError as error:
            self._failure = error
            raise


def _status_error(url: URL, status: int) -> BlixardError:
    code = Code.NOT_FOUND if status == sftp.NO_SUCH_FILE else Code.FAILED_PRECONDITION
    reason = {
        sftp.NO_SUCH_FILE: "there is no such file",
        sftp.FORBIDDEN: "the server denied permission to read it",
    }.get(status, f"the server responded with status {status}")
    return BlixardError(code, f"{redact_url(url)}: {reason}", field="url")


def translate_io_errors(call: Callable[[], T]) -> T:
    """Run `call`, raising I/O errors as `DownloadInterruptedError`.

    Login and negotiation errors pass through unchanged.
    """
    try:
        return call()
    except (paramiko.AuthenticationException, paramiko.ssh_exception.IncompatiblePeer):
        raise
    except TimeoutError as error:
        raise DownloadInterruptedError("the server stopped responding") from error
    except OSError as error:
        reason = os.strerror(error.errno) if error.errno else "the connection broke"
        raise DownloadInterruptedError(reason) from error
    except (paramiko.SSHException, EOFError) as error:
        raise DownloadInterruptedError(
            "the connection broke, or the response was not SSH"
        ) from error
