"""Warns when a call names a tenant that does not exist yet, because that may be a typo.

A tenant is never created explicitly, so a mistyped name would silently start a new tenant.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any

from msgspec.structs import replace

from blixard.model.requests import CreateTokenRequest
from blixard.model.requests.policies import SetTenantQuotaRequest
from blixard.model.tenant import DEFAULT, SHARED
from blixard.schema.methods import BY_KEY, Effect, Kind
from blixard.services.base.context import CallContext
from blixard.services.tenants.service import leftover_warning
from blixard.state.access import quotas
from blixard.state.cluster import ClusterState

TENANTS_SHOWN = 5


def with_tenant_warnings(method_key: str, handle: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a handler to add the warning, if the method makes changes and can name a tenant."""
    method = BY_KEY[method_key]
    fields = {"tenant", "tenants", "new_tenant"} & set(method.request.__struct_fields__)
    if (
        not fields
        or method.effect is Effect.READ
        or method.name.startswith(("Delete", "Prune"))  # these create no tenant
        or "warnings" not in method.reply.__struct_fields__
    ):
        return handle
    return _wrap_stream(handle) if method.kind is Kind.SERVER_STREAM else _wrap_unary(handle)


async def new_tenant_warnings(ctx: CallContext) -> tuple[str, ...]:
    """Return a warning for each named tenant that does not exist yet, or seems abandoned.

    A caller that is limited to certain tenants gets no warning, because it can name only those
    tenants.
    """
    request: Any = ctx.call.request
    requested = {getattr(request, name, "") for name in ("tenant", "new_tenant")}
    requested |= set(getattr(request, "tenants", ()))
    requested -= {"", DEFAULT, SHARED, quotas.DEFAULT_QUOTA_TENANT}
    if not requested or ctx.call.principal.tenants:
        return ()
    state, sets_quota = ctx.node_ctx.state, isinstance(request, SetTenantQuotaRequest)
    warnings = {
        name: _new_tenant_warning(state, name, "" if sets_quota else _quota_note(state))
        for name in requested - quotas.known_tenants(state)
    }
    if isinstance(request, CreateTokenRequest):
        names = sorted(requested)
        leftovers = await asyncio.gather(*(leftover_warning(ctx, name) for name in names))
        warnings |= {name: text for name, text in zip(names, leftovers, strict=True) if text}
    return tuple(warnings[name] for name in sorted(warnings))


def _quota_note(state: ClusterState) -> str:
    return (
        ", and has the default quota"
        if quotas.DEFAULT_QUOTA_TENANT in state.quotas
        else ", and has no quota"
    )


def _new_tenant_warning(state: ClusterState, name: str, quota_note: str) -> str:
    known = sorted(quotas.known_tenants(state) - {DEFAULT, SHARED})
    others = f" (existing tenants: {', '.join(known[:TENANTS_SHOWN])})" if known else ""
    return f"tenant {name} is new{quota_note}{others}"


def _wrap_unary(handle: Callable[[CallContext, Any], Awaitable[Any]]) -> Callable[..., Any]:
    async def wrapper(ctx: CallContext, request: Any) -> Any:
        warnings = await new_tenant_warnings(ctx)
        reply = await handle(ctx, request)
        return _add_warnings(reply, warnings)

    return wrapper


def _wrap_stream(handle: Callable[[CallContext, Any], AsyncIterator[Any]]) -> Callable[..., Any]:
    async def wrapper(ctx: CallContext, request: Any) -> AsyncGenerator[Any, None]:
        warnings, items = await new_tenant_warnings(ctx), handle(ctx, request)
        assert isinstance(items, AsyncGenerator)
        async with aclosing(items):
            async for item in items:
                resource = getattr(item, "vm", None) or getattr(item, "image", None)
                yield _add_warnings(item, warnings) if resource else item

    return wrapper


def _add_warnings(reply: Any, messages: tuple[str, ...]) -> Any:
    """Add the warnings to a reply, but only if the call changed something."""
    has_changed = getattr(reply, "changed", True) and not getattr(reply, "needs_content", False)
    return (
        replace(reply, warnings=(*messages, *reply.warnings)) if messages and has_changed else reply
    )
