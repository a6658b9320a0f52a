"""Queries several nodes for data such as their usage, and caches the replies for all callers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, TypeVar

from blixard.aiokit.tasks import spawn
from blixard.model.base import Value
from blixard.model.errors import BlixardError
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.state.liveness import unreachable_since
from blixard.usage.rates import newest_sample_ms

RequestT = TypeVar("RequestT", bound=Value)
ReplyT = TypeVar("ReplyT", bound=Value)

PEER_TIMEOUT_SECONDS = 3.0
CACHED_ANSWERS_MAX = 4096
_SAMPLING_MS = 1000
"""How long after the start of a sampling interval the cached replies are dropped.

The delay gives all nodes time to take their new samples.
"""


class Gatherer:
    """Sends each distinct request to each other node at most once per sampling interval.

    A failure is cached too, so that a node that has just died delays only the first callers.
    """

    def __init__(self) -> None:
        self._interval_ms = 0
        self._answers: dict[tuple[str, Value], asyncio.Task[Any]] = {}

    async def gather(
        self,
        ctx: CallContext,
        requests: Mapping[str, RequestT],
        answer_locally: Callable[[CallContext, RequestT], Awaitable[ReplyT]],
    ) -> tuple[list[ReplyT], tuple[str, ...]]:
        """Send each node its request. Return the replies, and the nodes that did not reply."""
        node_ctx, nodes = ctx.node_ctx, sorted(requests)
        replies: dict[str, ReplyT | None] = await self.ask_peers(node_ctx, requests)
        if node_ctx.node in requests:
            replies[node_ctx.node] = await _or_none(answer_locally(ctx, requests[node_ctx.node]))
        return (
            [reply for node in nodes if (reply := replies.get(node)) is not None],
            tuple(node for node in nodes if replies.get(node) is None),
        )

    async def ask_peers(
        self, node_ctx: NodeContext, requests: Mapping[str, Value]
    ) -> dict[str, Any]:
        """Send each reachable other node its request. A node that did not reply maps to None."""
        interval_ms = newest_sample_ms(node_ctx.now_ms() - _SAMPLING_MS)
        if interval_ms != self._interval_ms or len(self._answers) > CACHED_ANSWERS_MAX:
            self._interval_ms, self._answers = interval_ms, {}
        state = node_ctx.state
        calls = {
            node: self._shared_call(node_ctx, node, requests[node])
            for node in requests
            if node != node_ctx.node and not unreachable_since(state, node)
        }
        if pending := [call for call in calls.values() if not call.done()]:
            # Unlike `asyncio.gather`, `asyncio.wait` does not cancel the shared calls if this
            # caller is cancelled.
            await asyncio.wait(pending)
        return {node: call.result() for node, call in calls.items()}

    def _shared_call(self, node_ctx: NodeContext, node: str, request: Value) -> asyncio.Task[Any]:
        if (call := self._answers.get((node, request))) is None:
            # `on_failure` can ignore an exception in the task, because `Gatherer.gather` raises
            # that exception to each caller.
            work = _call_peer(node_ctx, node, request)
            call = spawn(work, name=f"query of {node}", on_failure=lambda error: None)
            self._answers[node, request] = call
        return call


async def _call_peer(node_ctx: NodeContext, node: str, request: Value) -> Value | None:
    try:
        async with asyncio.timeout(PEER_TIMEOUT_SECONDS):
            return await _or_none(node_ctx.call_peer(node, request))
    except TimeoutError:
        return None


async def _or_none(call: Awaitable[ReplyT]) -> ReplyT | None:
    """Return the reply, or None after an error.

    Errors are expected, because a node may be down or too old to know the method.
    """
    try:
        return await call
    except BlixardError:
        return None
