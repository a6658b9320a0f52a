"""Replaces a node's state with another node's state, while both nodes keep applying the log.

The log and the Raft votes are not touched, so the procedure is the same for every engine and role.
"""

from __future__ import annotations

import asyncio
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.consensus.storage.raft.snapshots import RETAINED_SNAPSHOTS
from blixard.hypervisor.host.files import write_private
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.commands import decode
from blixard.model.replicated.state_check import CheckState
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.cluster.members import check_local_node
from blixard.services.cluster.state_backup import PART_BYTES
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.nodes.state_backup import pack, unpack

PART_TIMEOUT_SECONDS = 60.0
_ENTRIES_PER_SLICE = 100


class ResyncService:
    """The handlers on the node that is repaired, and on the source node."""

    def __init__(self) -> None:
        self._resyncing = asyncio.Lock()
        self._outgoing: tuple[int, bytes] | None = None
        """The log index and the encoding of the state that another node is reading."""

    async def resync_state(
        self, ctx: CallContext, request: r.ResyncStateRequest
    ) -> r.ResyncStateReply:
        """Save this node's state to a file, and replace the state durably."""
        node_ctx, source = ctx.node_ctx, request.source
        check_local_node(node_ctx, request.name)
        if source == node_ctx.node or source not in node_ctx.state.members:
            raise invalid("source", f"{source} is not another member of the cluster")
        async with self._resyncing:
            await ctx.commit_preliminary(CheckState(node_ctx.node, source))
            old_state_file = await _replace_state(node_ctx, source)
            # No snapshot of the old state may remain for a restart or for a new member. Each
            # snapshot needs a new index, and the entries also wake the control loops.
            for _ in range(RETAINED_SNAPSHOTS):
                await ctx.commit_preliminary(CheckState())
                await node_ctx.consensus.snapshot()
        return r.ResyncStateReply(old_state_file=old_state_file)

    async def read_state(self, ctx: CallContext, request: r.ReadStateRequest) -> r.BackupPart:
        """Return a part of the state at a recent log index. An empty part marks the end."""
        node_ctx, outgoing = ctx.node_ctx, self._outgoing
        if outgoing is None or outgoing[0] != request.index:
            applied_index = await node_ctx.consensus.read_index()
            state = node_ctx.state_machine.history.state_at(request.index)
            if state is None or request.index > applied_index:
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"{node_ctx.node} does not have the state at entry {request.index}: try again",
                )
            outgoing = request.index, await asyncio.to_thread(pack, state)
        data = outgoing[1][request.offset : request.offset + PART_BYTES]
        self._outgoing = outgoing if data else None
        return r.BackupPart(data=data)


async def _replace_state(node_ctx: NodeContext, source: str) -> str:
    """Replace the state in memory, and return the file that has the old state."""
    machine = node_ctx.state_machine
    with machine.recording() as later_entries:
        index, old_state, history = machine.applied_index, machine.state, machine.history
        state = await _fetch_state(node_ctx, source, index)
        path = node_ctx.files.vms.parent / f"state.before-resync-{index}"
        try:
            await in_thread(partial(write_private, path, await asyncio.to_thread(pack, old_state)))
        except OSError as error:
            raise BlixardError(
                Code.UNAVAILABLE, f"cannot save the old state to {path}: {error.strerror}"
            ) from error
        # The list grows while this loop yields, so the loop ends at the applied index.
        for count, payload in enumerate(later_entries, 1):
            state = apply(state, decode(payload)).state
            if not count % _ENTRIES_PER_SLICE:
                await asyncio.sleep(0)
        if machine.history is not history:
            raise BlixardError(
                Code.UNAVAILABLE, f"{node_ctx.node} has received a snapshot meanwhile: try again"
            )
        machine.restore(state, machine.applied_index)
    return str(path)


async def _fetch_state(node_ctx: NodeContext, source: str, index: int) -> ClusterState:
    content = bytearray()
    try:
        while True:
            request = r.ReadStateRequest(index=index, offset=len(content))
            async with asyncio.timeout(PART_TIMEOUT_SECONDS):
                part = await node_ctx.call_peer(source, request)
            assert isinstance(part, r.BackupPart)
            if not part.data:
                return await asyncio.to_thread(unpack, bytes(content))
            content += part.data
    except (BlixardError, TimeoutError, ValueError) as error:
        raise BlixardError(
            Code.UNAVAILABLE,
            f"cannot read the state of {source}: {str(error) or 'no reply'}. The state of "
            f"{node_ctx.node} is unchanged: try again, or choose another source",
            field="source",
        ) from error
