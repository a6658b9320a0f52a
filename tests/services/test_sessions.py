"""Whatever is under way by a token ends with it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager

import pytest
from msgspec import UNSET, UnsetType

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.record import TokenRecord
from blixard.security import tokens
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.tasks import start_task

PATIENCE = 60.0


async def by_token(
    node: InProcessNode, *, seconds: float = 0, tenants: tuple[str, ...] | UnsetType = UNSET
) -> Principal:
    """Whoever calls with a new token."""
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
async def following(node: InProcessNode) -> AsyncIterator[None]:
    task = start_task(node.pipeline.sessions.watch_revocations(node.node.consensus.watch))
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait({task})


async def read_on(node: InProcessNode, who: Principal) -> BlixardError:
    """Read a console that says nothing until the call is ended."""
    await node.apply(image="tiny")
    request = r.ReadVmConsoleRequest(name="web1", follow=True)
    call = node._call("VmService/ReadVmConsole", request)
    call = Call(method=call.method, request=request, principal=who, transport="test")
    with pytest.raises(BlixardError) as caught:
        async with asyncio.timeout(PATIENCE), aclosing(node.pipeline.stream(call)) as items:
            async for _ in items:
                pass
    return caught.value


async def test_it_is_revoked(node: InProcessNode) -> None:
    async with following(node):
        who = await by_token(node)
        reading = start_task(read_on(node, who))
        done, _ = await asyncio.wait({reading}, timeout=0.3)
        assert not done
        await node.propose(c.RevokeToken(id=who.token))
        error = await reading
        assert (error.code, error.message) == (Code.UNAUTHENTICATED, "token ci has been revoked")
        assert (await read_on(node, who)).code is Code.UNAUTHENTICATED, "also what comes later"


async def test_it_expires(node: InProcessNode) -> None:
    error = await read_on(node, await by_token(node, seconds=1.0))
    assert (error.code, error.message) == (Code.UNAUTHENTICATED, "token ci has expired")


async def test_its_vm_moves_to_another_tenant(node: InProcessNode) -> None:
    """Whoever looks at a console then looks at somebody else's guest."""
    async with following(node):
        who = await by_token(node, tenants=("default",))
        reading = start_task(read_on(node, who))
        done, _ = await asyncio.wait({reading}, timeout=0.3)
        assert not done
        await node.apply(description="still ours")
        done, _ = await asyncio.wait({reading}, timeout=0.1)
        assert not done
        await node.apply(new_tenant="acme")
        error = await reading
        assert (error.code, error.message) == (Code.NOT_FOUND, "there is no VM web1 now")
