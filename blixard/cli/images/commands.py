"""``blixard image``: lists, shows, exports, verifies and deletes images."""

from __future__ import annotations

from contextlib import aclosing
from pathlib import Path
from typing import Annotated

import typer

from blixard.cli.base.completion import image_references
from blixard.cli.base.options import TenantFilter, command
from blixard.cli.base.ownership import IfTenant, require_tenant
from blixard.cli.base.parallel import raise_if_any_failed, run_concurrently
from blixard.cli.base.progress import transfer_bar
from blixard.cli.base.session import Session
from blixard.cli.base.values import split_image_reference
from blixard.cli.images.replicas import Reference, resolve_image
from blixard.cli.views.records import image_details, image_table
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Placing
from blixard.model.requests import ImageTransfer
from blixard.model.syntax import validate
from blixard.model.syntax.sizes import format_bytes


@command("image list", watchable=True)
async def list_(
    session: Session,
    name: Annotated[
        str, typer.Option(metavar="NAME", help="List only the versions of this image.")
    ] = "",
    tenant: TenantFilter = "",
) -> None:
    """List images: first the disk images, then the ISO files.

    Examples:
        blixard image list --name debian
    """
    images = await session.client.images(name=name, tenant=tenant)
    names = [f"{image.name}:{image.version}" for image in images]
    session.show_list(images, names, lambda: image_table(images))


@command("image show")
async def show(session: Session, reference: Reference) -> None:
    """Show the details of an image.

    Examples:
        blixard image show debian:12
    """
    session.image = reference
    name, _, version = reference.partition(":")
    image = await session.client.image(name, version=version)
    pending: tuple[ImageTransfer, ...] = ()
    if image.placing != Placing() or image.damaged_on:
        reply = await session.client.image_transfers(name, version=image.version)
        pending = tuple(transfer for transfer in reply.transfers if transfer.reason)
    session.show(image, lambda: image_details(image, pending))


@command("image export")
async def export(
    session: Session,
    reference: Reference,
    file: Annotated[Path, typer.Argument(metavar="FILE", help="The file to write.")],
    force: Annotated[bool, typer.Option("--force", help="Overwrite FILE if it exists.")] = False,
) -> None:
    """Export an image to a local file.

    The file appears only after its checksum has been verified.

    Examples:
        blixard image export debian:12 debian.qcow2
    """
    name, version = await resolve_image(session, reference)
    with transfer_bar(session.image, quiet=session.settings.quiet) as report:
        image = await session.client.export_image(
            name, version, file, overwrite=force, progress=report
        )
    size = format_bytes(image.size_bytes)
    session.show_result(
        image, f"{session.image} is exported to {file} ({size}, sha256 {image.sha256})"
    )


@command("image verify")
async def verify(
    session: Session,
    reference: Annotated[
        str,
        typer.Argument(
            metavar="NAME[:VERSION]",
            help="The image to verify.",
            autocompletion=image_references,
        ),
    ] = "",
    all_: Annotated[bool, typer.Option("--all", help="Verify every image in the cluster.")] = False,
) -> None:
    """Check the images on a node against their checksums.

    The exit code is 1 if an image is damaged. No new VM starts from a damaged replica (a node's
    copy of the image). The node repairs its replica from another node. If no node has an intact
    replica, import the same file again.

    Examples:
        blixard image verify debian:12
        blixard image verify --all
    """
    if bool(reference) == all_:
        raise typer.BadParameter("give either an image or --all", param_hint="NAME[:VERSION]")
    if all_:
        # Images with the same content need to be verified only once.
        known = {image.sha256: image for image in await session.client.images()}
        names = sorted(f"{image.name}:{image.version}" for image in known.values())
    else:
        await resolve_image(session, reference)
        names = [session.image]
    problems = {name: await _verify_image(session, name) for name in names}
    session.show_list(
        [{"image": name, "problem": problem} for name, problem in problems.items()],
        [name for name, problem in problems.items() if problem],
        lambda: "".join(
            f"{name} {f'is damaged: {problem}' if problem else 'is intact'}\n"
            for name, problem in problems.items()
        ),
    )
    if damaged_count := sum(map(bool, problems.values())):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"damaged images: {damaged_count} of {len(problems)}; they are repaired from nodes "
            "that have an intact replica. If no node has one, import the same file again",
        )


@command(
    "image delete",
    prompt="Delete image {references}",
    validate=lambda given: [split_image_reference(reference) for reference in given["references"]],
)
async def delete(
    session: Session,
    references: Annotated[
        list[str],
        typer.Argument(
            metavar="NAME:VERSION", help="The images to delete.", autocompletion=image_references
        ),
    ],
    if_tenant: IfTenant = "",
) -> None:
    """Delete images that no VM uses.

    An image that is in use does not prevent the deletion of the others.

    Examples:
        blixard image delete debian:11 --yes
    """
    parts = {reference: split_image_reference(reference) for reference in references}
    for name, version in parts.values() if if_tenant else ():
        image = await session.client.image(name, version=version)
        require_tenant(f"image {name}:{version}", image.tenant, if_tenant)
    if len(parts) == 1:
        session.image = references[0]
        reply = await session.client.delete_image(*parts[session.image])
        session.show_result(reply, f"{session.image} is deleted")
        return
    # Validate all names first, so that a syntax error cannot leave the deletion half done.
    for name, version in parts.values():
        validate.image_name(name)
        validate.image_version(version)
    sessions = {reference: session.for_vm("") for reference in parts}
    for reference, image_session in sessions.items():
        image_session.image = reference

    done, failed = await run_concurrently(
        sessions, lambda reference: session.client.delete_image(*parts[reference])
    )
    session.show_result(list(done.values()), *(f"{reference} is deleted" for reference in done))
    raise_if_any_failed(failed, list(parts))


async def _verify_image(session: Session, reference: str) -> str:
    """Verify an image, and return a description of its damage, or ''."""
    name, version = split_image_reference(reference)
    last = None
    with transfer_bar(reference, quiet=session.settings.quiet) as report:
        async with aclosing(session.client.verify_image(name, version)) as items:
            async for item in items:
                report(item.done_bytes, item.total_bytes)
                last = item
    if last is None or not last.done:
        raise BlixardError(Code.INTERNAL, f"the verification of {reference} ended without a result")
    return last.problem
