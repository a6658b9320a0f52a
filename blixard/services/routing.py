"""Routes each call to the node that must run it, as a dispatcher that wraps the pipeline.

Any node accepts any call. If the method table assigns the call to another node, the call is
admitted locally and then forwarded with its request ID. A call is forwarded at most once.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, suppress
from typing import Any, Protocol

from blixard.consensus.raft.membership import Membership, Standing
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import Effect, Kind, Where
from blixard.services.audit.merge import gathered
from blixard.services.backup.routing import following, opens_store_here, store_node
from blixard.services.base.call import Call
from blixard.services.base.node_context import Core
from blixard.services.fair_queue import Turns
from blixard.services.guest.console_handoff import is_console, moving_on
from blixard.services.pipeline import Pipeline
from blixard.services.registry import check_known
from blixard.state.cluster import ClusterState
from blixard.state.liveness import why_unknown

RETRY_SECONDS = 30.0
"""How long to keep looking for a leader if the caller set no deadline."""

_PAUSE_SECONDS = 0.5


class Peers(Protocol):
    """Forwards calls to other nodes, which are identified by number.

    The deadline, request ID, caller, principal and cancellation are propagated. Errors are those
    of the other node, or UNAVAILABLE if that node is unreachable.
    """

    async def unary(self, to: int, call: Call) -> Value:
        """Run a UNARY or UPLOAD call on node `to`."""
        ...

    def stream(self, to: int, call: Call) -> AsyncGenerator[Value, None]:
        """Run a SERVER_STREAM or BIDIRECTIONAL call on node `to`."""
        ...


class Router:
    """The dispatcher of a node that may have peers.

    :param number: returns the number of a node by name, or 0 if it is not in the cluster.
    """

    def __init__(
        self,
        pipeline: Pipeline,
        core: Core,
        *,
        membership: Membership,
        number: Callable[[str], int],
        peers: Peers,
    ) -> None:
        self._pipeline = pipeline
        self._core = core
        self._membership = membership
        self._number = number
        self._peers = peers
        self._turns = Turns()
        self.unix_principal = pipeline.unix_principal
        self.authenticate = pipeline.authenticate
        self.certified = pipeline.certified
        self.ticket = pipeline.ticket
        self.redeem = pipeline.redeem
        self.observe = pipeline.observe
        self.readiness = pipeline.readiness
        self.metrics_text = pipeline.metrics_text

    async def unary(self, call: Call) -> Value:
        """Wait in the caller's queue, then run a single-reply call on the responsible node."""
        async with self._turns.turn(call):
            if call.method.kind is Kind.UNARY and not call.method.waits:
                return await self._unary(call)
            async with self._pipeline.sessions.limit(call.principal):
                return await self._unary(call)

    async def _unary(self, call: Call) -> Value:
        where = _where(call)
        if where is Where.HERE or self._alone():
            return await self._pipeline.unary(call)
        if where is Where.LEADER and not call.method.needs_quorum:
            return await self._at_leader_or_here(call)
        if where is Where.LEADER:
            return await self._at_leader(call)
        if where is Where.MEMBER:
            to = self._member(call)
        elif where is Where.NODE:
            to = 0 if call.asked else self._other(call)
        else:
            to = await self._holder(call, where)
        if not to:
            return await self._pipeline.unary(call)
        return await self._peers.unary(to, self._pipeline.admit(call).call)

    def stream(self, call: Call) -> AsyncIterator[Value]:
        """Run a streaming call on the responsible node."""
        if is_console(call) and not call.asked:  # even with one node: others may join later
            return moving_on(call, self._stream_elsewhere, lambda: self._core.state)
        if isinstance(call.request, r.BackupVmRequest) and not call.asked:
            return self._backup(call)
        if call.method.where is Where.HERE or self._alone():
            return self._pipeline.stream(call)
        if call.method.where is Where.EVERY:
            return self._pipeline.stream(call) if call.asked else self._everywhere(call)
        return self._stream_elsewhere(call)

    async def _backup(self, call: Call) -> AsyncGenerator[Value, None]:
        items = following(self._pipeline.admit(call).call, self._stream_elsewhere)
        async with aclosing(items):
            async for item in items:
                yield item

    async def _everywhere(self, call: Call) -> AsyncGenerator[Value, None]:
        """Yield the audit log, merged with the denials that the other nodes recorded."""
        call, state = self._pipeline.admit(call).call, self._core.state
        assert isinstance(call.request, r.ListAuditEventsRequest)
        nodes = [node for node in sorted(state.nodes) if node != self._core.node]
        if call.request.from_index:
            nodes = []  # only changes are requested, and every node records those
        silent = {node for node in nodes if why_unknown(state, node)}
        others = {
            node: self._peers.stream(number, call)
            for node in nodes
            if node not in silent and (number := self._number(node))
        }
        own = self._pipeline.stream(call)
        items = gathered(call.request, own, others, silent, self._core.now_ms())
        async with aclosing(items):
            async for item in items:
                yield item

    async def _stream_elsewhere(self, call: Call) -> AsyncGenerator[Value, None]:
        to = 0 if self._alone() else await self._holder(call, call.method.where)
        if to:
            admitted = self._pipeline.admit(call).call
            check_known(self._core.state, call)  # an older node would ignore newer fields
            items = self._pipeline.paced(call, self._peers.stream(to, admitted))
        else:
            items = self._pipeline.stream(call)
        async with aclosing(items):
            async for item in items:
                yield item

    def _alone(self) -> bool:
        """Return whether this is the only node of the cluster."""
        standing = self._membership.standing()
        configuration = standing.configuration
        log = configuration.voters == (standing.node,) and not configuration.learners
        return log and len(self._core.state.members) <= 1

    async def _at_leader_or_here(self, call: Call) -> Value:
        """Run the call on the leader, which knows most, or locally if that is not possible."""
        standing = self._membership.standing()
        if standing.leader and not standing.leads and not call.asked:
            with suppress(BlixardError):
                return await self._peers.unary(standing.leader, self._pipeline.admit(call).call)
        return await self._pipeline.unary(call)

    async def _at_leader(self, call: Call) -> Value:
        """Run the call on the leader; retry after a leader failure unless it could run twice."""
        if call.asked:
            return await self._as_leader(call)
        call = self._pipeline.admit(call).call
        now = asyncio.get_running_loop().time
        until = now() + RETRY_SECONDS if call.deadline is None else call.deadline
        while True:
            standing = self._membership.standing()
            try:
                if standing.leads:
                    return await self._pipeline.unary(call)
                if standing.leader:
                    check_known(self._core.state, call)
                    return await self._peers.unary(standing.leader, call)
                raise BlixardError(
                    Code.UNAVAILABLE,
                    f"{self._core.node} has no leader: the node is partitioned from the others, "
                    "or the cluster has lost quorum; blixard cluster status shows which",
                    retry_after=1.0,
                )
            except BlixardError as error:
                left = until - now()
                tried_once = call.method.effect is Effect.LOCAL and standing.leader
                if error.code is not Code.UNAVAILABLE or left <= 0 or tried_once:
                    raise
                await self._other_leader(standing, min(left, error.retry_after or _PAUSE_SECONDS))

    async def _as_leader(self, call: Call) -> Value:
        """Run a forwarded call as leader. If this node is not the leader, the sender retries."""
        if not self._membership.standing().leads:
            raise _moved(f"{self._core.node} is not the leader")
        return await self._pipeline.unary(call)

    async def _other_leader(self, tried: Standing, seconds: float) -> None:
        """Wait until a different node is the leader, for at most `seconds`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                async for standing in self._membership.standings():
                    if standing.leader not in {0, tried.leader}:
                        return
                await asyncio.sleep(seconds)

    def _member(self, call: Call) -> int:
        """Return the number of the node in `request.name`; 0 for this node or an unknown node.

        This uses the local state without a read barrier, because it must work without quorum.
        """
        request: Any = call.request
        if call.asked or request.name in ("", self._core.node):
            return 0
        return self._number(request.name)

    def _other(self, call: Call) -> int:
        """Return the number of the node in `request.node`; 0 for this node or an unknown node."""
        request: Any = call.request
        return 0 if request.node in ("", self._core.node) else self._number(request.node)

    async def _holder(self, call: Call, where: Where) -> int:
        """Return the number of the node with the call's VM, image or store; 0 to run locally.

        :raises BlixardError: UNAVAILABLE if that node is unreachable or has left the cluster, or
            if the resource has moved since the call was forwarded.
        """
        await self._core.consensus.read_index()
        find = {Where.VM_NODE: _vm_node, Where.STORE_NODE: store_node}.get(where, _image_node)
        seen = self._pipeline.seen_by(call.principal).state
        node = find(seen, self._core.node, call.request)
        if node == self._core.node:
            return 0
        if where is Where.STORE_NODE and await opens_store_here(self._core, call, node):
            return 0
        if call.asked:
            raise _moved(f"the resource is on {node}, not on {self._core.node}")
        if not (number := self._number(node)):
            raise BlixardError(
                Code.UNAVAILABLE,
                f"the resource is on node {node}, which is no longer a member of the cluster",
            )
        if why := why_unknown(seen, node):  # fail immediately instead of after a timeout
            raise BlixardError(
                Code.UNAVAILABLE, f"the resource is on another node: {why}", field="node"
            )
        return number


def _where(call: Call) -> Where:
    """Return where to run a call. WaitVm needs the VM's node only to read the console log."""
    if isinstance(call.request, r.WaitVmRequest) and not call.request.console_text:
        return Where.HERE
    return call.method.where


def _vm_node(state: ClusterState, here: str, request: Any) -> str:
    vm = state.vm(request.name)
    return here if vm is None else vm.node


def _image_node(state: ClusterState, here: str, request: Any) -> str:
    """Return this node if it has the image or no node does; else prefer an undamaged replica."""
    image = state.images.get(f"{request.name}:{request.version}")
    holders = () if image is None else image.holders
    if image is None or here in holders or not holders:
        return here
    return min(holders, key=lambda node: (node in image.damaged_on, node))


def _moved(message: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"{message}: try again", retry_after=0.1)
