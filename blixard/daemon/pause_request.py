"""Pauses a cluster whose log was restored in etcd, before the node's control loops start.

``blixardd --restore`` writes the pause into the restored state. A snapshot of etcd cannot be edited
in that way, so the restore leaves a file in the data directory of each node instead.
"""

from __future__ import annotations

from contextlib import AsyncExitStack
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.daemon.host.node_report import retry_until_committed
from blixard.daemon.node import Node
from blixard.model.restore_pause import RESTORE_PAUSE_LEVEL, SetRestorePause

REQUEST_FILE = "state-restored"


async def pause_if_requested(node: Node, cleanup: AsyncExitStack) -> None:
    """Begin the pause if the request file exists, and remove the file."""
    request = node.data_dir / REQUEST_FILE
    if not await in_thread(request.exists):
        return
    body = SetRestorePause(paused=True, state_at_ms=node.state.clock_ms)

    async def propose() -> None:
        await node.propose(body)

    async def pause() -> None:
        async for _ in node.consensus.watch():
            if node.state.level >= RESTORE_PAUSE_LEVEL:
                await retry_until_committed(propose)
                await in_thread(partial(request.unlink, missing_ok=True))
                return

    if node.state.level >= RESTORE_PAUSE_LEVEL:
        await pause()
    else:  # The level is activated only after all nodes have started.
        task = spawn(pause(), name="restore pause", on_failure=node.on_failure)
        cleanup.push_async_callback(cancel_and_wait, task)
