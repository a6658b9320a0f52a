"""The settings and secrets of notification targets, and test messages to real servers."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.notification import NotificationTargetSpec, SmtpSecurity, TargetType
from blixard.services.registry import validate_request
from blixard.state import codec
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.notifications import (
    DELETE,
    LIST,
    PASSWORD,
    SET,
    TEST,
    UNKNOWN_RECIPIENT,
    URL_TOKEN,
    MailServer,
    WebhookServer,
)
from tests.support.security.certificates import certificates
from tests.support.storage.file_contents import file_contents

MAIL = NotificationTargetSpec(
    name="mail", smtp_host="127.0.0.1", sender="a@example.com", recipients=("b@example.com",)
)
HOOK = NotificationTargetSpec(name="hook", type=TargetType.WEBHOOK)


async def error_of_test_message(
    node: InProcessNode, request: r.SetNotificationTargetRequest
) -> str:
    """Set a target, send a test message, and return the error, or ''."""
    await node.call(SET, request)
    try:
        await node.call(TEST, r.SendTestNotificationRequest(name=request.spec.name))
    except BlixardError as error:
        assert "secret" not in error.message
        return error.message
    return ""


@pytest.mark.parametrize("security", [SmtpSecurity.STARTTLS, SmtpSecurity.TLS])
async def test_mail_needs_a_trusted_certificate_and_the_right_password(
    empty: InProcessNode, security: SmtpSecurity
) -> None:
    pki = certificates()
    with MailServer(security, pki.server_context()) as mail:
        assert "certificate is not trusted" in await error_of_test_message(empty, mail.request())
        trusting = mail.request(ca_certificate=pki.ca.decode())
        wrong = replace(trusting, password="wrong-secret")
        assert "refused the login (535)" in await error_of_test_message(empty, wrong)
        assert not await error_of_test_message(empty, trusting)
    (message,) = [message for message in mail.messages if "test message" in message["Subject"]]
    assert (message["To"], message.get_content_type()) == ("ops@example.com", "text/plain")


async def test_mail_errors_name_the_cause(empty: InProcessNode, mail: MailServer) -> None:
    for overrides, cause in (
        ({"smtp_security": SmtpSecurity.STARTTLS}, "STARTTLS"),
        ({"smtp_security": SmtpSecurity.TLS}, "TLS handshake"),
        ({"recipients": (UNKNOWN_RECIPIENT,)}, "550 no such user"),
    ):
        assert cause in await error_of_test_message(empty, mail.request(**overrides))
    assert not mail.messages
    partly = mail.request(recipients=("ops@example.com", UNKNOWN_RECIPIENT))
    assert f"recipients {UNKNOWN_RECIPIENT}" in await error_of_test_message(empty, partly)


async def test_webhook_needs_a_trusted_certificate_and_follows_no_redirect(
    empty: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    pki = certificates()
    with WebhookServer(pki.server_context()) as hook:
        assert "certificate is not trusted" in await error_of_test_message(empty, hook.request())
        trusting = hook.request(ca_certificate=pki.ca.decode())
        trusting = replace(trusting, headers={"Authorization": "Bearer header-secret"})
        assert not await error_of_test_message(empty, trusting)
        assert hook.requests[-1][1]["Authorization"] == "Bearer header-secret"
        for hook.status, cause in ((307, "redirect (307)"), (500, "HTTP status 500")):
            assert cause in await error_of_test_message(empty, trusting)
        assert {path for path, _ in hook.requests} == {f"/hooks/{URL_TOKEN}"}
        hook.answering.clear()
        monkeypatch.setattr("blixard.notifications.sending.TIMEOUT_SECONDS", 0.2)
        assert "not answered in time" in await error_of_test_message(empty, trusting)


async def test_secrets_are_stored_encrypted_and_never_shown(
    empty: InProcessNode, mail: MailServer, hook: WebhookServer
) -> None:
    requests = (
        mail.request(username="u", smtp_security=SmtpSecurity.STARTTLS),
        replace(hook.request(), headers={"X-Key": "header-secret"}),
    )
    shown = [requests, *[await empty.call(SET, request) for request in requests]]
    await empty.call(TEST, r.SendTestNotificationRequest(name="hook"))
    listed = await empty.call(LIST, r.ListNotificationTargetsRequest())
    assert (listed.targets[0].destination, listed.targets[0].header_names) == (
        hook.origin,
        ("X-Key",),
    )
    exported = await empty.call("ClusterService/ExportPlaybook", r.ExportPlaybookRequest())
    await empty.stop()
    files = file_contents(empty.root).values()
    await empty.start()

    stored = b"".join((*files, codec.encode(empty.state), repr((shown, listed, exported)).encode()))
    assert b"notification-target/hook" in stored and b"SendTestNotification" in stored
    for secret in (PASSWORD, URL_TOKEN, "header-secret"):
        assert secret.encode() not in stored
    assert empty.state.secret_keys()


async def test_stored_secrets_are_kept_only_for_the_same_server(
    empty: InProcessNode, mail: MailServer
) -> None:
    request = mail.request(username="u", smtp_security=SmtpSecurity.STARTTLS)
    assert (await empty.call(SET, replace(request, dry_run=True))).changed
    assert not empty.state.notifications.targets
    assert (await empty.call(SET, request)).secrets_changed
    for same in (request, replace(request, password="")):
        assert not (await empty.call(SET, same)).changed
    spec = replace(request.spec, recipients=("new@example.com",))
    reply = await empty.call(SET, r.SetNotificationTargetRequest(spec=spec))
    assert (reply.changed, reply.secrets_changed) == (True, False)
    with pytest.raises(BlixardError, match="settings of the connection"):
        await empty.call(SET, r.SetNotificationTargetRequest(spec=replace(spec, smtp_port=1)))


@pytest.mark.parametrize(
    "caller", [{"role": Role.OPERATOR}, {"role": Role.AUDITOR}, {"tenants": ("acme",)}]
)
async def test_only_administrators_manage_targets(
    empty: InProcessNode, hook: WebhookServer, caller: dict[str, Any]
) -> None:
    for key, request in (
        (SET, hook.request()),
        (LIST, r.ListNotificationTargetsRequest()),
        (TEST, r.SendTestNotificationRequest(name="hook")),
        (DELETE, r.DeleteNotificationTargetRequest(name="hook")),
    ):
        with pytest.raises(BlixardError) as denied:
            await empty.call(key, request, **caller)
        assert denied.value.code is Code.PERMISSION_DENIED


@pytest.mark.parametrize(
    ("spec", "secrets", "field"),
    [
        (replace(MAIL, sender="a@example.com\r\nBcc: c@example.com"), {}, "spec.sender"),
        (replace(MAIL, sender="=?utf-8?q?=0A?=@example.com"), {}, "spec.sender"),
        (replace(MAIL, recipients=("a@example.com, b@example.com",)), {}, "spec.recipients"),
        (replace(MAIL, recipients=()), {}, "spec.recipients"),
        (replace(MAIL, smtp_host="127.0.0.1:25"), {}, "spec.smtp_host"),
        (replace(MAIL, username="u", smtp_security=SmtpSecurity.NONE), {}, "spec.smtp_security"),
        (MAIL, {"password": "a-secret"}, "spec.username"),
        (MAIL, {"url": "http://127.0.0.1/secret"}, "url"),
        (HOOK, {"url": "file:///secret"}, "url"),
        (HOOK, {"url": "http://127.0.0.1:secret/"}, "url"),
        (HOOK, {"url": "http://127.0.0.1/secret\nHost: b"}, "url"),
        (HOOK, {"url": "http://127.0.0.1/", "headers": {"A": "secret\r\nB: c"}}, "headers"),
        (HOOK, {"url": "http://127.0.0.1/", "headers": {"Bearer secret": "a"}}, "headers"),
        (HOOK, {"url": "http://127.0.0.1/", "headers": {"host": "secret"}}, "headers"),
        (HOOK, {"headers": {"A": "secret"}}, "url"),
        (replace(HOOK, sender="a@example.com"), {}, "spec.sender"),
    ],
)
def test_invalid_settings_are_refused_without_repeating_a_secret(
    spec: NotificationTargetSpec, secrets: dict[str, Any], field: str
) -> None:
    with pytest.raises(BlixardError) as refused:
        validate_request(r.SetNotificationTargetRequest(spec=spec, **secrets))
    assert refused.value.field == field and "secret" not in refused.value.message


async def test_the_export_declares_targets_with_variables_for_their_secrets(
    empty: InProcessNode, mail: MailServer, hook: WebhookServer
) -> None:
    async def export(**caller: Any) -> r.ExportPlaybookReply:
        request = r.ExportPlaybookRequest()
        return await empty.call("ClusterService/ExportPlaybook", request, **caller)

    assert "notification" not in str(await export(role=Role.OPERATOR))
    await empty.call(SET, mail.request(username="u", smtp_security=SmtpSecurity.TLS))
    await empty.call(SET, replace(hook.request(), headers={"X-Key": "header-secret"}))
    exported = await export()
    assert set(exported.variables) == {
        "notification_hook_url",
        "notification_hook_headers",
        "notification_mail_password",
    }
    assert "smtp_security: tls" in exported.playbook
    limited = await export(role=Role.OPERATOR)
    assert "example.com" not in limited.playbook
    assert any("no notification targets" in warning for warning in limited.warnings)
