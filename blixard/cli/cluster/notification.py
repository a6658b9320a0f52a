"""``blixard notification``: manages the mail addresses and webhooks that receive notifications."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

import typer
from msgspec import UNSET

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.base.values import text_file
from blixard.cli.views.records import format_time
from blixard.model.notification import (
    NotificationTarget,
    NotificationTargetSpec,
    SmtpSecurity,
    TargetType,
    WebhookFormat,
)
from blixard.model.problem import Severity
from blixard.model.requests import NotificationTargetReply

Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the notification target.")]
MinSeverity = Annotated[Severity, typer.Option(help="Send no events that are less severe.")]
CaCertificate = Annotated[
    str | None,
    typer.Option(
        "--server-ca-file",
        metavar="FILE",
        parser=text_file,
        help="Certificate to trust instead of the system's CAs.",
    ),
]


@command(
    "notification set-mail",
    option_groups={
        "Connection to the mail server": "--smtp-port --smtp-security --username --password-file "
        "--server-ca-file"
    },
)
async def set_mail(
    session: Session,
    name: Name,
    smtp_host: Annotated[
        str, typer.Option(metavar="HOST", help="Host name or IP address of the mail server.")
    ],
    sender: Annotated[str, typer.Option("--from", metavar="ADDRESS", help="Sender's address.")],
    recipients: Annotated[
        list[str], typer.Option("--to", metavar="ADDRESS", help="Recipient's address. Repeatable.")
    ],
    smtp_port: Annotated[
        int, typer.Option(metavar="NUMBER", help="Port. 0: 587 for starttls, 465 for tls, else 25.")
    ] = 0,
    smtp_security: Annotated[
        SmtpSecurity, typer.Option(help="Encryption of the connection.")
    ] = SmtpSecurity.STARTTLS,
    username: Annotated[str, typer.Option(metavar="NAME", help="Account on the server.")] = "",
    password: Annotated[
        str | None,
        typer.Option(
            "--password-file",
            metavar="FILE",
            parser=text_file,
            help="File with the account's password; - is standard input. Without this option, "
            "the stored password is kept if the settings of the connection stay the same.",
        ),
    ] = None,
    ca_certificate: CaCertificate = None,
    min_severity: MinSeverity = Severity.INFO,
) -> None:
    """Create a mail target, or replace all of its settings.

    Examples:
        blixard notification set-mail ops --smtp-host mail.example.com \\
        --username blixard --password-file password \\
        --from blixard@example.com --to ops@example.com
    """
    spec = NotificationTargetSpec(
        name=name,
        type=TargetType.MAIL,
        min_severity=min_severity,
        ca_certificate=ca_certificate or "",
        smtp_host=smtp_host,
        smtp_port=smtp_port,
        smtp_security=smtp_security,
        username=username,
        sender=sender,
        recipients=tuple(recipients),
    )
    password = (password or "").rstrip("\r\n")
    _show_saved(
        session, name, await session.client.set_notification_target(spec, password=password)
    )


@command("notification set-webhook")
async def set_webhook(
    session: Session,
    name: Name,
    url: Annotated[
        str | None,
        typer.Option(
            "--url-file",
            metavar="FILE",
            parser=text_file,
            help="File with the URL; - is standard input. Without this option, the stored URL "
            "and headers are kept.",
        ),
    ] = None,
    headers: Annotated[
        str | None,
        typer.Option(
            "--headers-file",
            metavar="FILE",
            parser=text_file,
            help="File with one HTTP header per line, as in 'Authorization: Bearer TOKEN'.",
        ),
    ] = None,
    format_: Annotated[
        WebhookFormat,
        typer.Option(
            "--format",
            metavar="FORMAT",
            help="Service behind the URL: slack, discord, teams, ntfy, gotify or pagerduty. json "
            "is Blixard's own format.",
        ),
    ] = WebhookFormat.JSON,
    routing_key: Annotated[
        str | None,
        typer.Option(
            "--routing-key-file",
            metavar="FILE",
            parser=text_file,
            help="File with PagerDuty's integration key. Give it together with --url-file.",
        ),
    ] = None,
    ca_certificate: CaCertificate = None,
    min_severity: MinSeverity = Severity.INFO,
) -> None:
    """Create a webhook target, or replace all of its settings.

    The URL and the headers are read from files, because they often contain a token, and other
    users of this host can see a command line.

    Examples:
        blixard notification set-webhook chat --url-file url --min-severity warning
        blixard notification set-webhook chat --url-file url --format discord
    """
    spec = NotificationTargetSpec(
        name=name,
        type=TargetType.WEBHOOK,
        format=UNSET if format_ is WebhookFormat.JSON else format_,
        min_severity=min_severity,
        ca_certificate=ca_certificate or "",
    )
    reply = await session.client.set_notification_target(
        spec,
        url=(url or "").strip(),
        headers=_parse_headers(headers or ""),
        routing_key=(routing_key or "").strip(),
    )
    _show_saved(session, name, reply)


@command("notification list", watchable=True)
async def list_(session: Session) -> None:
    """List the notification targets and their deliveries.

    Examples:
        blixard notification list
    """
    targets = await session.client.notification_targets()
    session.show_list(targets, [target.spec.name for target in targets], lambda: _table(targets))


@command("notification test")
async def test(
    session: Session,
    name: Name,
    node: Annotated[
        str,
        typer.Option(metavar="NAME", help="Node that sends. Default: the node that is contacted."),
    ] = "",
) -> None:
    """Check a notification target by sending a test message.

    The exit code is 0 only if the target has accepted the message. Any node may have to send
    notifications, so test each node.

    Examples:
        blixard notification test ops
        blixard notification test ops --node node2
    """
    sender = await session.client.send_test_notification(name, node=node)
    line = f"notification target {name} has accepted a test message from {sender}"
    session.show_result({"name": name, "node": sender}, line)


@command("notification delete")
async def delete(session: Session, name: Name) -> None:
    """Remove a notification target and its pending events.

    Examples:
        blixard notification delete chat
    """
    changed = await session.client.delete_notification_target(name)
    line = f"notification target {name} {'is deleted' if changed else 'does not exist'}"
    session.show_result({"name": name, "changed": changed}, line)


def _parse_headers(text: str) -> dict[str, str]:
    headers = {}
    for number, line in enumerate(text.splitlines(), start=1):
        name, colon, value = line.partition(":")
        if colon:
            headers[name.strip()] = value.strip()
        elif line.strip():
            raise typer.BadParameter(
                f"line {number} must have the form 'Name: value'", param_hint="--headers-file"
            )
    return headers


def _show_saved(session: Session, name: str, reply: NotificationTargetReply) -> None:
    result = f"saved: test it with 'blixard notification test {name}'"
    line = f"notification target {name} is {result if reply.changed else 'unchanged'}"
    session.show_result(reply, line)


def _table(targets: Iterable[NotificationTarget]) -> str:
    return table(
        ("NAME", "TYPE", "DESTINATION", "RECIPIENTS", "SEVERITY", "PENDING", "DELIVERED", "ERROR"),
        (
            (
                target.spec.name,
                (target.spec.format or target.spec.type).value,
                target.destination,
                ", ".join(target.spec.recipients),
                target.spec.min_severity.value,
                str(target.pending_events),
                format_time(target.delivered_at_ms) if target.delivered_at_ms else "",
                target.error,
            )
            for target in targets
        ),
    )
