"""Warns when a call names a tenant that does not exist yet, because that may be a typo."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

from msgspec.structs import replace

from blixard.model.governing_requests import SetTenantQuotaRequest
from blixard.model.tenant import DEFAULT, SHARED
from blixard.schema.methods import BY_KEY, Effect, Kind
from blixard.services.base.context import Request
from blixard.state.access import quotas
from blixard.state.cluster import ClusterState

KNOWN_SHOWN = 5


def minding_tenants(key: str, handle: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a handler to add the warning, if the method makes changes and can name a tenant."""
    method = BY_KEY[key]
    fields = {"tenant", "tenants", "new_tenant"} & set(method.request.__struct_fields__)
    if (
        not fields
        or method.effect is Effect.READ
        or "warnings" not in method.reply.__struct_fields__
    ):
        return handle
    return _stream(handle) if method.kind is Kind.SERVER_STREAM else _unary(handle)


def warnings(ctx: Request) -> tuple[str, ...]:
    """Return a warning for each new tenant. Scoped callers can name only their own, so get none."""
    request: Any = ctx.call.request
    asked = {getattr(request, name, "") for name in ("tenant", "new_tenant")}
    asked |= set(getattr(request, "tenants", ()))
    asked -= {"", DEFAULT, SHARED, quotas.EVERY}
    if not asked or ctx.call.principal.tenants:
        return ()
    state, limits = ctx.core.state, isinstance(request, SetTenantQuotaRequest)
    new = sorted(asked - quotas.tenants(state))
    return tuple(_warning(state, name, "" if limits else _limited(state)) for name in new)


def _limited(state: ClusterState) -> str:
    return ", and has the default quota" if quotas.EVERY in state.quotas else ", and has no quota"


def _warning(state: ClusterState, name: str, limited: str) -> str:
    known = sorted(quotas.tenants(state) - {DEFAULT, SHARED})
    others = f" (existing tenants: {', '.join(known[:KNOWN_SHOWN])})" if known else ""
    return f"tenant {name} is new{limited}{others}"


def _unary(handle: Callable[[Request, Any], Awaitable[Any]]) -> Callable[..., Any]:
    async def minding(ctx: Request, request: Any) -> Any:
        found = warnings(ctx)
        reply = await handle(ctx, request)
        return _with(reply, found)

    return minding


def _stream(handle: Callable[[Request, Any], AsyncIterator[Any]]) -> Callable[..., Any]:
    async def minding(ctx: Request, request: Any) -> AsyncGenerator[Any, None]:
        found, items = warnings(ctx), handle(ctx, request)
        assert isinstance(items, AsyncGenerator)
        async with aclosing(items):
            async for item in items:
                made = getattr(item, "vm", None) or getattr(item, "image", None)
                yield _with(item, found) if made else item

    return minding


def _with(reply: Any, found: tuple[str, ...]) -> Any:
    """Add the warnings to a reply, but only if the call changed something."""
    made = getattr(reply, "changed", True) and not getattr(reply, "needs_content", False)
    return replace(reply, warnings=(*found, *reply.warnings)) if found and made else reply
