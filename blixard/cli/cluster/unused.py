"""``blixard unused``: one list of all data that no VM uses."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Annotated

import typer

from blixard.cli.base.completion import node_names
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import AdoptUnusedDataReply
from blixard.model.syntax.sizes import format_bytes
from blixard.model.unused_data import UnusedData, UnusedKind

EntryId = Annotated[
    str, typer.Argument(metavar="ID", help="ID or UUID from 'blixard unused list'.")
]
Node = Annotated[
    str,
    typer.Option("--node", metavar="NODE", help="Ask only this node.", autocompletion=node_names),
]
WithoutNics = Annotated[
    bool, typer.Option("--without-nics", help="Omit the network interfaces, if a network is gone.")
]
OldClusterIsOff = Annotated[
    bool,
    typer.Option("--old-cluster-is-off", help="Confirm that no other cluster can use the data."),
]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Show the result, but change nothing.")]


@command("unused list", watchable=True, polled=True)
async def list_(
    session: Session,
    node: Node = "",
    pool: Annotated[
        str, typer.Option("--pool", metavar="POOL", help="Filter by pool, or 'default'.")
    ] = "",
    kind: Annotated[UnusedKind | None, typer.Option("--kind", help="Filter by kind.")] = None,
) -> None:
    """List all data that no VM uses, largest first.

    Each entry has the commands that take the data back and delete it.

    Examples:
        blixard unused list
        blixard unused list --node node1 --pool fast
    """
    entries = [
        each for each in await list_entries(session, node, pool) if kind in {None, each.kind}
    ]
    session.show_list(entries, [entry.id for entry in entries], lambda: _text(entries))


@command("unused adopt")
async def adopt(
    session: Session,
    entry_id: EntryId,
    node: Node = "",
    name: Annotated[
        str, typer.Option("--name", metavar="NAME", help="Default: the former name.")
    ] = "",
    without_nics: WithoutNics = False,
    old_cluster_is_off: OldClusterIsOff = False,
    dry_run: DryRun = False,
) -> None:
    """Turn an orphan or a trash entry into a VM or a volume.

    The VM is stopped, and has the settings, volumes and snapshots that are recorded with its
    disks. No data is copied.

    Examples:
        blixard unused adopt 5d41402abc4b
    """
    reply = await session.client.adopt_unused_data(
        entry_id,
        node=node or await _node_of(session, entry_id),
        new_name=name,
        without_nics=without_nics,
        old_cluster_is_off=old_cluster_is_off,
        dry_run=dry_run,
    )
    session.show_result(reply, f"{subject_of(reply)} {'would be' if dry_run else 'is'} adopted")


@command("unused delete", prompt="Permanently delete the data of entry {entry_id}")
async def delete(
    session: Session,
    entry_id: EntryId,
    node: Node = "",
    old_cluster_is_off: OldClusterIsOff = False,
) -> None:
    """Delete an orphan permanently.

    For the other kinds of entries, 'blixard unused list' shows the command.

    Examples:
        blixard unused delete 5d41402abc4b
    """
    reply = await session.client.delete_unused_data(
        entry_id,
        node=node or await _node_of(session, entry_id),
        old_cluster_is_off=old_cluster_is_off,
    )
    session.show_result(reply, f"deleted {', '.join(reply.paths)}")


async def list_entries(session: Session, node: str, pool: str) -> list[UnusedData]:
    """Return the entries of one node, or of all nodes that answer."""
    if node:
        return list((await session.client.unused_data(node=node, pool=pool)).entries)

    async def ask(name: str) -> Sequence[UnusedData]:
        try:
            return (await session.client.unused_data(node=name, pool=pool)).entries
        except BlixardError as error:
            if error.code is Code.PERMISSION_DENIED or error.field == "pool":
                raise
            session.print_warning(f"the data of {name} is omitted: {error.message}")
            return ()

    names = [known.name for known in (await session.client.nodes()).nodes]
    entries: dict[str, UnusedData] = {}
    for listed in await asyncio.gather(*map(ask, names)):
        entries = {entry.id: entry for entry in listed} | entries
    return sorted(entries.values(), key=lambda entry: (-entry.size_bytes, entry.name, entry.id))


def subject_of(reply: AdoptUnusedDataReply) -> str:
    """Return how a message refers to the adopted VM or volume."""
    if reply.vm is not None:
        return f"VM {reply.vm.spec.name}"
    return "the data" if reply.volume is None else f"volume {reply.volume.name}"


async def _node_of(session: Session, entry_id: str) -> str:
    entries = await list_entries(session, "", "")
    matching = [entry for entry in entries if entry_id in {entry.id, entry.uuid}]
    if not matching:
        message = f"there is no entry {entry_id}: see 'blixard unused list'"
        raise BlixardError(Code.NOT_FOUND, message)
    if len({entry.node for entry in matching}) > 1:
        message = f"several entries have the UUID {entry_id}: give an ID from 'blixard unused list'"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return matching[0].node


def _text(entries: Sequence[UnusedData]) -> str:
    rows = [
        (each.id, each.kind.value, each.name, each.node, each.pool, format_bytes(each.size_bytes))
        for each in entries
    ]
    text = table(("ID", "KIND", "NAME", "NODE", "POOL", "SIZE"), rows)
    for entry in entries:
        details = {
            "paths": " ".join(entry.paths),
            "note": entry.note,
            "take back": entry.restore_command,
            "delete": entry.delete_command,
        }
        lines = (f"  {label + ':':<11}{value}\n" for label, value in details.items() if value)
        text += f"\n{entry.id}: {entry.origin}\n{''.join(lines)}"
    return text
