"""Forwards a call that arrived on one transport to an endpoint of another."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

from blixard.model.base import Value
from blixard.services.base.call import Call
from blixard.transport.endpoint import Endpoint


async def unary(endpoint: Endpoint, call: Call) -> Value:
    """Run a UNARY or UPLOAD call at `endpoint`, keeping its request ID and deadline."""
    return await endpoint.unary(
        call.method,
        call.request,
        request_id=call.request_id,
        timeout=_seconds_left(call),
        body=call.body,
    )


async def stream(endpoint: Endpoint, call: Call) -> AsyncGenerator[Value, None]:
    """Run a SERVER_STREAM or BIDIRECTIONAL call at `endpoint`, as `unary` does."""
    items = endpoint.stream(
        call.method,
        call.request,
        request_id=call.request_id,
        timeout=_seconds_left(call),
        inputs=call.inputs,
    )
    async with aclosing(items):
        async for item in items:
            yield item


def _seconds_left(call: Call) -> float | None:
    """Return the seconds until the deadline."""
    if call.deadline is None:
        return None
    return max(0.0, call.deadline - asyncio.get_running_loop().time())
