"""``blixard image import``: imports from a file, standard input, the node's disk or a URL."""

from __future__ import annotations

import asyncio
import getpass
import os
import re
import signal
import sys
from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path
from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.progress import StepProgressCallback, step_bar
from blixard.cli.base.session import Session
from blixard.cli.base.values import mapping
from blixard.config.text_files import TooLarge, read_text
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.image import ImageFormat
from blixard.model.requests import ImageReply, ImportProgress
from blixard.model.syntax import checksums
from blixard.model.syntax.sizes import format_bytes
from blixard.model.syntax.text_files import NotText

PASSWORD_VARIABLE = "BLIXARD_SOURCE_PASSWORD"  # noqa: S105 - a variable name


@command(
    "image import",
    option_groups={
        "Image options": "--name --version --metadata --tenant",
        "Source options": "--on-node --checksum --format --user --header",
    },
)
async def import_(
    session: Session,
    name: Annotated[str, typer.Option(metavar="NAME", help="Name of the image.")],
    version: Annotated[str, typer.Option(metavar="VERSION", help="Version of the image.")],
    source: Annotated[
        str,
        typer.Argument(
            metavar="[FILE|URL|-]",
            help="A local file, an http, https or sftp URL, or - for standard input.",
        ),
    ] = "",
    on_node: Annotated[
        str,
        typer.Option(
            "--on-node",
            metavar="PATH",
            help="Import a file from the node's own file system instead.",
        ),
    ] = "",
    checksum: Annotated[
        str,
        typer.Option(
            "--checksum",
            "--sha256",
            "--sha512",
            metavar="SUM",
            help="Expected checksum of the file: a SHA-256 or SHA-512 hash, a line of "
            "SHA256SUMS or SHA512SUMS, or such a file. For a URL, it can also be the https "
            "address of such a file.",
        ),
    ] = "",
    format_: Annotated[
        ImageFormat | None,
        typer.Option("--format", help="Disk format of the image. Default: detected automatically."),
    ] = None,
    metadata: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY=VALUE", help="Metadata to store with the image. Repeatable."),
    ] = None,
    tenant: Annotated[
        str,
        typer.Option(
            metavar="TENANT",
            help="Owning tenant. All tenants can use the images of 'shared'. Default: your "
            "token's tenant, or 'default'.",
        ),
    ] = "",
    user: Annotated[
        str,
        typer.Option(
            metavar="NAME[:PASSWORD]",
            help="Credentials for the URL. If you omit the password, it is read from "
            f"{PASSWORD_VARIABLE} or prompted for.",
        ),
    ] = "",
    header: Annotated[
        list[str] | None,
        typer.Option(
            metavar="'NAME: VALUE'",
            help="HTTP header for the URL. Repeatable. @FILE reads one header per line, which "
            "keeps secrets out of ps.",
        ),
    ] = None,
) -> None:
    """Import a disk image from a file or URL.

    An image is immutable: its name and version always refer to the same content. The format can be
    raw, qcow2, vmdk, vdi, vhd or vhdx. The file can be compressed with xz, gzip, zstd or bzip2, or
    packed in a tar, zip or OVA archive. To resume an interrupted import, run the same command
    again.

    Examples:
        blixard image import debian.qcow2 --name debian --version 12.9
        blixard image import https://example.org/d.qcow2 --name d --version 1
    """
    if bool(source) == bool(on_node):
        raise typer.BadParameter(
            "give either a local FILE, a URL, or --on-node PATH", param_hint="FILE"
        )
    if (user or header) and not is_url(source):
        raise typer.BadParameter("valid only with a URL", param_hint="--user, --header")
    if source == "-" and sys.stdin.isatty():
        raise typer.BadParameter(
            "- requires a pipe or a file on standard input, not a terminal", param_hint="FILE"
        )
    session.image = f"{name}:{version}"
    metadata_pairs = mapping(metadata, "--metadata")
    checksum = await asyncio.to_thread(_resolve_checksum, checksum, _file_name(source or on_node))
    headers = await asyncio.to_thread(_parse_headers, header or [])
    username, password = _resolve_login(user)
    client = session.client
    with step_bar(session.image, quiet=session.settings.quiet) as report:
        if on_node:
            items = client.share_image(
                on_node,
                name,
                version,
                format=format_,
                checksum=checksum,
                metadata=metadata_pairs,
                tenant=tenant,
            )
            reply = await follow_import(items, report)
        elif is_url(source):
            items = client.fetch_image(
                source,
                name,
                version,
                format=format_,
                checksum=checksum,
                metadata=metadata_pairs,
                tenant=tenant,
                username=username,
                password=password,
                headers=headers,
            )
            reply = await follow_import(items, report)
        else:
            reply = await client.upload_image(
                sys.stdin.buffer if source == "-" else Path(source),
                name,
                version,
                format=format_,
                checksum=checksum,
                metadata=metadata_pairs,
                progress=lambda done, total: report("", done, total),
                on_step=report,
                tenant=tenant,
            )
    session.show_result(reply, format_result(session.image, reply))


