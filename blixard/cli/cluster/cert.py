"""``blixard cert``: shows and renews node certificates, and shows the CA certificate."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import Annotated

import typer

from blixard.cli.base.failures import FAILED
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.cli.views.records import format_time
from blixard.model.errors import BlixardError
from blixard.model.requests import MemberCertificateReply

MAX_CONCURRENCY = 16
TIMEOUT_SECONDS = 10.0

Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the node. Default: the connected node.")
]


@command("cert show")
async def show(
    session: Session,
    name: Name = "",
    everybody: Annotated[
        bool,
        typer.Option(
            "--all", help="Show all nodes. The exit code is 1 if a node does not respond."
        ),
    ] = False,
) -> None:
    """Show a node's certificate and the CA certificate.

    The output includes names, fingerprints and validity periods. The command also works without
    quorum.

    Examples:
        blixard cert show --all
    """
    if everybody:
        if name:
            raise typer.BadParameter("cannot be combined with NAME", param_hint="--all")
        await _show_all(session)
        return
    session.member = name
    reply = await session.client.member_certificate(name)
    session.show(
        reply,
        lambda: f"{reply.name}\n" if session.settings.quiet else _details(reply),
    )


@command("cert renew")
async def renew(session: Session, name: Name = "") -> None:
    """Renew a node's certificate now.

    No connection is interrupted. Nodes also renew their certificates automatically before they
    expire.

    Examples:
        blixard cert renew node2
    """
    session.member = name
    reply = await session.client.renew_certificate(name)
    until = format_time(reply.certificate.not_after_ms)
    session.show_result(reply, f"{reply.name} has a new certificate, valid until {until}")


async def _show_all(session: Session) -> None:
    names = [member.name for member in (await session.client.members()).members]
    slots = asyncio.Semaphore(MAX_CONCURRENCY)

    async def fetch_certificate(name: str) -> MemberCertificateReply | BlixardError:
        async with slots:
            try:
                return await session.client.member_certificate(
                    name, timeout_seconds=TIMEOUT_SECONDS
                )
            except BlixardError as error:
                return error

    answers = await asyncio.gather(*map(fetch_certificate, names))
    replies = [reply for reply in answers if isinstance(reply, MemberCertificateReply)]
    session.show_list(replies, [reply.name for reply in replies], lambda: _table(replies))
    for name, answer in zip(names, answers, strict=True):
        if isinstance(answer, BlixardError):
            session.print_warning(f"{name} did not respond: {answer.message}")
    if len(replies) < len(names):
        raise typer.Exit(FAILED)


def _details(reply: MemberCertificateReply) -> str:
    certificate, ca = reply.certificate, reply.ca
    member = pairs(
        (
            ("member", reply.name),
            ("number", str(reply.id)),
            ("peer id", reply.peer_id or "none yet"),
            ("names", ", ".join(certificate.names)),
            ("serial", certificate.serial),
            ("sha256", certificate.sha256),
            ("valid from", format_time(certificate.not_before_ms)),
            ("valid until", format_time(certificate.not_after_ms)),
            ("next renewal", _format_renewal_time(reply)),
        )
    )
    authority = pairs(
        (
            ("ca sha256", ca.sha256),
            ("valid until", format_time(ca.not_after_ms)),
            ("ca key", "on this node" if reply.has_ca_key else "on the voters"),
        )
    )
    return f"{member}\n{authority}"


def _table(replies: Iterable[MemberCertificateReply]) -> str:
    headers: Sequence[str] = (
        "NAME",
        "VALID UNTIL",
        "RENEWED FROM",
        "CA KEY",
        "SHA256",
        "CA SHA256",
    )
    rows = (
        (
            reply.name,
            format_time(reply.certificate.not_after_ms),
            _format_renewal_time(reply),
            "yes" if reply.has_ca_key else "no",
            reply.certificate.sha256[:16],
            reply.ca.sha256[:16],
        )
        for reply in replies
    )
    return table(headers, rows)


def _format_renewal_time(reply: MemberCertificateReply) -> str:
    return format_time(reply.renews_at_ms) or "never: the CA expires at the same time"
