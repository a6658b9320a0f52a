"""Client methods for a node's trash."""

from __future__ import annotations

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.trash import TrashEntry


class TrashCalls(Calls):
    """AsyncClient's methods for the trash. Without `node`, each uses the node that it calls."""

    async def trash(self, *, node: str = "") -> tuple[TrashEntry, ...]:
        """List a node's trash, and the data that the node refuses to delete."""
        return (await self._unary(r.ListTrashRequest(node), r.ListTrashReply)).entries

    async def add_to_trash(
        self, entry_id: str, *, node: str = "", dry_run: bool = False
    ) -> r.TrashReply:
        """Move the data of a refused or restored entry to the trash."""
        return await self._unary(r.AddToTrashRequest(node, entry_id, dry_run), r.TrashReply)

    async def restore_from_trash(
        self, entry_id: str, *, node: str = "", dry_run: bool = False
    ) -> r.TrashReply:
        """Move data back to its former paths, where no cleanup removes the data again."""
        return await self._unary(r.RestoreFromTrashRequest(node, entry_id, dry_run), r.TrashReply)

    async def purge_trash(
        self, entry_id: str, *, node: str = "", dry_run: bool = False
    ) -> r.TrashReply:
        """Permanently delete the data of an entry."""
        return await self._unary(r.PurgeTrashRequest(node, entry_id, dry_run), r.TrashReply)
