"""Finds a tenant's data in the trash of all nodes."""

from __future__ import annotations

from blixard.model.requests import GetNodeObservationsRequest
from blixard.model.trash import TrashEntry
from blixard.reconcile.deletion.upkeep import list_entries
from blixard.services.base.node_context import NodeContext
from blixard.services.problems.observations import TRASH_ENTRIES_MAX
from blixard.services.usage.gathering import Gatherer


async def search_trash(node_ctx: NodeContext, tenant: str) -> tuple[list[TrashEntry], list[str]]:
    """Return the tenant's entries, and the warnings about nodes that may have more entries."""
    others = sorted(set(node_ctx.state.nodes) - {node_ctx.node})
    requests = dict.fromkeys(others, GetNodeObservationsRequest())
    replies = await Gatherer().ask_peers(node_ctx, requests)
    entries, incomplete = list(list_entries(node_ctx.gate)), []
    for node in others:
        if (reply := replies.get(node)) is not None:
            entries += reply.trash
        if reply is None or len(reply.trash) >= TRASH_ENTRIES_MAX:
            incomplete.append(node)
    warnings = [f"the list may omit data in the trash of {', '.join(incomplete)}"]
    return [entry for entry in entries if entry.tenant == tenant], warnings if incomplete else []
