"""A node greets a mail server with a full name or an address literal."""

from __future__ import annotations

import ssl

import pytest

from blixard.model.notification import Event, EventType
from blixard.model.problem import Severity
from blixard.notifications.mail import ehlo_name, send_mail
from blixard.notifications.message import Message
from tests.support.notifications import MailServer


@pytest.mark.parametrize("name", ["n1", "localhost.localdomain", "10.0.0.1", "a_b.example", ""])
def test_address_replaces_a_name_that_is_not_fully_qualified(name: str) -> None:
    assert ehlo_name(name, "192.0.2.1") == "[192.0.2.1]"
    assert ehlo_name(name, "fe80::1%eth0") == "[IPv6:fe80::1]"


@pytest.mark.parametrize(("name", "sent"), [("n1", "[127.0.0.1]"), ("n1.example", "n1.example")])
async def test_server_receives_the_name(
    mail: MailServer, monkeypatch: pytest.MonkeyPatch, name: str, sent: str
) -> None:
    monkeypatch.setattr("socket.getfqdn", lambda: name)
    event = Event(EventType.PROBLEM, "vm/a", Severity.WARNING, summary="a problem")
    message = Message(cluster_id="c", node="n1", target="mail", events=(event,))
    assert await send_mail(mail.spec(), "", message, ssl.create_default_context()) == ""
    assert mail.client_names == [sent]
