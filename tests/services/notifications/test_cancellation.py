"""A delivery can be cancelled at any moment, so that the daemon can stop."""

from __future__ import annotations

import asyncio
import ssl

import pytest
from aiosmtplib.protocol import SMTPProtocol

from blixard.model.notification import Event, EventType
from blixard.model.problem import Severity
from blixard.notifications.mail import send_mail
from blixard.notifications.message import Message
from tests.support.notifications import MailServer


async def test_a_cancellation_that_arrives_with_a_reply_is_not_lost(
    mail: MailServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    request, receive = mail.request(), SMTPProtocol.data_received

    def receive_and_cancel(protocol: SMTPProtocol, data: bytes) -> None:
        receive(protocol, data)
        if data.startswith(b"354"):  # the reply to DATA
            sending.cancel()

    monkeypatch.setattr(SMTPProtocol, "data_received", receive_and_cancel)
    event = Event(EventType.PROBLEM, "vm/a", Severity.WARNING, summary="a problem")
    message = Message(cluster_id="c", node="n1", target="mail", events=(event,))
    tls = ssl.create_default_context(cadata=request.spec.ca_certificate or None)
    async with asyncio.TaskGroup() as group:
        sending = group.create_task(send_mail(request.spec, request.password, message, tls))
    assert sending.cancelled()
