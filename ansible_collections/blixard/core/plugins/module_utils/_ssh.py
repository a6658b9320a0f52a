# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""HTTP to a Unix socket on another host, through the ssh command and its configuration."""

from __future__ import annotations

import errno
import http.client
import os
import socket
import subprocess
import tempfile
import threading

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, connection_error
from ansible_collections.blixard.core.plugins.module_utils._relay import Greeting, command

LOGIN_SECONDS = 30.0
_OPTIONS = {
    "BatchMode": "yes",  # no user is present to type a password
    "StrictHostKeyChecking": "yes",  # reject unknown hosts
    "ClearAllForwardings": "yes",
    "ServerAliveInterval": "15",  # detect a dead host
    "ServerAliveCountMax": "2",
}
_AUTHENTICATION_ERRORS = ("Permission denied", "Host key verification failed", "authentication failures")


class SshConnection(http.client.HTTPConnection):
    """A connection tunneled through an ssh process, which exits when the socket is closed."""

    def __init__(self, endpoint, timeout):
        super().__init__("localhost", timeout=timeout)
        self._endpoint = endpoint

    def connect(self):
        """Log in and open the remote socket.

        :raises ApiError: if either step fails.
        """
        endpoint = self._endpoint
        arguments = ["ssh", "-T", "-o", "ConnectTimeout={0:.0f}".format(LOGIN_SECONDS)]
        for option in _OPTIONS.items():
            arguments += ["-o", "=".join(option)]
        arguments += ["-l", endpoint.user] if endpoint.user else []
        arguments += ["-p", str(endpoint.port)] if endpoint.port else []
        arguments += ["--", endpoint.host, command(endpoint.path)]
        local_end, process_end = socket.socketpair()
        with tempfile.TemporaryFile() as stderr_file:
            try:
                with process_end:
                    # run_command waits for the process to exit, but ssh must run as long as the connection.
                    process = subprocess.Popen(  # pylint: disable=ansible-bad-function
                        arguments, stdin=process_end.fileno(), stdout=process_end.fileno(), stderr=stderr_file
                    )
                threading.Thread(target=process.wait, daemon=True).start()
                local_end.settimeout(LOGIN_SECONDS)
                number = _read_greeting(local_end)
                if number:
                    raise _socket_error(endpoint, number)
            except FileNotFoundError as error:
                local_end.close()
                message = "{0} requires the ssh command: install the OpenSSH client".format(
                    endpoint.text
                )
                raise ApiError(
                    "invalid_argument", message, field="endpoint", try_next_endpoint=True
                ) from error
            except (ValueError, OSError) as error:
                local_end.close()
                stderr_file.seek(0)
                raise _ssh_error(endpoint, stderr_file.read().decode("utf-8", "replace"), error) from error
            except BaseException:
                local_end.close()
                raise
        local_end.settimeout(self.timeout)
        self.sock = local_end


def _read_greeting(local_end):
    """Read the relay's greeting and return its errno, which is 0 if the remote socket is open."""
    greeting, number = Greeting(), None
    while number is None:
        number = greeting.feed(local_end.recv(1))
    return number


def _socket_error(endpoint, number):
    """Return the ApiError for a remote socket that cannot be opened."""
    if number in (errno.EACCES, errno.EPERM):
        message = "{0}: the remote user has no permission to open {1}: add the user to group blixard".format(
            endpoint.text, endpoint.path
        )
        return ApiError("permission_denied", message, endpoint=endpoint.text, try_next_endpoint=True)
    message = "{0} cannot open {1}: {2}; is blixardd running on that host?".format(
        endpoint.text, endpoint.path, os.strerror(number)
    )
    return ApiError(
        "unavailable", message, endpoint=endpoint.text, try_next_endpoint=True, transient=True
    )


def _ssh_error(endpoint, stderr, error):
    """Return the ApiError for an ssh process that exited before the greeting, based on its stderr."""
    lines = [line.strip() for line in stderr.splitlines() if line.strip()]
    if not lines:
        return connection_error(error, endpoint.text)
    message = "ssh to {0} failed: {1}".format(endpoint.text, lines[-1])
    refused = any(words in stderr for words in _AUTHENTICATION_ERRORS)
    return ApiError(
        "unauthenticated" if refused else "unavailable",
        message,
        endpoint=endpoint.text,
        try_next_endpoint=True,
        transient=not refused,
    )
