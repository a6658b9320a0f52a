"""Pauses a cluster whose log was restored in etcd, before the node's control loops start.

``blixardd --restore`` edits the restored state: it adds the pause, revokes the tokens and forgets
pending work. A snapshot of etcd cannot be edited in that way, so the restore leaves a file in the
data directory of each node instead, and a command makes those changes.
"""

from __future__ import annotations

from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.daemon.data_directory import REQUEST_FILE
from blixard.daemon.host.node_report import retry_until_committed
from blixard.daemon.node import Node
from blixard.fileio.sync import sync_directory
from blixard.model.replicated.commands import Body
from blixard.model.restore_pause import AcknowledgeRestore, PrepareRestoredState


async def pause_if_requested(node: Node, cleanup: AsyncExitStack) -> None:
    """Report the restore if the request file exists, and remove the file."""
    request = node.data_dir / REQUEST_FILE
    if await in_thread(request.exists):
        position = node.log_position()
        await _commit(
            node, PrepareRestoredState(state_at_ms=node.state.clock_ms, position=position)
        )
        await in_thread(partial(_remove_durably, request))
        await _commit(node, AcknowledgeRestore())
    elif node.settings.node.name in node.state.restore_unacknowledged_by:
        # In the background, because a start needs no quorum.
        work = _commit(node, AcknowledgeRestore())
        task = spawn(work, name="restore pause", on_failure=node.on_failure)
        cleanup.push_async_callback(cancel_and_wait, task)


async def _commit(node: Node, body: Body) -> None:
    async def propose() -> None:
        await node.propose(body)

    await retry_until_committed(propose)


def _remove_durably(request: Path) -> None:
    """Remove the file, which would count as a new restore if a power loss brought it back."""
    request.unlink(missing_ok=True)
    sync_directory(request.parent)
