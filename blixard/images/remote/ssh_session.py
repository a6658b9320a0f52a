"""Logs in to an SSH server with paramiko. Blocking.

Error messages never include text from the server, such as its banner or failure reasons.
"""

from __future__ import annotations

import logging
import socket
import stat
from pathlib import Path

import paramiko
from yarl import URL

from blixard.images.remote.known_hosts import KnownKeys, fingerprint, format_host, usable_algorithms
from blixard.images.remote.replies import download_error
from blixard.images.remote.sftp_file import SftpFile, translate_io_errors
from blixard.images.remote.urls import redact_url

Key = paramiko.PKey

HANDSHAKE_BYTES_MAX = 1 << 20

# Silence paramiko, because it logs tracebacks and untrusted text from the server. This module
# reports the relevant errors as exceptions instead.
logging.getLogger("paramiko").setLevel(logging.CRITICAL + 1)


def load_private_key(path: Path) -> Key:
    """Load the private key with which this node logs in.

    :raises BlixardError: FAILED_PRECONDITION, field ``url``, naming the setting.
    """
    setting = f"images.sftp_key_file {path}"
    try:
        mode = path.stat().st_mode
        if not stat.S_ISREG(mode):
            raise download_error(f"{setting} is not a regular file")
        if mode & 0o077:
            raise download_error(f"{setting} is accessible to other users: chmod 0600 {path}")
        return paramiko.PKey.from_path(path)
    except OSError as error:
        raise download_error(f"{setting} cannot be read: {error.strerror}") from error
    except TypeError as error:  # cryptography raises TypeError for a missing passphrase
        raise download_error(
            f"{setting} is protected by a passphrase, which the daemon cannot enter"
        ) from error
    except (ValueError, paramiko.SSHException) as error:
        raise download_error(f"{setting} is not a usable private key") from error


def connect(
    sock: socket.socket,
    url: URL,
    *,
    known: KnownKeys,
    key: Key,
    connect_seconds: float,
    idle_seconds: float,
) -> SftpFile:
    """Log in over a connected socket. The host key is verified before this node's key is offered.

    :raises DownloadInterruptedError: if the connection breaks or times out.
    :raises BlixardError: FAILED_PRECONDITION, field ``url``, if the host key is unknown or the
        login is refused.
    """
    limited = _LimitedSocket(sock)
    transport = translate_io_errors(lambda: paramiko.Transport(limited))  # type: ignore[arg-type] # socket-like
    try:
        transport.banner_timeout = transport.handshake_timeout = connect_seconds
        transport.auth_timeout = connect_seconds
        _prefer_known_key_types(transport, known)
        _handshake(transport, url, known, connect_seconds)
        limited.trusted = True
        _log_in(transport, url, key)
        channel = translate_io_errors(lambda: transport.open_session(timeout=connect_seconds))
        channel.settimeout(idle_seconds)
        translate_io_errors(lambda: channel.invoke_subsystem("sftp"))
        return SftpFile(transport, channel, url)
    except BaseException:
        transport.close()
        raise


class _LimitedSocket:
    """A socket wrapper that limits the bytes received until the host key has been verified.

    Without the limit, paramiko would buffer a packet of any length.
    """

    def __init__(self, sock: socket.socket) -> None:
        self._sock = sock
        self._received = 0
        self._closed = False  # paramiko reads this attribute of socket.socket
        self.trusted = False

    def recv(self, count: int) -> bytes:
        data = self._sock.recv(count)
        self._received += len(data)
        if not self.trusted and self._received > HANDSHAKE_BYTES_MAX:
            raise EOFError
        return data

    def send(self, data: bytes) -> int:
        return self._sock.send(data)

    def settimeout(self, seconds: float | None) -> None:
        self._sock.settimeout(seconds)

    def close(self) -> None:
        """Mark the wrapper as closed. The owner closes the underlying socket."""
        self._closed = True


def _prefer_known_key_types(transport: paramiko.Transport, known: KnownKeys) -> None:
    """Request only the key types that known_hosts lists for the server, if it lists any.

    A server presents only one of its host keys, and could otherwise choose an unknown key.
    """
    options = transport.get_security_options()
    options.key_types = usable_algorithms(options.key_types, known) or options.key_types


def _handshake(
    transport: paramiko.Transport, url: URL, known: KnownKeys, connect_seconds: float
) -> None:
    host = format_host(url.raw_host or "", url.port or 22)
    try:
        translate_io_errors(lambda: transport.start_client(timeout=connect_seconds))
        key = translate_io_errors(transport.get_remote_server_key)
    except paramiko.ssh_exception.IncompatiblePeer as error:
        raise download_error(
            f"{host} and this node have no SSH algorithm in common, or the host has no key of a "
            "type that images.sftp_known_hosts_file lists for it "
            f"({', '.join(known.accepted) or 'none'})"
        ) from error
    shown_key = f"{key.get_name()} {fingerprint(key.asbytes())}"
    if key.asbytes() in known.revoked:
        raise download_error(f"the host key of {host}, {shown_key}, is marked as revoked")
    if key.asbytes() in known.accepted.get(key.get_name(), frozenset()):
        return
    if known.accepted:
        raise download_error(
            f"the host key of {host} is {shown_key}, but images.sftp_known_hosts_file lists a "
            "different key: another machine may be impersonating the host, or the host was "
            "reinstalled"
        )
    raise download_error(
        f"{host} is not in images.sftp_known_hosts_file: verify its host key, {shown_key}, with "
        "the host's administrator, then add the key"
    )


def _log_in(transport: paramiko.Transport, url: URL, key: Key) -> None:
    user = url.raw_user or ""
    try:
        further_methods = translate_io_errors(lambda: transport.auth_publickey(user, key))
    except paramiko.AuthenticationException as error:
        raise download_error(
            f"{redact_url(url.origin())} rejected the login of {user} with the key in "
            f"images.sftp_key_file ({key.get_name()} {fingerprint(key.asbytes())})"
        ) from error
    if further_methods:
        raise download_error(
            f"{redact_url(url.origin())} requires more than key authentication for {user}"
        )
