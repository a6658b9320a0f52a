"""``blixard vm backup stores``, ``init``, ``keygen`` and ``prune``: manage backup stores."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from blixard.aiokit.blocking import in_thread
from blixard.cli.backup.options import Store, StoreNode
from blixard.cli.base.options import command
from blixard.cli.base.progress import spinner
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.views.records import format_time
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.syntax.sizes import format_bytes
from blixard.model.vm_backup import VmBackupStore


@command("vm backup prune")
async def prune(session: Session, store: Store = "", node: StoreNode = "") -> None:
    """Free the space in a store that no backup uses.

    Failed backups can leave unused data behind. No backup is deleted. To apply a schedule's
    retention, use 'blixard vm backup schedule prune'.

    Examples:
        blixard vm backup prune --store nas
    """
    with spinner("freeing space", quiet=session.settings.quiet):
        reply = await session.client.delete_vm_backups(store=store, node=node)
    session.show_result(reply, freed_line(reply))


@command("vm backup stores", watchable=True, polled=True)
async def stores(session: Session, node: StoreNode = "") -> None:
    """List a node's backup stores and buckets, and their state.

    Examples:
        blixard vm backup stores --node node2
    """
    reply = await session.client.vm_backup_stores(node=node, with_buckets=True)
    backup_stores = reply.stores
    rows = [
        (
            store.name,
            store.path,
            store.id,
            (store.key_id or "yes") if store.encrypted else "none",
            format_bytes(store.free_bytes) if store.id and not store.is_bucket else "",
            format_time(store.scrubbed_at_ms) if store.scrubbed_at_ms else "",
            reply.node,
            _store_state(store),
        )
        for store in backup_stores
    ]
    headers = ("NAME", "PATH", "ID", "KEY", "FREE", "SCRUBBED", "NODE", "STATE")
    session.show_list(
        backup_stores, [store.name for store in backup_stores], lambda: table(headers, rows)
    )


@command("vm backup init")
async def init(
    session: Session,
    store: Annotated[
        str,
        typer.Argument(
            metavar="[STORE]",
            help="Name in backup.stores or backup.buckets. Optional if there is only one.",
        ),
    ] = "",
    node: StoreNode = "",
    take_over: Annotated[
        bool,
        typer.Option(
            "--take-over", help="Take the stores back from a recovered site that is abandoned."
        ),
    ] = False,
) -> None:
    """Initialize a directory or a bucket as a backup store.

    Run this once for each store, while its file system is mounted. The store is encrypted if
    the node's setting backup.keys names an encryption key for the store. Encryption cannot be
    turned on or off later.

    Examples:
        blixard vm backup init nas
    """
    reply = await session.client.init_vm_backup_store(store, node=node, take_over=take_over)
    if (backup_store := reply.store) is None or backup_store.problem:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            backup_store.problem if backup_store else "the directory is not a backup store",
        )
    done = "is initialized as a backup store" if reply.changed else "is already a backup store"
    if take_over and reply.changed:
        done = "is now a backup store of this site"
    key = f"encrypted with key {backup_store.key_id}" if backup_store.encrypted else "not encrypted"
    free = "" if backup_store.is_bucket else f", with {format_bytes(backup_store.free_bytes)} free"
    session.show_result(reply, f"{backup_store.name} ({backup_store.path}) {done}{free} ({key})")


@command("vm backup keygen")
async def keygen(
    session: Session,
    file: Annotated[Path, typer.Argument(metavar="FILE", help="The key file to create.")],
) -> None:
    """Create a key file for an encrypted backup store.

    This command needs no cluster. Copy the file to each node, and add its path to the setting
    backup.keys. Keep another copy outside the cluster: without the key, no backup can be restored.

    Examples:
        blixard vm backup keygen nas.key
    """
    from blixard.backups.keys import create_key  # noqa: PLC0415 - slow to import

    try:
        cipher = await in_thread(lambda: create_key(file))
    except OSError as error:
        raise invalid("file", f"cannot create {file}: {error.strerror}") from error
    session.show_result(
        {"file": str(file), "key_id": cipher.key_id},
        f"key {cipher.key_id} is in {file}: keep a copy outside the cluster",
    )


def _store_state(store: VmBackupStore) -> str:
    counts = f"damaged backups: {store.damaged_backups}, damaged packs: {store.damaged_packs}"
    damage = counts if store.damaged_backups or store.damaged_packs else ""
    return "; ".join(filter(None, (store.problem, damage))) or "ready"


def freed_line(reply: r.DeleteVmBackupsReply) -> str:
    """Format the space that a deletion has freed."""
    later = f"; {format_bytes(reply.waiting_bytes)} more after the running backups finish"
    return f"{format_bytes(reply.freed_bytes)} freed{later if reply.waiting_bytes else ''}"
