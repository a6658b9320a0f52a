"""Changes the cluster or the role of a running node.

The files for the new cluster are first written next to the current files (staged). The node then
stops, moves the staged files into place (commits the change), and restarts. A change of role needs
this restart only if the node becomes or stops being an agent (a node that copies the log without
being a Raft member).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.consensus.storage.raft.identity import change_role
from blixard.daemon.joining import staging
from blixard.daemon.node import Node
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRole
from blixard.security.node_identity import NodeIdentity
from blixard.security.peer_id import reserve_current_key
from blixard.services.cluster.join import join_blocker

RETRY_SECONDS = 1.0


class ClusterSwitcher:
    """Implements `blixard.services.base.ports.ClusterSwitch`.

    The `staged` event is set when a change is ready. The owner of this object must then stop the
    node, call `commit` and restart the daemon.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._settings = node.settings
        self._data_dir = node.data_dir
        self._target_cluster = ""
        self._agent: bool | None = None
        self.staged = asyncio.Event()
        self.leave_relays: Callable[[], AbstractAsyncContextManager[None]] = nullcontext
        """Disconnects the node from its NAT relay servers during a join.

        The join opens its own relay connections with this node's peer ID (public key), and a relay
        delivers to only one connection per peer ID.
        """

    async def join(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Request admission to the cluster at `addresses`, and stage the new member's files."""
        from blixard.daemon.joining.joiner import Joiner  # noqa: PLC0415 - rarely needed

        # Take the old cluster ID from the stored identity, because the cluster state can still be
        # empty. That is the case on a host that was admitted to a cluster but never received the
        # state.
        old_cluster_id, previous_reason = (
            self._node.identity.cluster_id,
            self._node.not_ready_reason,
        )
        self._node.not_ready_reason = "joining another cluster"
        try:
            async with self.leave_relays():
                joiner = Joiner(self._settings, old_cluster_id=old_cluster_id)
                identity = await joiner.stage(addresses, token)
        except BaseException:
            self._node.not_ready_reason = previous_reason
            raise
        self._target_cluster = identity.cluster_id
        self.staged.set()
        return identity

    async def leave(self) -> None:
        """Stage a switch to a new single-node cluster."""
        try:
            # Keep the peer ID, because a relay with a list of allowed peer IDs would refuse a new
            # ID.
            if self._settings.transport.iroh.relays:
                await in_thread(partial(reserve_current_key, self._data_dir))
            await in_thread(
                partial(
                    staging.stage_single_node,
                    self._data_dir,
                    old_cluster_id=self._node.identity.cluster_id,
                )
            )
        except OSError as error:
            raise _write_error(self._data_dir, error) from error
        self._node.not_ready_reason = "leaving the cluster"
        self.staged.set()

    async def watch_role(self) -> None:
        """Request a restart when the node's role changes to or from agent."""
        async for _ in self._node.consensus.watch():
            while self._has_role_changed():
                try:
                    # Catch up with the leader first. With a stale state, a voter could restart as
                    # an agent by mistake.
                    await self._node.consensus.read_index()
                except BlixardError:
                    await asyncio.sleep(RETRY_SECONDS)
                    continue
                if self._has_role_changed():
                    self._agent = not self._node.engine.identity.agent
                    self._node.not_ready_reason = "changing its role in the cluster"
                    self.staged.set()
                    return

    def _has_role_changed(self) -> bool:
        engine = self._node.engine
        member_id, agent = engine.identity.node_id, engine.identity.agent
        member = self._node.state.member_by_id(member_id)
        if member is None or (member.role is MemberRole.AGENT) is agent:
            return False
        configuration = engine.status().configuration
        return agent or member_id not in (*configuration.voters, *configuration.voters_outgoing)

    def commit(self) -> None:
        """Commit the staged change after the node has stopped.

        A join discards the old cluster's state. The join is therefore refused if data or other
        nodes were added to the old cluster after the join was staged.

        :raises BlixardError: if the change is not made.
        """
        if self._agent is not None:
            change_role(self._data_dir / "raft", agent=self._agent)
            return
        state = self._node.state
        is_other_cluster = self._target_cluster not in ("", state.cluster_id)
        if is_other_cluster and (blocker := join_blocker(state, self._settings.node.name)):
            raise BlixardError(Code.FAILED_PRECONDITION, blocker)
        try:
            staging.commit(self._data_dir)
        except OSError as error:
            raise _write_error(self._data_dir, error) from error


def _write_error(data_dir: Path, error: OSError) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"cannot write to {data_dir}: {error}")
