"""A caller's flood of calls delays only that caller."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.aiokit.pacing import compute
from blixard.client.retry import RetryPolicy
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Reason
from blixard.schema.methods import Effect
from blixard.services import overload
from blixard.services.fair_queue import CONCURRENCY_PER_CALLER
from tests.services.two_nodes import Pair, pair
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.tasks import start_task

FLOOD = 50 * CONCURRENCY_PER_CALLER[Effect.READ]
CALLS = {"here": (1, r.ListVmsRequest()), "at the leader": (2, r.ListMembersRequest())}
"""The number of the node that receives the call, and the request."""
KEYS = {r.ListVmsRequest: "VmService/ListVms", r.ListMembersRequest: "MemberService/ListMembers"}


@pytest.fixture
async def both(empty: InProcessNode, tmp_path: Path) -> AsyncIterator[Pair]:
    async with pair(empty, tmp_path / "n2") as nodes:
        yield nodes


async def call_via(both: Pair, number: int, request: Value, role: Role = Role.OPERATOR) -> Value:
    call = both.first._call(KEYS[type(request)], request, role=role)
    return await both.routers[number].unary(call)


@pytest.mark.parametrize("location", CALLS)
async def test_flood_from_one_caller_does_not_delay_others(both: Pair, location: str) -> None:
    ended: list[str] = []

    async def call_and_record(role: Role) -> None:
        await call_via(both, *CALLS[location], role)
        ended.append(role)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(FLOOD):
            tasks.create_task(call_and_record(Role.OPERATOR))
        tasks.create_task(call_and_record(Role.VIEWER))
    assert len(ended) == FLOOD + 1
    assert ended.index(Role.VIEWER) < FLOOD // 4


async def test_cancelled_call_releases_its_slot(both: Pair) -> None:
    arguments = CALLS["here"]
    calls = [
        start_task(call_via(both, *arguments))
        for _ in range(3 * CONCURRENCY_PER_CALLER[Effect.READ])
    ]
    await asyncio.sleep(0)
    for call in calls:
        call.cancel()
    await asyncio.gather(*calls, return_exceptions=True)
    assert await call_via(both, *arguments) is not None


async def test_overloaded_node_refuses_only_the_excess_calls(
    both: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(overload, "BACKLOG_SECONDS_MAX", 0)
    release = threading.Event()
    admitted = [start_task(compute(release.wait)) for _ in range(2)]
    admitted += [
        start_task(call_via(both, *CALLS["here"])) for _ in range(overload.CALLS_ALWAYS_ADMITTED)
    ]
    excess = start_task(call_via(both, *CALLS["here"]))
    admitted.append(start_task(call_via(both, *CALLS["here"], Role.VIEWER)))
    admitted.append(start_task(call_via(both, 1, r.ListMembersRequest())))
    await asyncio.sleep(0)
    release.set()
    await asyncio.gather(*admitted)
    with pytest.raises(BlixardError) as refusal:
        await excess
    assert refusal.value.reason == Reason.OVERLOADED
    assert RetryPolicy().delay(Effect.READ, refusal.value, failures=9, waited=0, jitter=0)
    assert await call_via(both, *CALLS["here"]) is not None
