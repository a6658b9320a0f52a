"""Setting the clock of a guest that was paused."""

from __future__ import annotations

import pytest

from blixard.hypervisor.qga.clock import SECOND_NS, sync_clock
from blixard.hypervisor.qga.session import AgentRefusedError
from tests.hypervisor.qga.scripted_agent import ScriptedAgent, exited

NOW = 1_800_000_000 * SECOND_NS
REFUSED = AgentRefusedError(
    "web1", "guest-set-time", "this feature or command is not currently supported"
)


async def sync(agent: ScriptedAgent) -> float:
    return await sync_clock(agent, lambda: NOW)


async def test_a_clock_that_is_behind_is_set() -> None:
    agent = ScriptedAgent(**{"guest-get-time": NOW - 3600 * SECOND_NS})
    assert await sync(agent) == 3600
    assert agent.calls[-1] == ("guest-set-time", {"time": NOW})


@pytest.mark.parametrize("ahead_ns", [0, 3600 * SECOND_NS, -SECOND_NS // 2])
async def test_correct_or_fast_clock_is_unchanged(ahead_ns: int) -> None:
    agent = ScriptedAgent(**{"guest-get-time": NOW + ahead_ns})
    assert await sync(agent) == 0
    assert [command for command, _ in agent.calls] == ["guest-get-time"]


async def test_a_guest_without_hwclock_is_set_by_date() -> None:
    answers = {"guest-get-time": NOW - 60 * SECOND_NS, "guest-set-time": REFUSED}
    agent = ScriptedAgent(**answers)
    assert await sync(agent) == 60
    _, arguments = next(call for call in agent.calls if call[0] == "SET_CLOCK")
    assert arguments["arg"][-1] == "1800000000"
    denied = ScriptedAgent(**answers, SET_CLOCK=exited(1, err="date: Operation not permitted"))
    with pytest.raises(AgentRefusedError, match="Operation not permitted"):
        await sync(denied)
