"""``blixard support``: saves the diagnostics of all reachable nodes to one archive."""

from __future__ import annotations

import asyncio
import hashlib
import io
import tarfile
import time
from collections.abc import Awaitable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated
from urllib.parse import quote

import typer

from blixard import __version__
from blixard.cli.base.options import command
from blixard.cli.base.session import Session, dump
from blixard.cli.base.settings import Output
from blixard.model.errors import BlixardError, Code
from blixard.observability.diagnostics import PROGRAM_TIMEOUT_SECONDS, collect_host
from blixard.observability.redaction import redact_text

if TYPE_CHECKING:
    from blixard.client.aio import AsyncClient

NODES_AT_ONCE = 16
CALL_TIMEOUT_SECONDS = PROGRAM_TIMEOUT_SECONDS + 15


@command("support")
async def support(
    session: Session,
    file: Annotated[
        Path | None,
        typer.Argument(
            metavar="[FILE]", help="The archive to write. Default: blixard-support-TIME.tar.gz."
        ),
    ] = None,
    force: Annotated[bool, typer.Option("--force", help="Overwrite FILE if it exists.")] = False,
) -> None:
    """Save diagnostics of all nodes to an archive.

    The archive contains the cluster's problems, and each reachable node's versions, settings,
    output of 'blixard doctor' and recent logs. It contains names and addresses, but no tokens,
    keys, passwords or user-data. Nothing is uploaded.

    The command requires the role admin, and works without quorum. If this host's daemon is down,
    the archive describes only this host. See docs/operations/support.md.

    Examples:
        sudo blixard support
    """
    from blixard.cli.base.connect import open_client  # noqa: PLC0415 - slow to import
    from blixard.client.download import FileTarget  # noqa: PLC0415 - slow to import

    name = time.strftime("blixard-support-%Y%m%dT%H%M%SZ", time.gmtime())
    path, archive = file or Path(f"{name}.tar.gz"), _Archive()
    target = FileTarget(path, overwrite=force, mode=0o600)
    try:
        async with open_client(
            session.settings, attempts=1, timeout=CALL_TIMEOUT_SECONDS
        ) as client:
            await _collect(client, archive, session.settings.endpoint)
        content = archive.pack(name)
        target.write(0, content)
        target.finish(hashlib.sha256(content).hexdigest())
    finally:
        target.discard()
    for part, reason in sorted(archive.missing.items()):
        session.print_note(f"warning: the archive lacks {part}: {reason}")
    hosts = ", ".join(sorted(archive.nodes)) or "this host"
    session.show_result(
        {"file": str(path), **archive.summary()}, f"the diagnostics of {hosts} are saved to {path}"
    )


class _Archive:
    """The files by path, and the reason for each missing file or directory."""

    def __init__(self) -> None:
        self.files: dict[str, str] = {}
        self.missing: dict[str, str] = {}
        self.nodes: list[str] = []

    def add_host(self, directory: str, files: Mapping[str, str], errors: Mapping[str, str]) -> None:
        # Quoting keeps a file name that a node has sent from leaving the node's directory.
        self.files |= {f"{directory}/{quote(name, safe='')}": text for name, text in files.items()}
        self.missing |= {f"{directory}/{name}": reason for name, reason in errors.items()}

    async def add_node(self, client: AsyncClient, name: str = "") -> set[str]:
        """Add a node's diagnostics, and return the names of the other members."""
        reply = await client.node_diagnostics(name)
        self.nodes.append(reply.node)
        self.add_host(f"nodes/{quote(reply.node, safe='')}", reply.files, reply.errors)
        return set(reply.members) - {reply.node}

    async def add_reply(self, path: str, call: Awaitable[object]) -> None:
        try:
            self.files[path] = dump(await call, Output.JSON)
        except BlixardError as error:
            self.missing[path] = error.message

    def summary(self) -> dict[str, object]:
        return {"client_version": __version__, "nodes": sorted(self.nodes), "missing": self.missing}

    def pack(self, directory: str) -> bytes:
        """Return a compressed tar file that has the redacted files in `directory`."""
        files = self.files | {"summary.json": dump(self.summary(), Output.JSON)}
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w:gz") as tar:
            for path, text in sorted(files.items()):
                content = redact_text(text).encode()
                entry = tarfile.TarInfo(f"{directory}/{path}")
                entry.size, entry.mode, entry.mtime = len(content), 0o600, int(time.time())
                tar.addfile(entry, io.BytesIO(content))
        return packed.getvalue()


async def _collect(client: AsyncClient, archive: _Archive, endpoint: str | None) -> None:
    """Fill the archive. Only an error of the connected node, such as a denial, is raised."""
    try:
        other_nodes = await archive.add_node(client)
    except BlixardError as error:
        is_down = error.code in {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED}
        if not (is_down and all(address.is_unix for address in client.addresses)):
            raise
        archive.missing["nodes"] = error.message
        local = await collect_host(endpoint)
        archive.add_host("local", local.files, local.errors)
        return
    slots = asyncio.Semaphore(NODES_AT_ONCE)

    async def add_other_node(name: str) -> None:
        try:
            async with slots:
                await archive.add_node(client, name)
        except BlixardError as error:
            archive.missing[f"nodes/{name}"] = error.message

    await asyncio.gather(
        archive.add_reply("problems.json", client.problems()),
        archive.add_reply("members.json", client.members()),
        *map(add_other_node, other_nodes),
    )
