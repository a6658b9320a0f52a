"""``blixard cert create``: issues a client certificate for a user or a program."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import typer

from blixard.cli.access.token import Delegated, warn_of_no_end
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.model.cluster import Role


def add_to(app: typer.Typer) -> None:
    """Add the command to ``blixard cert``."""
    command(app, "create")(create)


async def create(
    session: Session,
    file: Annotated[
        Path, typer.Argument(metavar="FILE", help="Where to write key and certificate (PEM).")
    ],
    name: Annotated[str, typer.Option(metavar="NAME", help="Who or what will use it.")],
    role: Annotated[Role, typer.Option(help="What it may do.")],
    ttl: Annotated[
        int | None,
        typer.Option(
            parser=seconds,
            metavar="TIME",
            help="How long it is valid: 12h, 30d. Default: as long as the cluster's CA.",
        ),
    ] = None,
    tenant: Annotated[
        list[str] | None,
        typer.Option(metavar="TENANT", help="It acts for this one alone; repeatable."),
    ] = None,
    delegated: Delegated = False,
) -> None:
    """Create a certificate to call by over HTTPS and QUIC, in place of an API token.

    It is listed and revoked with the tokens.
    Use it as in: export BLIXARD_CERT_FILE=FILE; or curl --cert FILE
    """
    warn_of_no_end(session, ttl)
    try:
        target = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except OSError as error:
        raise typer.BadParameter(f"{file}: {error.strerror}", param_hint="FILE") from error
    with os.fdopen(target, "wb") as opened:
        try:
            made = await session.client.create_certificate(
                name, role, ttl_seconds=ttl or 0, tenants=tenant or (), delegated=delegated
            )
        except BaseException:
            file.unlink()
            raise
        opened.write(made)
    session.result({"name": name, "file": str(file)}, f"{file} is the certificate of {name}")
