# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""HTTP/1.1 over a Unix socket, TLS or SSH, using only the standard library."""

from __future__ import annotations

import hashlib
import http.client
import io
import os
import select
import socket
import ssl
import sys
from itertools import chain

from ansible_collections.blixard.core.plugins.module_utils._address import AddressError, read_all
from ansible_collections.blixard.core.plugins.module_utils._errors import (
    ApiError,
    from_tls,
    from_unix,
)
from ansible_collections.blixard.core.plugins.module_utils._sparse_upload import MAGIC, encode
from ansible_collections.blixard.core.plugins.module_utils._ssh import SshConnection

SUPPORTED_SCHEMES = ("unix", "https", "ssh")
CHUNK_BYTES = 1 << 20
LINE_BYTES = 65537
CONTINUE_SECONDS = 5.0
"""How long to wait for ``100 Continue`` before sending the body regardless (RFC 9110, 10.1.1)."""


class Endpoint:
    """An API endpoint. `text` is its address."""

    def __init__(self, address):
        self.text = str(address)
        self.path = address.path
        self.host = address.host
        self.port = address.port
        self.user = address.user
        self.scheme = address.scheme

    @property
    def is_unix(self):
        return self.scheme == "unix"

    def to_api_error(self, error):
        """Return the ApiError for an OSError at this endpoint."""
        if self.is_unix:
            return from_unix(error, self.path, self.text)
        return from_tls(error, self.text)


def parse_endpoints(texts):
    """Parse endpoint addresses, and drop the endpoints whose transport is not HTTP.

    :raises ApiError: invalid_argument with field ``endpoint``, if an address is invalid or none is left.
    """
    if not texts:
        raise ApiError("invalid_argument", "at least one endpoint is required", field="endpoint")
    try:
        addresses = read_all(",".join(texts))
    except AddressError as error:
        raise ApiError("invalid_argument", str(error), field="endpoint") from None
    supported = [Endpoint(address) for address in addresses if address.scheme in SUPPORTED_SCHEMES]
    if not supported:
        message = "{0} is not supported by this collection: add an endpoint with {1}://".format(
            addresses[0], ":// or ".join(SUPPORTED_SCHEMES)
        )
        raise ApiError("invalid_argument", message, field="endpoint")
    return supported


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path, timeout):
        super().__init__("localhost", timeout=timeout)
        self._path = path

    def connect(self):
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            sock.settimeout(self.timeout)
            sock.connect(self._path)
        except BaseException:
            sock.close()
            raise
        self.sock = sock


