"""``blixard cert create``: issues a client certificate for a user or a program."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import typer

from blixard.cli.access.token import Delegated, warn_if_no_expiry
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.model.cluster import Role


@command("cert create")
async def create(
    session: Session,
    file: Annotated[
        Path, typer.Argument(metavar="FILE", help="New file for the key and the certificate (PEM).")
    ],
    name: Annotated[
        str,
        typer.Option(
            metavar="NAME", help="Name of the user or program that will use the certificate."
        ),
    ],
    role: Annotated[Role, typer.Option(help="Role that determines the permissions.")],
    ttl: Annotated[
        int | None,
        typer.Option(
            parser=seconds,
            metavar="TIME",
            help="Lifetime of the certificate, such as 12h or 30d. Default: until the cluster's "
            "CA expires.",
        ),
    ] = None,
    tenant: Annotated[
        list[str] | None,
        typer.Option(metavar="TENANT", help="Restrict the certificate to this tenant. Repeatable."),
    ] = None,
    delegated: Delegated = False,
) -> None:
    """Create a client certificate for HTTPS and QUIC.

    A client certificate replaces an API token. Use it with BLIXARD_CERT_FILE=FILE or 'curl --cert
    FILE'. List and revoke it with 'blixard token'.

    Examples:
        blixard cert create ci.pem --name ci --role operator --ttl 30d
    """
    warn_if_no_expiry(session, ttl)
    try:
        target = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except OSError as error:
        raise typer.BadParameter(f"{file}: {error.strerror}", param_hint="FILE") from error
    with os.fdopen(target, "wb") as opened:
        try:
            pem = await session.client.create_certificate(
                name, role, ttl_seconds=ttl or 0, tenants=tenant or (), delegated=delegated
            )
        except BaseException:
            file.unlink()
            raise
        opened.write(pem)
    session.show_result(
        {"name": name, "file": str(file)}, f"the certificate of {name} is saved to {file}"
    )
