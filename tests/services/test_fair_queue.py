"""Who calls a lot waits for themselves; everybody else is served as if they were not there."""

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
"""The node that is asked, and what."""
KEYS = {r.ListVmsRequest: "VmService/ListVms", r.ListMembersRequest: "MemberService/ListMembers"}


@pytest.fixture
async def both(empty: InProcessNode, tmp_path: Path) -> AsyncIterator[Pair]:
    async with pair(empty, tmp_path / "n2") as made:
        yield made


async def ask(both: Pair, asked: int, request: Value, role: Role = Role.OPERATOR) -> Value:
    call = both.first._call(KEYS[type(request)], request, role=role)
    return await both.routers[asked].unary(call)


@pytest.mark.parametrize("carried_out", CALLS)
async def test_one_callers_flood_is_not_before_others(both: Pair, carried_out: str) -> None:
    ended: list[str] = []

    async def note(role: Role) -> None:
        await ask(both, *CALLS[carried_out], role)
        ended.append(role)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(FLOOD):
            tasks.create_task(note(Role.OPERATOR))
        tasks.create_task(note(Role.VIEWER))
    assert len(ended) == FLOOD + 1
    assert ended.index(Role.VIEWER) < FLOOD // 4


async def test_a_call_that_is_given_up_leaves_its_place(both: Pair) -> None:
    asked = CALLS["here"]
    calls = [start_task(ask(both, *asked)) for _ in range(3 * CONCURRENCY_PER_CALLER[Effect.READ])]
    await asyncio.sleep(0)
    for call in calls:
        call.cancel()
    await asyncio.gather(*calls, return_exceptions=True)
    assert await ask(both, *asked) is not None