def is_url(source: str) -> bool:
    """Return whether the text is a URL of any scheme. ``./a://b`` is always a file."""
    return re.match(r"[A-Za-z][A-Za-z0-9+.-]*://", source) is not None


def format_result(reference: str, reply: ImageReply) -> str:
    image = reply.image
    size = f" ({format_bytes(image.size_bytes)}, sha256 {image.sha256})" if image else ""
    origin = f" from {image.source.form}" if image and image.source and image.source.form else ""
    same = (
        f", with the same content as {reply.same_as}, which is stored only once"
        if reply.same_as
        else ""
    )
    done = f"is imported{origin}" if reply.changed else "already exists"
    return f"{reference} {done}{size}{same}"


def _file_name(source: str) -> str:
    if is_url(source):
        return checksums.name_in(source)
    return "" if source == "-" else source.rpartition("/")[2]


def _resolve_checksum(given: str, file_name: str) -> str:
    """Return the checksum to pass to the client.

    If `given` is the path of a local checksum list, the checksum is looked up in that list.
    """
    if not given or checksums.is_url(given):
        return given
    if os.path.exists(given):  # noqa: PTH110 - pathlib raises for a name that is too long
        given = _read_text(given, "checksum") or " "
    elif re.fullmatch(r"[^\s:]*(SUM|sum|\.sha\d*$|/)[^\s:]*", given):
        raise invalid("checksum", f"there is no file {given}")
    parsed = checksums.parse(given, file_name)
    return parsed.sha256 or parsed.sha512


def _read_text(path: str, field: str) -> str:
    try:
        return read_text(Path(path))
    except OSError as error:
        raise invalid(field, f"cannot read {path}: {error.strerror}") from error
    except (TooLarge, NotText) as error:
        raise invalid(field, f"{path}: {error}") from error


def _parse_headers(given: list[str]) -> dict[str, str]:
    headers = {}
    for item in given:
        lines = _read_text(item[1:], "headers").splitlines() if item.startswith("@") else [item]
        for line in filter(str.strip, lines):
            name, colon, value = line.partition(":")
            if not colon:
                raise typer.BadParameter("use the form 'NAME: VALUE'", param_hint="--header")
            headers[name.strip()] = value.strip()
    return headers


def _resolve_login(user: str) -> tuple[str, str]:
    name, colon, password = user.partition(":")
    if colon or not user:
        return name, password
    if PASSWORD_VARIABLE in os.environ:
        return name, os.environ[PASSWORD_VARIABLE]
    if not sys.stdin.isatty():
        raise typer.BadParameter(
            f"cannot prompt for the password without a terminal: set {PASSWORD_VARIABLE}",
            param_hint="--user",
        )
    # Restore Python's default SIGINT handler during the prompt. With the event loop's handler,
    # Ctrl-C would not interrupt the prompt.
    previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        return name, getpass.getpass(f"Password for {name}: ")
    except EOFError:
        raise typer.Exit(1) from None
    finally:
        signal.signal(signal.SIGINT, previous_handler)


async def follow_import(
    items: AsyncGenerator[ImportProgress, None], report: StepProgressCallback
) -> ImageReply:
    """Report an import's progress, and return its final result."""
    last = None
    async with aclosing(items):
        async for item in items:
            report(item.step, item.done_bytes, item.total_bytes)
            last = item
    if last is None or last.image is None:
        raise BlixardError(Code.INTERNAL, "the import ended without an image")
    return ImageReply(image=last.image, changed=last.changed, same_as=last.same_as)
