"""A real SMTP server and a webhook server on loopback. Each server runs in its own thread."""

from __future__ import annotations

import email
import email.policy
import json
import socket
import ssl
import threading
from collections.abc import Callable
from email.message import EmailMessage
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session

from blixard.model import requests as r
from blixard.model.notification import NotificationTargetSpec, SmtpSecurity, TargetType

SET = "NotificationService/SetNotificationTarget"
LIST = "NotificationService/ListNotificationTargets"
TEST = "NotificationService/SendTestNotification"
DELETE = "NotificationService/DeleteNotificationTarget"
USERNAME, PASSWORD = "blixard", "smtp-secret"
URL_TOKEN = "url-secret"
UNKNOWN_RECIPIENT = "nobody@example.com"

_TIMERS_MODULE = "blixard.reconcile.notifications.timers"
_SHORT_TIMERS = {
    "TICK_SECONDS": 0.05,
    "CHECK_SECONDS": 0.2,
    "APPEAR_SECONDS": 0.1,
    "CLEAR_SECONDS": 0.5,
    "NO_QUORUM_SECONDS": 8.0,
    "GROUP_SECONDS": 0.5,
    "RETRY_SECONDS": 0.1,
    "RETRY_SECONDS_MAX": 0.5,
}
FAST_NOTIFICATIONS = f"import {_TIMERS_MODULE} as timers\nvars(timers).update({_SHORT_TIMERS})\n"
"""A daemon's prelude."""


def shorten_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Apply the timers of `FAST_NOTIFICATIONS` to this process."""
    for name, seconds in _SHORT_TIMERS.items():
        monkeypatch.setattr(f"{_TIMERS_MODULE}.{name}", seconds)


class MailServer:
    """With `tls`, the server requires a login. `refusal` is the reply to every mail, if set."""

    def __init__(
        self, security: SmtpSecurity = SmtpSecurity.NONE, tls: ssl.SSLContext | None = None
    ) -> None:
        self.messages: list[EmailMessage] = []
        self.client_names: list[str | None] = []
        self.refusal = ""
        self.size_max = 1 << 20
        self._security, self._needs_login = security, tls is not None
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]
        self._controller = Controller(
            self,
            hostname="127.0.0.1",
            port=self.port,
            server_hostname="mail.test",
            ready_timeout=60,
            ssl_context=tls if security is SmtpSecurity.TLS else None,
            tls_context=tls if security is SmtpSecurity.STARTTLS else None,
            authenticator=self._authenticate,
            # aiosmtpd recognizes only STARTTLS as encryption.
            auth_require_tls=security is not SmtpSecurity.TLS,
        )

    def __enter__(self) -> Self:
        self._controller.start()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._controller.stop()

    def spec(self, name: str = "mail", **overrides: Any) -> NotificationTargetSpec:
        fields = {
            "smtp_host": "127.0.0.1",
            "smtp_port": self.port,
            "smtp_security": self._security,
            "username": USERNAME if self._needs_login else "",
            "sender": "blixard@example.com",
            "recipients": ("ops@example.com",),
        }
        return NotificationTargetSpec(name=name, **(fields | overrides))

    def request(self, name: str = "mail", **overrides: Any) -> r.SetNotificationTargetRequest:
        spec = self.spec(name, **overrides)
        return r.SetNotificationTargetRequest(spec=spec, password=PASSWORD if spec.username else "")

    async def handle_RCPT(
        self, server: SMTP, session: Session, envelope: Envelope, address: str, options: list[str]
    ) -> str:
        if address == UNKNOWN_RECIPIENT:
            return "550 no such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:
        if self._needs_login and not session.authenticated:
            return "530 log in first"
        if self.refusal:
            return self.refusal
        if len(envelope.content) > self.size_max:
            return "552 message too large"
        self.client_names.append(session.host_name)
        self.messages.append(
            email.message_from_bytes(envelope.content, policy=email.policy.default)
        )
        return "250 OK"

    def _authenticate(
        self, server: SMTP, session: Session, envelope: Envelope, method: str, login: LoginPassword
    ) -> AuthResult:
        return AuthResult(success=login == (USERNAME.encode(), PASSWORD.encode()), handled=False)


class WebhookServer:
    """Answers with `status`. `messages` has the accepted bodies, and `requests` all requests."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self.messages: list[dict[str, Any]] = []
        self.requests: list[tuple[str, dict[str, str]]] = []
        self.status = 200
        self.accepts: Callable[[dict[str, Any]], bool] = lambda body: True
        """Other bodies get the status 400. A body of plain text is passed as the field `text`."""
        self.answering = threading.Event()
        """While this event is clear, the server hangs."""
        self.answering.set()
        owner = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                text = self.rfile.read(int(self.headers["Content-Length"])).decode()
                body = (
                    json.loads(text) if "json" in self.headers["Content-Type"] else {"text": text}
                )
                owner.requests.append((self.path, dict(self.headers)))
                owner.answering.wait()
                if (status := owner.status if owner.accepts(body) else 400) < 300:
                    owner.messages.append(body)
                self.send_response(status)
                self.send_header("Location", "/elsewhere")
                self.end_headers()

            def log_message(self, *_arguments: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        if tls is not None:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.origin = f"{'https' if tls else 'http'}://127.0.0.1:{self._server.server_port}"
        self.url = f"{self.origin}/hooks/{URL_TOKEN}"

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_exc: object) -> None:
        self.answering.set()
        self._server.shutdown()
        self._server.server_close()

    @property
    def events(self) -> list[dict[str, Any]]:
        """The events of all accepted messages."""
        return [event for message in self.messages for event in message["events"]]

    def spec(self, name: str = "hook", **overrides: Any) -> NotificationTargetSpec:
        return NotificationTargetSpec(name=name, type=TargetType.WEBHOOK, **overrides)

    def request(self, name: str = "hook", **overrides: Any) -> r.SetNotificationTargetRequest:
        return r.SetNotificationTargetRequest(spec=self.spec(name, **overrides), url=self.url)
