"""Presents the staging directory of an abandoned restore to the deletion gate."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.disks.staging import Staging
from blixard.hypervisor.host.files import file_errors
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.gate import DeletionRefusedError
from blixard.reconcile.deletion.rules import Cause
from blixard.services.base.node_context import NodeContext


async def admit_stale_restore(
    node_ctx: NodeContext, staging: Staging, keep_uuids: Collection[str]
) -> bool:
    """Return whether the staged files may be removed, except the volumes in `keep_uuids`."""
    with file_errors("cannot read the markers of a restore"):
        is_complete = await in_thread(staging.is_awaiting_handover)
        paths = await in_thread(partial(staging.paths, keep_uuids))
    data = guest_data.staged_restore(node_ctx.disk_paths, staging.id, paths)
    try:
        # Only a complete restore can have had a record.
        await node_ctx.gate.admit(data, Cause.UNRECORDED if is_complete else Cause.EXPIRED)
    except DeletionRefusedError:
        return False
    return True
