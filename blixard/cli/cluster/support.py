"""``blixard support``: saves the diagnostics of all reachable nodes to one archive."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.model.errors import BlixardError, Code
from blixard.observability.diagnostics import collect_host
from blixard.observability.support_archive import CALL_TIMEOUT_SECONDS, SupportArchive

if TYPE_CHECKING:
    from blixard.client.aio import AsyncClient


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

    The archive contains the cluster's problems and records, and each reachable node's versions,
    settings, network, mounts, output of 'blixard doctor', failed requests and recent logs. It
    contains names and addresses, but no tokens, keys, passwords or user-data. Nothing is uploaded.

    The command requires the role admin, and works without quorum. If this host's daemon is down,
    the archive describes only this host. See docs/operations/troubleshooting.md.

    Examples:
        sudo blixard support
    """
    from blixard.cli.base.connect import open_client  # noqa: PLC0415 - slow to import
    from blixard.client.download import FileTarget  # noqa: PLC0415 - slow to import

    archive = SupportArchive()
    path = file or Path(archive.file_name)
    target = FileTarget(path, overwrite=force, mode=0o600)
    try:
        async with open_client(
            session.settings, attempts=1, timeout=CALL_TIMEOUT_SECONDS
        ) as client:
            await _collect(client, archive, session.settings.endpoint)
        content = archive.pack()
        target.write(0, content)
        target.finish(hashlib.sha256(content).hexdigest())
    finally:
        target.discard()
    for warning in archive.warnings():
        session.print_warning(f"warning: {warning}")
    hosts = ", ".join(sorted(archive.nodes)) or "this host"
    session.show_result(
        {"file": str(path), **archive.summary()}, f"the diagnostics of {hosts} are saved to {path}"
    )


async def _collect(client: AsyncClient, archive: SupportArchive, endpoint: str | None) -> None:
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
    await archive.add_cluster(client, other_nodes)
