"""``blixard unused``: one list of all data that no VM uses."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Annotated, Any

import typer
from msgspec.structs import replace

from blixard.cli.base import vm_fields
from blixard.cli.base.completion import node_names
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.views.records import format_time
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import AdoptUnusedDataReply
from blixard.model.syntax.sizes import format_bytes
from blixard.model.trash import TRASH_DAYS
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
_SETTINGS = {
    name: option
    for name, option in vm_fields.CREATE_OPTIONS.items()
    if name not in {"pool", "disk", "image"}
}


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


@command("unused adopt", option_groups=vm_fields.OPTION_GROUPS, extra_options=_SETTINGS)
async def adopt(
    session: Session,
    /,
    entry_id: EntryId,
    node: Node = "",
    name: Annotated[
        str, typer.Option("--name", metavar="NAME", help="Default: the former name.")
    ] = "",
    tenant: Annotated[
        str, typer.Option("--tenant", metavar="TENANT", help="Default: the former tenant.")
    ] = "",
    without_nics: WithoutNics = False,
    old_cluster_is_off: OldClusterIsOff = False,
    host_is_off: Annotated[
        bool,
        typer.Option(
            "--host-is-off",
            help="Confirm that the drive's former host is off. Otherwise you risk a split brain.",
        ),
    ] = False,
    dry_run: DryRun = False,
    **settings: Any,
) -> None:
    """Turn an entry into a stopped VM, a volume or an image.

    The VM has the settings, volumes and snapshots that are recorded with its disks, unless you
    give other settings. If NAME has lost its disk, an orphan or trashed disk takes that place.

    Examples:
        blixard unused adopt 5d41402abc4b
        blixard unused adopt 5d41402abc4b --name db2 --firmware uefi
    """
    spec, mask = vm_fields.spec_from_options(name="adopted", **vm_fields.setting_values(settings))
    if not node:
        entry = await _find(session, entry_id, node)
        entry_id, node = entry.id, entry.node
    reply = await session.client.adopt_unused_data(
        entry_id,
        node=node,
        new_name=name,
        without_nics=without_nics,
        old_cluster_is_off=old_cluster_is_off,
        dry_run=dry_run,
        spec=replace(spec, name=""),
        update_mask=mask,
        tenant=tenant,
        host_is_off=host_is_off,
    )
    session.show_result(reply, f"{_subject_of(reply)} {'would be' if dry_run else 'is'} adopted")


async def _describe_loss(session: Session, arguments: dict[str, Any]) -> None:
    entry = await _find(session, arguments["entry_id"], arguments["node"])
    facts = (f"{format_bytes(entry.size_bytes)} on {entry.node}", entry.note)
    subject = f"{entry.origin} ({'; '.join(filter(None, facts))})"
    question = f"Permanently delete {subject}"
    if arguments["to_trash"]:
        question = f"Delete {subject} in {TRASH_DAYS} days"
    arguments.update(entry_id=entry.id, node=entry.node, question=question)


@command("unused delete", prompt="{question}", resolve_arguments=_describe_loss)
async def delete(
    session: Session,
    entry_id: EntryId,
    node: Node = "",
    to_trash: Annotated[
        bool, typer.Option("--to-trash", help=f"Keep the data in the trash for {TRASH_DAYS} days.")
    ] = False,
    old_cluster_is_off: OldClusterIsOff = False,
    ignore_protection: Annotated[
        bool,
        typer.Option("--ignore-protection", help="Delete data that is protected against deletion."),
    ] = False,
) -> None:
    """Delete the data of an entry permanently.

    Work that has been waiting for the deletion of the data then continues.

    Examples:
        blixard unused delete 5d41402abc4b
        blixard unused delete 3f9c1a7e52 --to-trash
    """
    if not node:
        entry = await _find(session, entry_id, node)
        entry_id, node = entry.id, entry.node
    reply = await session.client.delete_unused_data(
        entry_id,
        node=node,
        old_cluster_is_off=old_cluster_is_off,
        to_trash=to_trash,
        ignore_protection=ignore_protection,
    )
    verb = "moved to the trash:" if to_trash else "deleted"
    session.show_result(reply, f"{verb} {', '.join(reply.paths)}")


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


def _subject_of(reply: AdoptUnusedDataReply) -> str:
    if reply.vm is not None:
        return f"VM {reply.vm.spec.name}"
    if reply.image is not None:
        return f"image {reply.image.name}:{reply.image.version}"
    return "the data" if reply.volume is None else f"volume {reply.volume.name}"


async def _find(session: Session, key: str, node: str) -> UnusedData:
    entries = await list_entries(session, node, "")
    matching = [each for each in entries if each.id == key] or [
        each for each in entries if each.uuid == key
    ]
    if not matching:
        raise BlixardError(Code.NOT_FOUND, f"there is no entry {key}: see 'blixard unused list'")
    if len(matching) > 1:
        message = f"several entries have the UUID {key}: give an ID from 'blixard unused list'"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return matching[0]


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
            "protected": "against deletion" if entry.is_protected else "",
            "expires": format_time(entry.expires_at_ms) if entry.expires_at_ms else "",
            "take back": entry.restore_command,
            "delete": entry.delete_command,
        }
        lines = (f"  {label + ':':<11}{value}\n" for label, value in details.items() if value)
        text += f"\n{entry.id}: {entry.origin}\n{''.join(lines)}"
    return text
