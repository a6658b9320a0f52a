"""Routes each call to the node that must run it.

Any node accepts any call. If the method table (`blixard.schema.methods`) assigns the call to
another node, the call is authorized and validated locally, and then forwarded with its request ID.
A node never forwards a call that another node has forwarded to it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, suppress
from typing import Any, Protocol

from blixard.consensus.raft.membership import Membership, RaftStatus
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Effect, Kind, Routing
from blixard.services.audit.merge import merge_events
from blixard.services.backup.restore_placement import needs_placement, place_restore
from blixard.services.backup.routing import follow_migrations, should_open_store_locally, store_node
from blixard.services.base.call import Call
from blixard.services.base.node_context import NodeContext
from blixard.services.fair_queue import FairQueue
from blixard.services.guest.console_handoff import is_console_stream, stream_across_migrations
from blixard.services.overload import LoadShedder
from blixard.services.pipeline import Pipeline
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.liveness import unreachable_reason

_TOKEN_CHANGES = (r.CreateTokenRequest, r.RevokeTokenRequest, r.CreateEnrolmentRequest)
_CATCH_UP_SECONDS = 2.0
LEADER_TIMEOUT_SECONDS = 30.0
"""How long to keep looking for a leader if the caller set no deadline."""

_RETRY_SECONDS = 0.5


class Peers(Protocol):
    """Forwards calls to other nodes, which are identified by member ID.

    The deadline, request ID, caller, principal and cancellation are propagated. Errors are those
    of the other node, or UNAVAILABLE if that node is unreachable.
    """

    async def unary(self, to: int, call: Call) -> Value:
        """Run a UNARY or UPLOAD call on node `to`."""

    def stream(self, to: int, call: Call) -> AsyncGenerator[Value, None]:
        """Run a SERVER_STREAM or BIDIRECTIONAL call on node `to`."""


class Router:
    """The dispatcher of a node that may have peers.

    :param member_id_of: returns the member ID of a node by name, or 0 if it is not in the cluster.
    """

    def __init__(
        self,
        pipeline: Pipeline,
        node_ctx: NodeContext,
        *,
        membership: Membership,
        member_id_of: Callable[[str], int],
        peers: Peers,
    ) -> None:
        self._pipeline = pipeline
        self._node_ctx = node_ctx
        self._membership = membership
        self._member_id_of = member_id_of
        self._peers = peers
        self._fair_queue = FairQueue()
        self._load_shedder = LoadShedder(node_ctx.node)
        self.unix_principal = pipeline.unix_principal
        self.authenticate = pipeline.authenticate
        self.authenticate_certificate = pipeline.authenticate_certificate
        self.issue_ticket = pipeline.issue_ticket
        self.redeem_ticket = pipeline.redeem_ticket
        self.observe = pipeline.observe
        self.readiness = pipeline.readiness
        self.metrics_text = pipeline.metrics_text
        pipeline.route_nested_calls(self.unary)

    async def unary(self, call: Call) -> Value:
        """Run a single-reply call on the responsible node.

        The call first waits in a fair queue, so that a busy client cannot starve other clients.
        """
        with self._load_shedder.admit(call):
            async with self._fair_queue.slot(call):
                if call.method.kind is Kind.UNARY and not call.method.waits:
                    return await self._route_unary(call)
                async with self._pipeline.sessions.guard(call.principal):
                    return await self._route_unary(call)

    async def _route_unary(self, call: Call) -> Value:
        routing = _call_destination(call)
        if routing is Routing.HERE or self._is_single_node():
            return await self._pipeline.unary(call)
        if routing is Routing.LEADER and not call.method.needs_quorum:
            return await self._run_on_leader_or_locally(call)
        if routing is Routing.LEADER:
            return await self._run_on_leader(call)
        if routing is Routing.MEMBER:
            to = self._member_id_from_name(call)
        elif routing is Routing.NODE:
            to = 0 if call.entry_node else self._member_id_from_node(call)
        else:
            to = await self._owner_member_id(call, routing)
        if not to:
            return await self._pipeline.unary(call)
        return await self._peers.unary(to, self._pipeline.admit(call).call)

    def stream(self, call: Call) -> AsyncIterator[Value]:
        """Run a streaming call on the responsible node."""
        # A console stream reconnects when its VM migrates. That applies even in a single-node
        # cluster, because other nodes may join while the console is open.
        if is_console_stream(call) and not call.entry_node:
            return stream_across_migrations(call, self._route_stream, lambda: self._node_ctx.state)
        if isinstance(call.request, r.BackupVmRequest) and not call.entry_node:
            return self._stream_backup(call)
        if call.method.where is Routing.HERE or self._is_single_node():
            return self._pipeline.stream(call)
        if call.method.where is Routing.EVERY:
            return (
                self._pipeline.stream(call)
                if call.entry_node
                else self._stream_merged_audit_log(call)
            )
        return self._route_stream(call)

    async def _stream_backup(self, call: Call) -> AsyncGenerator[Value, None]:
        items = follow_migrations(self._pipeline.admit(call).call, self._route_stream)
        async with aclosing(items):
            async for item in items:
                yield item

    async def _stream_merged_audit_log(self, call: Call) -> AsyncGenerator[Value, None]:
        """Yield the audit log, merged with the denied calls that the other nodes recorded.

        Denied calls are not replicated, so each node has to be queried.
        """
        call, state = self._pipeline.admit(call).call, self._node_ctx.state
        assert isinstance(call.request, r.ListAuditEventsRequest)
        witnesses = [member.name for member in state.members.values() if member.is_witness]
        nodes = sorted({*state.nodes, *witnesses} - {self._node_ctx.node})
        if call.request.from_index:
            nodes = []  # only replicated events have an index, and every node has those
        unreachable = {node for node in nodes if unreachable_reason(state, node)}
        remote_streams = {
            node: self._peers.stream(member_id, call)
            for node in nodes
            if node not in unreachable and (member_id := self._member_id_of(node))
        }
        local_stream = self._pipeline.stream(call)
        items = merge_events(
            call.request, local_stream, remote_streams, unreachable, self._node_ctx.now_ms()
        )
        async with aclosing(items):
            async for item in items:
                yield item

    async def _route_stream(self, call: Call) -> AsyncGenerator[Value, None]:
        to = 0 if self._is_single_node() else await self._owner_member_id(call, call.method.where)
        if to:
            admitted = self._pipeline.admit(call).call
            items = self._pipeline.guard_stream(call, self._peers.stream(to, admitted))
        else:
            items = self._pipeline.stream(call)
        async with aclosing(items):
            async for item in items:
                yield item

    def _is_single_node(self) -> bool:
        """Return whether this is the only node of the cluster."""
        status = self._membership.status()
        configuration = status.configuration
        is_only_raft_member = configuration.voters == (status.node,) and not configuration.learners
        return is_only_raft_member and len(self._node_ctx.state.members) <= 1

    async def _run_on_leader_or_locally(self, call: Call) -> Value:
        """Run the call on the leader, which has the newest state. If that fails, run it locally."""
        status = self._membership.status()
        if status.leader and not status.is_leader and not call.entry_node:
            with suppress(BlixardError):
                return await self._peers.unary(status.leader, self._pipeline.admit(call).call)
        return await self._pipeline.unary(call)

    async def _run_on_leader(self, call: Call) -> Value:
        """Run the call on the leader.

        If the leader fails, the call is retried, and its request ID prevents a duplicate change. A
        call with `Effect.LOCAL` has side effects that the Raft log does not record. A request ID
        cannot deduplicate those effects, so such a call is not retried once it was sent.
        """
        if call.entry_node:
            return await self._run_as_leader(call)
        call = self._pipeline.admit(call).call
        now = asyncio.get_running_loop().time
        deadline = now() + LEADER_TIMEOUT_SECONDS if call.deadline is None else call.deadline
        while True:
            status = self._membership.status()
            try:
                if status.is_leader:
                    return await self._pipeline.unary(call)
                if status.leader:
                    reply = await self._peers.unary(status.leader, call)
                    await self._apply_token_change(call)
                    return reply
                raise BlixardError(
                    Code.UNAVAILABLE,
                    f"{self._node_ctx.node} has no leader: the node is partitioned from the "
                    "others, or the cluster has lost quorum; blixard cluster status shows which",
                    retry_after=1.0,
                )
            except BlixardError as error:
                seconds_left = deadline - now()
                may_have_run = call.method.effect is Effect.LOCAL and status.leader
                if error.code is not Code.UNAVAILABLE or seconds_left <= 0 or may_have_run:
                    raise
                await self._wait_for_new_leader(
                    status, min(seconds_left, error.retry_after or _RETRY_SECONDS)
                )

    async def _apply_token_change(self, call: Call) -> None:
        """Catch up with the leader, because the caller's next call is authenticated locally."""
        if isinstance(call.request, _TOKEN_CHANGES):
            with suppress(BlixardError, TimeoutError):  # The change is committed in any case.
                async with asyncio.timeout(_CATCH_UP_SECONDS):
                    await self._node_ctx.consensus.read_index()

    async def _run_as_leader(self, call: Call) -> Value:
        """Run a forwarded call as leader. If this node is not the leader, the sender retries."""
        if not self._membership.status().is_leader:
            raise _misrouted_error(f"{self._node_ctx.node} is not the leader")
        return await self._pipeline.unary(call)

    async def _wait_for_new_leader(self, previous: RaftStatus, seconds: float) -> None:
        """Wait until a different node is the leader, for at most `seconds`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                async for status in self._membership.watch_status():
                    if status.leader not in {0, previous.leader}:
                        return
                await asyncio.sleep(seconds)

    def _member_id_from_name(self, call: Call) -> int:
        """Return the member ID for `request.name`; 0 for this node or an unknown node.

        The lookup uses the local state without waiting for the leader, because it must work without
        quorum.
        """
        request: Any = call.request
        if call.entry_node or request.name in ("", self._node_ctx.node):
            return 0
        return self._member_id_of(request.name)

    def _member_id_from_node(self, call: Call) -> int:
        """Return the member ID for `request.node`; 0 for this node or an unknown node."""
        request: Any = call.request
        return 0 if request.node in ("", self._node_ctx.node) else self._member_id_of(request.node)

    async def _owner_member_id(self, call: Call, where: Routing) -> int:
        """Return the member ID of the node that has the call's VM, image or backup store.

        Return 0 if the call should run on this node.

        :raises BlixardError: UNAVAILABLE if that node is unreachable or has left the cluster, or
            if the resource has moved since the call was forwarded.
        """
        await self._node_ctx.consensus.read_index()
        find = {Routing.VM_NODE: _vm_node, Routing.STORE_NODE: store_node}.get(where, _image_node)
        visible_state = self._pipeline.context_for(call.principal).state
        node = find(visible_state, self._node_ctx.node, call.request)
        if needs_placement(visible_state, call.request) and upgrade_is_finished(visible_state):
            if call.entry_node:
                return 0  # The entry node has chosen this node.
            node = await place_restore(self._pipeline.admit(call), node)
        if node == self._node_ctx.node:
            return 0
        if where is Routing.STORE_NODE and await should_open_store_locally(
            self._node_ctx, call, node
        ):
            return 0
        if call.entry_node:
            raise _misrouted_error(f"the resource is on {node}, not on {self._node_ctx.node}")
        if not (member_id := self._member_id_of(node)):
            raise BlixardError(
                Code.UNAVAILABLE,
                f"the resource is on node {node}, which is no longer a member of the cluster",
            )
        # If the node is known to be unreachable, fail now instead of waiting for a timeout.
        if reason := unreachable_reason(visible_state, node):
            raise BlixardError(
                Code.UNAVAILABLE, f"the resource is on another node: {reason}", field="node"
            )
        return member_id


def _call_destination(call: Call) -> Routing:
    """Return where to run a call. WaitVm needs the VM's node only to read the console log."""
    if isinstance(call.request, r.WaitVmRequest) and not call.request.reads_console:
        return Routing.HERE
    return call.method.where


def _vm_node(state: ClusterState, local_node: str, request: Any) -> str:
    vm = state.vm(request.name)
    return local_node if vm is None else vm.node


def _image_node(state: ClusterState, local_node: str, request: Any) -> str:
    """Return the node that should serve a call on an image.

    Prefer this node if it has a replica, then a node with an undamaged replica, then a node with a
    damaged replica. If no node has a replica, return this node.
    """
    image = state.images.get(f"{request.name}:{request.version}")
    replica_nodes = () if image is None else image.holders
    if image is None or local_node in replica_nodes or not replica_nodes:
        return local_node
    return min(replica_nodes, key=lambda node: (node in image.damaged_on, node))


def _misrouted_error(message: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"{message}: try again", retry_after=0.1)
