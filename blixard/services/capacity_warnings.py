"""Adds a warning to replies when a call overcommits a node and no capacity limit is set."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

from msgspec.structs import replace

from blixard.schema.methods import BY_KEY, Effect, Kind
from blixard.services.base.context import Request


def minding_room(key: str, handle: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a handler to add capacity warnings, if it makes changes and its reply has warnings."""
    method = BY_KEY[key]
    if method.effect is Effect.READ or "warnings" not in method.reply.__struct_fields__:
        return handle
    return _stream(handle) if method.kind is Kind.SERVER_STREAM else _unary(handle)


def _unary(handle: Callable[[Request, Any], Awaitable[Any]]) -> Callable[..., Any]:
    async def minding(ctx: Request, request: Any) -> Any:
        return _with(await handle(ctx, request), ctx)

    return minding


def _stream(handle: Callable[[Request, Any], AsyncIterator[Any]]) -> Callable[..., Any]:
    async def minding(ctx: Request, request: Any) -> AsyncGenerator[Any, None]:
        items = handle(ctx, request)
        assert isinstance(items, AsyncGenerator)
        async with aclosing(items):
            async for item in items:
                yield _with(item, ctx) if getattr(item, "vm", None) else item

    return minding


def _with(reply: Any, ctx: Request) -> Any:
    """Add the call's warnings to a reply, dropping duplicates from `Request.rehearse`."""
    if not ctx.warnings:
        return reply
    return replace(reply, warnings=tuple(dict.fromkeys((*reply.warnings, *ctx.warnings))))
