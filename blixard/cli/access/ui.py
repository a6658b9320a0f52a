"""``blixard ui``: prints a one-time link that signs a browser in to the web UI."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.views.records import format_time
from blixard.model.cluster import Role


@command("ui")
async def ui(
    session: Session,
    role: Annotated[
        Role | None, typer.Option(help="Sign in with this role instead of your own.")
    ] = None,
    tenant: Annotated[
        list[str] | None,
        typer.Option(metavar="TENANT", help="Restrict the session to this tenant. Repeatable."),
    ] = None,
    valid_for: Annotated[
        int | None,
        typer.Option(
            parser=seconds,
            metavar="TIME",
            help="Time within which the link must be opened, at most 1h. Default: 60s.",
        ),
    ] = None,
    url: Annotated[
        str,
        typer.Option(
            "--url",
            metavar="URL",
            show_default=False,
            help="Address at which your browser reaches a node, such as https://localhost:8001 "
            "through an SSH tunnel.",
        ),
    ] = "",
) -> None:
    """Print a link that signs you in to the web UI.

    The link works once, and never gives more access than you have. See docs/guides/sign-in.md.

    Examples:
        blixard ui
        blixard ui --role viewer --tenant acme --valid-for 15m
    """
    link = await session.client.create_sign_in_link(
        role=role, tenants=tenant or (), valid_for_seconds=valid_for or 0, url=url
    )
    session.show(link, lambda: f"{link.url}\n")
    access = link.session.role.value
    if link.session.tenants:
        access += f" of {', '.join(link.session.tenants)}"
    session.print_note(
        f"note: this link signs one browser in as {link.session.name} ({access}). Open it before "
        f"{format_time(link.session.expires_at_ms)}."
    )
