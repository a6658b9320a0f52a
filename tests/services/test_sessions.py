"""A streaming call ends when its token is no longer valid for it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager

import pytest
from msgspec import UNSET, UnsetType

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import TokenRecord
from blixard.security import tokens
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.tasks import start_task

TIMEOUT_SECONDS = 60.0


async def token_principal(
    node: InProcessNode, *, seconds: float = 0, tenants: tuple[str, ...] | UnsetType = UNSET
) -> Principal:
    """Create a token, and return its principal."""
    text, stored = tokens.mint(lambda count: bytes(range(count)))
    now_ms = node.pipeline.node_ctx.now_ms()
    record = TokenRecord(
        id=stored.id,
        name="ci",
        role=Role.OPERATOR,
        secret_sha256=stored.secret_sha256,
        created_at_ms=now_ms,
        expires_at_ms=now_ms + int(seconds * 1000) if seconds else 0,
        tenants=tenants,
    )
    outcome = await node.propose(c.CreateToken(token=record))
    assert outcome.code is None
    return node.pipeline.authenticate(text)


@asynccontextmanager
async def watching_revocations(node: InProcessNode) -> AsyncIterator[None]:
    task = start_task(node.pipeline.sessions.watch_revocations(node.node.consensus.watch))
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait({task})


async def follow_console(node: InProcessNode, principal: Principal) -> BlixardError:
    """Follow a silent console, and return the error that ends the call."""
    await node.apply(image="tiny")
    request = r.ReadVmConsoleRequest(name="web1", follow=True)
    call = node._call("VmService/ReadVmConsole", request)
    call = Call(method=call.method, request=request, principal=principal, transport="test")
    with pytest.raises(BlixardError) as caught:
        async with asyncio.timeout(TIMEOUT_SECONDS), aclosing(node.pipeline.stream(call)) as items:
            async for _ in items:
                pass
    return caught.value


async def test_session_ends_when_its_token_is_revoked(node: InProcessNode) -> None:
    async with watching_revocations(node):
        principal = await token_principal(node)
        reading = start_task(follow_console(node, principal))
        done, _ = await asyncio.wait({reading}, timeout=0.3)
        assert not done
        await node.propose(c.RevokeToken(id=principal.token))
        error = await reading
        assert (error.code, error.message) == (Code.UNAUTHENTICATED, "token ci has been revoked")
        assert (await follow_console(node, principal)).code is Code.UNAUTHENTICATED, (
            "later calls fail too"
        )


async def test_session_ends_when_its_token_expires(node: InProcessNode) -> None:
    error = await follow_console(node, await token_principal(node, seconds=1.0))
    assert (error.code, error.message) == (Code.UNAUTHENTICATED, "token ci has expired")


async def test_session_ends_when_its_vm_is_transferred_to_another_tenant(
    node: InProcessNode,
) -> None:
    """The caller would otherwise see the console of another tenant's guest."""
    async with watching_revocations(node):
        principal = await token_principal(node, tenants=("default",))
        reading = start_task(follow_console(node, principal))
        done, _ = await asyncio.wait({reading}, timeout=0.3)
        assert not done
        await node.apply(description="still ours")
        done, _ = await asyncio.wait({reading}, timeout=0.1)
        assert not done
        await node.apply(new_tenant="acme")
        error = await reading
        assert (error.code, error.message) == (Code.NOT_FOUND, "there is no VM web1 anymore")
