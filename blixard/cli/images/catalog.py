"""``blixard image``: lists the image catalogue, and pulls images from it."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.progress import step_bar
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.images.import_ import follow_import, format_result
from blixard.model.image import CPU_LEVEL_KEY, DEFAULT_USER_KEY, MIN_MEMORY_KEY
from blixard.model.requests import ImageReply


@command("image catalog")
async def catalog(session: Session) -> None:
    """List the images that can be pulled by name.

    Examples:
        blixard image catalog
    """
    entries = await session.client.image_catalog()
    header = ("IMAGE", "URL", "USER", "CPU", "MIN MEMORY (MiB)")
    keys = (DEFAULT_USER_KEY, CPU_LEVEL_KEY, MIN_MEMORY_KEY)
    rows = [
        (entry.reference, entry.url, *(entry.metadata.get(key, "-") for key in keys))
        for entry in entries
    ]
    session.show_list(entries, [row[0] for row in rows], lambda: table(header, rows))


@command("image pull")
async def pull(
    session: Session,
    reference: Annotated[
        str, typer.Argument(metavar="NAME:VERSION", help="An entry of the image catalogue.")
    ],
    refresh: Annotated[
        bool,
        typer.Option(
            "--refresh", help="If the vendor has a new file, import it as a dated version."
        ),
    ] = False,
) -> None:
    """Import an image from the catalogue for all tenants.

    An existing image is never replaced. 'blixard vm create' pulls a missing image automatically.

    Examples:
        blixard image pull debian:13
        blixard image pull debian:13 --refresh
    """
    reply = await pull_with_progress(session, reference, refresh=refresh)
    assert reply.image is not None
    session.show_result(reply, format_result(f"{reply.image.name}:{reply.image.version}", reply))


async def pull_with_progress(
    session: Session, reference: str, *, refresh: bool = False
) -> ImageReply:
    """Pull an image, and show a progress bar meanwhile."""
    name, _, version = reference.partition(":")
    if not version:
        raise typer.BadParameter(
            f"{reference!r} has no version; see blixard image catalog", param_hint="NAME:VERSION"
        )
    with step_bar(reference, quiet=session.settings.quiet) as report:
        items = session.client.pull_image(name, version, refresh=refresh)
        return await follow_import(items, report)
