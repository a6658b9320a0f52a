"""Opens SSH channels to Unix sockets on the remote host. Blocking I/O.

If the SSH server does not forward Unix sockets, a relay is used instead: a small Python program
(`blixard.client.relay`) that runs on the remote host.
"""

from __future__ import annotations

import errno
import os

import paramiko
from paramiko.common import cMSG_CHANNEL_OPEN

from blixard.client import relay
from blixard.model.errors import BlixardError, Code

CHANNEL_SECONDS = 30.0
_STREAMLOCAL = "direct-streamlocal@openssh.com"
_CHANNEL_OPEN_PREFIX = (
    cMSG_CHANNEL_OPEN + len(_STREAMLOCAL).to_bytes(4, "big") + _STREAMLOCAL.encode()
)


class SessionRefusedError(Exception):
    """The SSH server allows no further session on a login (sshd_config: MaxSessions)."""


class Transport(paramiko.Transport):
    """A paramiko transport that can open channels to a Unix socket (OpenSSH's PROTOCOL, 2.4)."""

    far_path = ""

    def _send_user_message(self, data: paramiko.Message) -> None:
        # paramiko omits the payload for channel types that it does not know, so append it here.
        if data.asbytes().startswith(_CHANNEL_OPEN_PREFIX):
            data.add_string(self.far_path)
            data.add_string("")
            data.add_int(0)
        super()._send_user_message(data)  # type: ignore[misc] # not in the stubs


class FarSocket:
    """A remote Unix socket, to which any number of channels can be opened."""

    def __init__(self, transport: Transport, path: str, host: str) -> None:
        self._transport = transport
        self._path = path
        self._host = host
        self._use_relay = False
        transport.far_path = path

    def connect(self) -> paramiko.Channel:
        """Open a channel to the socket, falling back to the relay if the server refuses.

        :raises BlixardError: for field ``endpoint``, if the socket cannot be opened.
        :raises SessionRefusedError: if the relay is needed, and this login has no session left.
        :raises paramiko.SSHException: if the connection is broken.
        """
        if not self._use_relay:
            try:
                return self._transport.open_channel(_STREAMLOCAL, timeout=CHANNEL_SECONDS)
            except paramiko.SSHException as error:
                # The SSH server does not say why it refused. Try the relay, which either connects
                # or reports the errno.
                if not self._is_refusal(error):
                    raise
        channel = self._connect_via_relay()
        self._use_relay = True
        return channel

    def _is_refusal(self, error: paramiko.SSHException) -> bool:
        # paramiko stores only one ChannelException per transport. If several channels are refused
        # at once, some of them get a generic SSHException instead, which is recognized by its text.
        # A timeout has a different text and is not a refusal.
        is_generic = str(error) == "Unable to open channel." and self._transport.is_active()
        return isinstance(error, paramiko.ChannelException) or is_generic

    def _connect_via_relay(self) -> paramiko.Channel:
        try:
            channel = self._transport.open_session(timeout=CHANNEL_SECONDS)
        except paramiko.SSHException as error:
            if self._is_refusal(error):
                raise SessionRefusedError from error
            raise
        greeting, error_number = relay.Greeting(), None
        channel.settimeout(CHANNEL_SECONDS)
        try:
            channel.exec_command(relay.command(self._path))
            while error_number is None:
                error_number = greeting.feed(channel.recv(1))
        except (ValueError, TimeoutError) as error:
            channel.close()
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{self._host} does not allow forwarding to {self._path}, and cannot run python3 "
                "for this user: allow one of the two (sshd_config: AllowStreamLocalForwarding)",
                field="endpoint",
            ) from error
        if error_number:
            channel.close()
            raise _socket_error(self._host, self._path, error_number)
        channel.settimeout(None)
        return channel


def _socket_error(host: str, path: str, error_number: int) -> BlixardError:
    """Return the error for a failure to open the daemon's socket, given the errno."""
    if error_number in {errno.EACCES, errno.EPERM}:
        return BlixardError(
            Code.PERMISSION_DENIED,
            f"{host} has no permission to open {path}: add this user to the group blixard on that "
            "host",
            field="endpoint",
        )
    return BlixardError(
        Code.UNAVAILABLE,
        f"{host} cannot open {path}: {os.strerror(error_number)}; is blixardd running there?",
        field="endpoint",
    )
