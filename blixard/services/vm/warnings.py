"""Adds warnings about likely guest misconfiguration to replies that create or change a VM.

These problems are not errors, because the configuration may still be right. For example, a guest
might read its user-data with a program other than cloud-init. Only new user-data that no guest can
read is refused.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any, TypeVar

from msgspec.structs import replace

from blixard.aiokit.pacing import compute
from blixard.cloud_init import network, other_formats, user_data
from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.vm import DesiredState, VmSpec
from blixard.services.base.context import CallContext

Reply = TypeVar("Reply", r.VmReply, r.ApplyVmReply)


def with_guest_warnings(
    handle: Callable[[CallContext, Any], Awaitable[Reply]],
) -> Callable[[CallContext, Any], Awaitable[Reply]]:
    """Wrap a unary handler so that its reply includes the warnings."""

    async def wrapper(ctx: CallContext, request: Any) -> Reply:
        if getattr(request, "state", None) is DesiredState.ABSENT:
            return await handle(ctx, request)
        await _refuse_new_butane(ctx, request)
        if text := getattr(request, "spec", VmSpec()).network_config:
            await compute(network.static_addresses, text)  # The planner then finds it in the cache.
        reply = await handle(ctx, request)
        guest_warnings = await _guest_warnings(request)
        if not guest_warnings:
            return reply
        warnings: tuple[str, ...] = reply.warnings + guest_warnings
        return replace(reply, warnings=warnings)

    return wrapper


def with_guest_warnings_on_last_item(
    handle: Callable[[CallContext, r.AdoptVmRequest], AsyncIterator[r.AdoptProgress]],
) -> Callable[[CallContext, r.AdoptVmRequest], AsyncIterator[r.AdoptProgress]]:
    """Wrap the AdoptVm handler so that its last item includes the warnings."""

    async def wrapper(
        ctx: CallContext, request: r.AdoptVmRequest
    ) -> AsyncGenerator[r.AdoptProgress, None]:
        await _refuse_new_butane(ctx, request)
        items = handle(ctx, request)
        assert isinstance(items, AsyncGenerator)
        async with aclosing(items):
            async for item in items:
                if item.vm is None:
                    yield item
                    continue
                guest_warnings = await _guest_warnings(request)
                yield replace(item, warnings=item.warnings + guest_warnings)

    return wrapper


async def _refuse_new_butane(ctx: CallContext, request: Any) -> None:
    """Refuse Butane, unless the VM already has this text: its playbook must keep working."""
    spec, mask = getattr(request, "spec", VmSpec()), getattr(request, "update_mask", ())
    if not spec.user_data or (mask and "user_data" not in mask):
        return
    state = ctx.node_ctx.state
    vm = state.vm(spec.name) or state.vm(getattr(request, "new_name", ""))
    if vm and vm.user_data_fingerprint == ctx.node_ctx.secrets.fingerprint(spec.user_data):
        return
    if await compute(other_formats.is_butane, spec.user_data):
        raise invalid("spec.user_data", other_formats.BUTANE_PROBLEM)


async def _guest_warnings(request: Any) -> tuple[str, ...]:
    spec = getattr(request, "spec", VmSpec())
    if spec.user_data or spec.network_config:
        return await compute(_collect_warnings, request, spec)
    # There is no text to parse, so the checks take less time than starting a thread would.
    return _collect_warnings(request, spec)


def _collect_warnings(request: Any, spec: VmSpec) -> tuple[str, ...]:
    given = getattr(request, "update_mask", ()) or ("user_data", "network_config", "nics")
    warnings = []
    if spec.user_data and "user_data" in given:
        warnings += [f"user_data, {problem}" for problem in user_data.problems(spec.user_data)]
    if spec.network_config and "network_config" in given:
        warnings += [
            f"network_config, {problem}" for problem in network.problems(spec.network_config)
        ]
    warnings += [
        f"{fwd.listener} is open to anyone who can reach the VM's host if "
        "vm.forward_beyond_loopback is true on that node: only the guest protects this port"
        for nic in (spec.nics if "nics" in given else ())
        for fwd in nic.forwards or ()
        if not fwd.is_local
    ]
    return tuple(warnings)
