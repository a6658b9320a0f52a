"""Moves to the trash what a lost or reinstalled node was restoring into a directory pool.

Only the restoring node has the markers that lead to such files. In a shared pool, the other nodes
therefore wait until the files are too old for any retry of the restore.
"""

from __future__ import annotations

import time
from contextlib import suppress
from functools import partial
from pathlib import Path

from blixard.hypervisor.disks.staging import find_staged_in_pool, find_unmarked_in_pool
from blixard.hypervisor.host.files import remove_directory
from blixard.model.pool import PoolRecord
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.gate import DeletionRefusedError
from blixard.reconcile.deletion.rules import Cause, Verdict
from blixard.services.base.node_context import NodeContext
from blixard.services.staging import restore_journal
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Resource
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.pools.disks import problem_on
from blixard.state.pools.orphans import is_restoring, is_unscanned, recorded_disks


async def trash_abandoned_restores(node_ctx: NodeContext) -> None:
    """Clean the pools for which this node is responsible."""
    for name, pool in node_ctx.state.pools.items():
        if not _is_responsible(node_ctx.state, pool, node_ctx.node):
            continue
        # The second period allows for a file server whose clock is behind.
        unchanged_since = time.time() - 2 * restore_journal.KEEP_SECONDS
        layout = node_ctx.disk_paths.layout(name)
        find = partial(find_staged_in_pool, layout, unchanged_since)
        if not pool.spec.shared:
            find = partial(find_unmarked_in_pool, layout, node_ctx.files, unchanged_since)
        for key, path in (await node_ctx.gate.ports.examine(name, "staged", find)).items():
            with suppress(DeletionRefusedError):
                await _trash_unless_needed(node_ctx, name, key, path)


def _is_responsible(state: ClusterState, pool: PoolRecord, node: str) -> bool:
    nodes = pool.verified if pool.spec.capabilities.files else ()
    usable = [n for n in nodes if not (unreachable_since(state, n) or problem_on(pool, n))]
    if pool.spec.shared:
        return node == min(usable, default="")
    return node in usable and not is_unscanned(state, node, pool.spec.name)


async def _trash_unless_needed(node_ctx: NodeContext, pool: str, key: str, path: Path) -> None:
    await node_ctx.consensus.read_index()
    state, gate = node_ctx.state, node_ctx.gate
    awaited = vm_activities.reserved(state.vms.values(), Resource.STAGING)
    if is_restoring(state) or key in awaited or key in recorded_disks(state):
        return
    data = guest_data.staged_restore(node_ctx.disk_paths, key, [path])
    if await gate.admit(data, Cause.UNRECORDED) is Verdict.DELETE:  # a directory without a disk
        await gate.ports.examine(pool, f"remove {path}", partial(remove_directory, path))
