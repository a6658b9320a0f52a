"""Makes the sign-in calls of the web UI against a daemon, as the page does."""

from __future__ import annotations

import json
import ssl
from http.client import HTTPSConnection
from typing import Any

from blixard.client import Client
from blixard.model.errors import BlixardError, Code
from tests.support.programs.daemon import DaemonProcess


def session_call(
    daemon: DaemonProcess,
    path: str,
    body: object = None,
    *,
    token: str = "",
    source: str = "127.0.0.1",
) -> Any:
    """Call ``/session/PATH`` and return the reply, or raise the daemon's error.

    :param source: the loopback address to connect from. Failures are limited by address.
    """
    context = ssl.create_default_context(cafile=daemon.ca_file)
    connection = HTTPSConnection(daemon.ready["https"], context=context, source_address=(source, 0))
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    try:
        data = None if body is None else json.dumps(body)
        connection.request("GET" if body is None else "POST", f"/session/{path}", data, headers)
        reply = json.load(connection.getresponse())
    finally:
        connection.close()
    if error := reply.get("error"):
        raise BlixardError(Code(error["code"]), error["message"], reason=error.get("reason", ""))
    return reply


def redeem(daemon: DaemonProcess, link: str, *, source: str = "127.0.0.1") -> Any:
    """Open a sign-in link on a daemon, and return the new session."""
    return session_call(daemon, "link", {"code": link.partition("?code=")[2]}, source=source)


def token_client(daemon: DaemonProcess, token: str) -> Client:
    """Return a client that uses a token over HTTPS."""
    return Client(daemon.https_endpoint, token=token, ca_file=daemon.ca_file)
