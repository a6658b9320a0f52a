"""Every call is paced, except for the calls on which a node's lease depends."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any, cast

import pytest

from blixard.aiokit import pacing
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.schema.methods import METHODS, Kind
from blixard.security.principal import Principal
from blixard.services.base.call import Call, Dispatcher
from blixard.transport.calls import run_stream, run_unary

FLOOD = 10


class SlowDispatcher:
    """Each call takes a second on `clock`, which is longer than a time slice."""

    def __init__(self) -> None:
        self.served: list[str] = []

    def clock(self) -> float:
        return len(self.served)

    async def unary(self, call: Call) -> Value:
        self.served.append(call.method.name)
        return call.request

    async def stream(self, call: Call) -> AsyncIterator[Value]:
        yield await self.unary(call)


async def run(dispatcher: SlowDispatcher, name: str, kind: Any) -> None:
    method = next(method for method in METHODS if method.name == name)
    principal = Principal(kind=kind, name="caller", role=Role.ADMIN)
    call = Call(method=method, request=method.request(), principal=principal, transport="test")
    if method.kind is Kind.UNARY:
        await run_unary(cast(Dispatcher, dispatcher), call)
    else:
        assert [reply async for reply in run_stream(cast(Dispatcher, dispatcher), call)]


@pytest.mark.parametrize(
    ("name", "kind", "is_urgent"),
    [
        ("RenewLease", "node", True),
        ("HealthCheck", "node", True),
        ("ListVms", "node", False),
        ("RenewLease", "unix", False),
        ("HealthCheck", "token", False),
        ("Watch", "unix", False),
    ],
)
async def test_only_urgent_calls_of_nodes_run_after_the_time_slice(
    monkeypatch: pytest.MonkeyPatch, name: str, kind: str, is_urgent: bool
) -> None:
    dispatcher = SlowDispatcher()
    monkeypatch.setattr(pacing, "running_clock", lambda: dispatcher.clock)
    flood = (run(dispatcher, "GetClusterStatus", "unix") for _ in range(FLOOD))
    calls = asyncio.gather(*flood, run(dispatcher, name, kind))
    await asyncio.sleep(0)
    in_first_iteration = dispatcher.served.copy()
    await calls
    assert in_first_iteration == ["GetClusterStatus", *([name] if is_urgent else [])]
    assert len(dispatcher.served) == FLOOD + 1
