"""Merges the audit logs of all nodes into one stream.

Every node records all changes, but a denied call is recorded only by the node that denied it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing
from functools import partial
from heapq import heapify, heappop, heappush

from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.services.audit.search import limit_of

UNREAD_METHOD = "unread"
"""The method name of the placeholder event for a node that did not respond."""

EVENT_TIMEOUT_SECONDS = 30.0
"""How long to wait for another node's next event. Finding it may require reading gigabytes."""

ReplyStream = AsyncGenerator[Value, None]
_Events = AsyncGenerator[AuditEvent, None]
_Reader = Callable[[], Awaitable[AuditEvent | None]]


async def merge_events(
    request: r.ListAuditEventsRequest,
    local: ReplyStream,
    remote: Mapping[str, ReplyStream],
    unreachable: Iterable[str],
    now_ms: int,
) -> ReplyStream:
    """Yield this node's events and the other nodes' denials, in order.

    The stream ends with a placeholder event for each node whose log could not be read.

    :param unreachable: the nodes that are already known to be unreachable.
    """

    def placeholder_event(node: str, code: Code) -> AuditEvent:
        return AuditEvent(
            at_ms=now_ms, method=UNREAD_METHOD, resource=f"node/{node}", code=code.value
        )

    unread = [placeholder_event(node, Code.UNAVAILABLE) for node in unreachable]

    async def next_remote_event(node: str, items: ReplyStream) -> AuditEvent | None:
        try:
            async with asyncio.timeout(EVENT_TIMEOUT_SECONDS):
                return await _next_event(items)
        except (BlixardError, TimeoutError) as error:
            code = error.code if isinstance(error, BlixardError) else Code.UNAVAILABLE
            unread.append(placeholder_event(node, code))
            return None

    async with AsyncExitStack() as stack:
        for items in (local, *remote.values()):
            await stack.enter_async_context(aclosing(items))
        readers: list[_Reader] = [partial(_next_event, local)]
        readers += [partial(next_remote_event, node, items) for node, items in remote.items()]
        events = await stack.enter_async_context(aclosing(_merged(readers, request)))
        async for event in events:
            yield r.ListAuditEventsReply(event=event)
    for event in unread:
        yield r.ListAuditEventsReply(event=event)


async def _first_events(readers: Sequence[_Reader]) -> list[AuditEvent | None]:
    # Read the local log first, so that no remote read is left running if the local read fails.
    return [await readers[0](), *await asyncio.gather(*(read() for read in readers[1:]))]


async def _merged(readers: Sequence[_Reader], request: r.ListAuditEventsRequest) -> _Events:
    """Merge readers whose events are already in the requested order."""
    sign, limit = -1 if request.newest_first else 1, limit_of(request)
    first, count = await _first_events(readers), 0
    heap = [
        (sign * event.at_ms, sign * source, source, event)
        for source, event in enumerate(first)
        if event
    ]
    heapify(heap)
    while heap and count != limit:
        *_, source, event = heappop(heap)
        yield event
        count += 1
        if (next_event := await readers[source]()) is not None:
            heappush(heap, (sign * next_event.at_ms, sign * source, source, next_event))


async def _next_event(items: ReplyStream) -> AuditEvent | None:
    item = await anext(items, None)
    assert item is None or isinstance(item, r.ListAuditEventsReply)
    return None if item is None else item.event