def tls_context(ca_file):
    """Return a context that verifies the certificate and host name. `ca_file` replaces the system CAs.

    :raises ApiError: invalid_argument if `ca_file` cannot be read or holds no certificate.
    """
    try:
        context = ssl.create_default_context(cafile=ca_file or None)
    except (OSError, ssl.SSLError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        message = "{0} cannot be used as a file of CA certificates: {1}".format(ca_file, reason)
        raise ApiError("invalid_argument", message, field="ca_file") from error
    # An operator's certificate or a proxy may have a CA that Python 3.13 considers malformed.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    return context


def open_connection(endpoint, ca_file, timeout):
    """Return a connection that connects on its first request."""
    if endpoint.is_unix:
        return _UnixConnection(endpoint.path, timeout)
    if endpoint.scheme == "ssh":
        return SshConnection(endpoint, timeout)
    return http.client.HTTPSConnection(
        endpoint.host, endpoint.port, timeout=timeout, context=tls_context(ca_file)
    )


def is_open(connection):
    """Return whether an idle connection is usable. Its socket is readable only if the server has closed it."""
    if connection.sock is None:
        return False
    poll = select.poll()
    poll.register(connection.sock, select.POLLIN)
    return not poll.poll(0)


def set_timeout(connection, seconds):
    """Set the timeout for each later read and write on the connection."""
    connection.timeout = seconds
    if connection.sock is not None:
        connection.sock.settimeout(seconds)


def upload(connection, target, headers, path, size, offset=0, sparse=False):
    """POST the bytes from `offset` to `size` of the file `path`, and return the unread response.

    The server checks the request before the body is sent. After a rejection the connection cannot be reused, because
    the server may or may not still expect the body.

    :param sparse: omit the zeros, in the encoding of `_sparse_upload`.
    :raises ApiError: failed_precondition if the file is shorter than `size`.
    """
    connection.putrequest("POST", target)
    for name, value in headers.items():
        connection.putheader(name, value)
    parts = _read_file(path, size, offset)
    if sparse:
        connection.putheader("Transfer-Encoding", "chunked")
        parts = _chunked(chain([MAGIC], map(encode, parts)))
    else:
        connection.putheader("Content-Length", str(size - offset))
    connection.putheader("Expect", "100-continue")
    connection.endheaders()
    refusal = _early_response(connection.sock)
    if refusal is not None:
        return refusal
    try:
        for part in parts:
            connection.send(part)
    except (BrokenPipeError, ConnectionResetError) as error:
        try:  # the server may have sent an error before it closed the connection
            return connection.getresponse()
        except (OSError, http.client.HTTPException):
            raise error from None
    return connection.getresponse()


def _chunked(parts):
    for part in chain(parts, [b""]):  # an empty chunk ends the body
        yield b"%x\r\n%s\r\n" % (len(part), part)


def _read_file(path, size, offset):
    left = size - offset
    with open(path, "rb") as source:
        source.seek(offset)
        while left:
            data = source.read(min(CHUNK_BYTES, left))
            if not data:
                message = "{0} was truncated during the upload".format(path)
                raise ApiError("failed_precondition", message, field="path")
            yield data
            left -= len(data)


def _early_response(sock):
    """Return the server's early final response, or None after ``100 Continue`` or a timeout."""
    # Unbuffered: a buffered reader could swallow bytes that belong to the next response.
    raw = sock.makefile("rb", buffering=0)
    usual = sock.gettimeout()
    sock.settimeout(CONTINUE_SECONDS)
    try:
        head = raw.readline(LINE_BYTES)
    except socket.timeout:
        return None
    finally:
        sock.settimeout(usual)
    words = head.split(None, 2)
    if len(words) >= 2 and words[1] == b"100":
        while raw.readline(LINE_BYTES).strip():
            continue
        return None
    response = http.client.HTTPResponse(_Pushback(head, raw), method="POST")
    response.begin()
    return response


class _Pushback(io.RawIOBase):
    """A socket substitute that replays a first line which has already been read."""

    def __init__(self, head, raw):
        super().__init__()
        self._head = head
        self._raw = raw

    def makefile(self, mode):
        return io.BufferedReader(self)

    def readable(self):
        return True

    def readinto(self, buffer):
        if not self._head:
            return self._raw.readinto(buffer)
        count = min(len(buffer), len(self._head))
        buffer[:count] = self._head[:count]
        self._head = self._head[count:]
        return count


def file_size(path):
    """Return a file's size in bytes.

    :raises ApiError: invalid_argument if `path` is not a readable file.
    """
    try:
        with open(path, "rb") as source:
            return os.fstat(source.fileno()).st_size
    except OSError as error:
        raise _read_error(path, error) from error


def file_sha256(path):
    """Return a file's SHA-256 hex digest.

    :raises ApiError: if the file cannot be read.
    """
    return file_hash(path, "sha256")


def file_hash(path, algorithm, count=sys.maxsize):
    """Return the hex digest of the first `count` bytes of a file."""
    digest = hashlib.new(algorithm)
    try:
        with open(path, "rb") as source:
            for data in iter(lambda: source.read(min(CHUNK_BYTES, count)), b""):
                digest.update(data)
                count -= len(data)
    except OSError as error:
        raise _read_error(path, error) from error
    return digest.hexdigest()


def _read_error(path, error):
    # A task can run on the controller or on a target, so name the host.
    message = "cannot read {0} on {1}: {2}".format(path, socket.gethostname(), error.strerror)
    return ApiError("invalid_argument", message, field="path")
