"""A caller's flood of calls delays only that caller."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.schema.methods import Effect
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
