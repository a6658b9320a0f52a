"""Implements BackupState, which exports the replicated state for disaster recovery."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.model import requests as r
from blixard.services.base.context import CallContext
from blixard.state.descriptions.history import for_backup
from blixard.state.nodes.state_backup import pack

PART_BYTES = 256 * 1024


async def backup_state(
    ctx: CallContext, request: r.BackupStateRequest
) -> AsyncIterator[r.BackupPart]:
    """Stream a backup file of the current state."""
    state = for_backup(ctx.node_ctx.state, ctx.node_ctx.backup_ports.log_position())
    content = memoryview(await in_thread(partial(pack, state)))
    for offset in range(0, len(content), PART_BYTES):
        yield r.BackupPart(data=bytes(content[offset : offset + PART_BYTES]))
