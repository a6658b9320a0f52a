"""``blixard token``: manages API tokens for the TLS endpoints."""

from __future__ import annotations

import re
import time
from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.views.records import format_time, session_table, token_state, token_table
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code

_ID = re.compile(r"[0-9a-f]{12}")
_USAGE_NOTE = """\
note: this token is shown once; it grants the role {role}{until}. To use it from another machine:
  export BLIXARD_ENDPOINT=https://{host}:8001
  export BLIXARD_TOKEN=TOKEN
  export BLIXARD_CA_FILE=CA_CERTIFICATE   # a copy of the node's /var/lib/blixard/ca.pem"""


Delegated = Annotated[
    bool,
    typer.Option(
        "--delegated",
        help="With --tenant: let the role admin create and revoke tokens for these tenants, "
        "and the role auditor read their audit records.",
    ),
]


@command("token create")
async def create(
    session: Session,
    name: Annotated[
        str,
        typer.Option(metavar="NAME", help="Name of the user or program that will use the token."),
    ],
    role: Annotated[Role, typer.Option(help="Role that determines the permissions.")],
    ttl: Annotated[
        int | None,
        typer.Option(
            parser=seconds,
            metavar="TIME",
            help="Lifetime of the token, such as 12h or 30d. Default: no expiry.",
        ),
    ] = None,
    tenant: Annotated[
        list[str] | None,
        typer.Option(metavar="TENANT", help="Restrict the token to this tenant. Repeatable."),
    ] = None,
    delegated: Delegated = False,
) -> None:
    """Create an API token.

    The token is printed once, to standard output.

    Examples:
        blixard token create --name ci --role operator --ttl 30d
        blixard token create --name acme-ci --role operator --tenant acme
    """
    warn_if_no_expiry(session, ttl)
    text = await session.client.create_token(
        name, role, ttl_seconds=ttl or 0, tenants=tenant or (), delegated=delegated
    )
    session.show({"name": name, "role": role.value, "token": text}, lambda: f"{text}\n")
    host = session.client.addresses[0].host or "NODE"
    until = f" until {format_time(_now_ms() + ttl * 1000)}" if ttl else ""
    session.print_note(_USAGE_NOTE.format(role=role.value, host=host, until=until))


@command("token list", watchable=True)
async def list_(
    session: Session,
    all_: Annotated[
        bool, typer.Option("--all", help="Include revoked and expired tokens.")
    ] = False,
) -> None:
    """List API tokens and client certificates.

    The secrets are not stored, so they cannot be shown.

    Examples:
        blixard token list --all
    """
    now_ms, tokens = _now_ms(), await session.client.tokens()
    if not all_:
        tokens = tuple(token for token in tokens if token_state(token, now_ms) == "active")
    session.show_list(tokens, [token.id for token in tokens], lambda: token_table(tokens, now_ms))


@command("token sessions")
async def sessions(session: Session) -> None:
    """List the web UI's sessions and unused sign-in links.

    To end a session, pass its ID to 'blixard token revoke'.

    Examples:
        blixard token sessions
    """
    found = await session.client.sessions()
    session.show_list(found, [entry.id for entry in found], lambda: session_table(found))


@command("token revoke", prompt="Revoke token {which}")
async def revoke(
    session: Session,
    which: Annotated[
        str, typer.Argument(metavar="TOKEN", help="ID or name from 'blixard token list'.")
    ],
) -> None:
    """Revoke an API token, a client certificate or a session.

    The revocation takes effect immediately. Browser sessions that were opened with a token end too.

    Examples:
        blixard token revoke ci --yes
    """
    revoked = await session.client.revoke_token(await _resolve_id(session, which))
    session.show_result(revoked, f"{revoked.id} ({revoked.name}) is revoked")


def warn_if_no_expiry(session: Session, ttl: int | None) -> None:
    """Warn that ``--ttl 0`` means no expiry, not immediate expiry."""
    if ttl == 0:
        session.print_warning(
            "blixard: warning: --ttl 0 is the same as no --ttl: the credential stays valid "
            "until it is revoked"
        )


async def _resolve_id(session: Session, id_or_name: str) -> str:
    """Return a token's ID, given the ID itself or the name of an active token.

    :raises BlixardError: NOT_FOUND.
    """
    if _ID.fullmatch(id_or_name):
        return id_or_name
    for known in await session.client.tokens():
        if known.name == id_or_name and token_state(known, _now_ms()) == "active":
            return known.id
    raise BlixardError(Code.NOT_FOUND, f"there is no active token named {id_or_name}", field="name")


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
