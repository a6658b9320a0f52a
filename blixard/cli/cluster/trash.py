"""``blixard trash``: data that a node has set aside or refuses to delete."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Annotated

import typer

from blixard.cli.base.completion import node_names
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.views.records import format_time
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import TrashReply
from blixard.model.syntax.sizes import format_bytes
from blixard.model.trash import TrashEntry, TrashState

EntryId = Annotated[str, typer.Argument(metavar="ID", help="ID from 'blixard trash list'.")]
Node = Annotated[
    str,
    typer.Option("--node", metavar="NODE", help="Ask only this node.", autocompletion=node_names),
]


@command("trash list", watchable=True)
async def list_(session: Session, node: Node = "") -> None:
    """List the trash and the refused deletions.

    Examples:
        blixard trash list
    """
    entries = await _entries(session, node)
    session.show_list(entries, [entry.id for entry in entries], lambda: _table(entries))


@command("trash add")
async def add(session: Session, entry_id: EntryId, node: Node = "") -> None:
    """Move refused or restored data to the trash.

    Work that has been waiting for the deletion of the data then continues.

    Examples:
        blixard trash add 3f9c1a7e52
    """
    node = node or await _node_of(session, entry_id)
    _show(session, await session.client.add_to_trash(entry_id, node=node))


@command("trash restore")
async def restore(session: Session, entry_id: EntryId, node: Node = "") -> None:
    """Move data back to its former paths.

    The data stays listed, and no cleanup removes it. To turn disks into a VM or a volume, use
    'blixard unused adopt' instead.

    Examples:
        blixard trash restore 3f9c1a7e52
    """
    node = node or await _node_of(session, entry_id)
    _show(session, await session.client.restore_from_trash(entry_id, node=node))


@command("trash purge", prompt="Permanently delete the data of trash entry {entry_id}")
async def purge(session: Session, entry_id: EntryId, node: Node = "") -> None:
    """Delete the data of an entry permanently.

    Examples:
        blixard trash purge 3f9c1a7e52
    """
    node = node or await _node_of(session, entry_id)
    reply = await session.client.purge_trash(entry_id, node=node)
    session.show_result(reply, f"entry {entry_id} is purged")


async def _entries(session: Session, node: str) -> Sequence[TrashEntry]:
    if node:
        return await session.client.trash(node=node)

    async def ask(name: str) -> Sequence[TrashEntry]:
        try:
            return await session.client.trash(node=name)
        except BlixardError as error:
            if error.code is Code.PERMISSION_DENIED:
                raise
            session.print_warning(f"the trash of {name} is omitted: {error.message}")
            return ()

    names = [known.name for known in (await session.client.nodes()).nodes]
    return [entry for entries in await asyncio.gather(*map(ask, names)) for entry in entries]


async def _node_of(session: Session, entry_id: str) -> str:
    for entry in await _entries(session, ""):
        if entry.id == entry_id:
            return entry.node
    raise BlixardError(Code.NOT_FOUND, f"there is no trash entry {entry_id}")


def _show(session: Session, reply: TrashReply) -> None:
    entry = reply.entry
    assert entry is not None, "only a purge removes the entry"
    place = f"at {', '.join(entry.paths)} on {entry.node}"
    if entry.state is TrashState.TRASHED:
        place = f"in the trash until {format_time(entry.expires_at_ms)}"
    session.show_result(reply, f"the data of entry {entry.id} is {place}")


def _table(entries: Sequence[TrashEntry]) -> str:
    rows = [
        (
            entry.id,
            entry.node,
            entry.kind.value,
            entry.name or entry.key[:12],
            entry.state.value
            + (f" ({entry.refusal})" if entry.state is TrashState.REFUSED else ""),
            format_bytes(entry.size_bytes),
            format_time(entry.expires_at_ms) if entry.expires_at_ms else "",
            " ".join(entry.paths),
        )
        for entry in entries
    ]
    return table(("ID", "NODE", "KIND", "NAME", "STATE", "SIZE", "EXPIRES", "PATHS"), rows)
