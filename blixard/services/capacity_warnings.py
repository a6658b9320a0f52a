"""Adds a warning to the reply if a call exceeds a node's capacity limit that is not enforced."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

from msgspec.structs import replace

from blixard.schema.methods import BY_KEY, Effect, Kind
from blixard.services.base.context import CallContext


def with_capacity_warnings(method_key: str, handle: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a handler so that its reply includes the capacity warnings.

    The handler is returned unchanged if it only reads or its reply has no `warnings` field.
    """
    method = BY_KEY[method_key]
    if method.effect is Effect.READ or "warnings" not in method.reply.__struct_fields__:
        return handle
    return _wrap_stream(handle) if method.kind is Kind.SERVER_STREAM else _wrap_unary(handle)


def _wrap_unary(handle: Callable[[CallContext, Any], Awaitable[Any]]) -> Callable[..., Any]:
    async def wrapper(ctx: CallContext, request: Any) -> Any:
        return _add_warnings(await handle(ctx, request), ctx)

    return wrapper


def _wrap_stream(handle: Callable[[CallContext, Any], AsyncIterator[Any]]) -> Callable[..., Any]:
    async def wrapper(ctx: CallContext, request: Any) -> AsyncGenerator[Any, None]:
        items = handle(ctx, request)
        assert isinstance(items, AsyncGenerator)
        async with aclosing(items):
            async for item in items:
                yield _add_warnings(item, ctx) if getattr(item, "vm", None) else item

    return wrapper


def _add_warnings(reply: Any, ctx: CallContext) -> Any:
    """Add the call's warnings to a reply, without duplicates.

    A handler that tries a command with `CallContext.dry_run` before committing it collects each
    warning twice.
    """
    if not ctx.warnings:
        return reply
    return replace(reply, warnings=tuple(dict.fromkeys((*reply.warnings, *ctx.warnings))))
