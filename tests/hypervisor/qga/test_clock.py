"""Setting the clock of a guest that stood still."""

from __future__ import annotations

import pytest

from blixard.hypervisor.qga.clock import SECOND_NS, sync_clock
from blixard.hypervisor.qga.session import AgentRefusedError
from tests.hypervisor.qga.scripted_agent import ScriptedAgent, ended

NOW = 1_800_000_000 * SECOND_NS
REFUSED = AgentRefusedError(
    "web1", "guest-set-time", "this feature or command is not currently supported"
)


async def behind(agent: ScriptedAgent) -> float:
    return await sync_clock(agent, lambda: NOW)


async def test_a_clock_that_is_behind_is_set() -> None:
    agent = ScriptedAgent(**{"guest-get-time": NOW - 3600 * SECOND_NS})
    assert await behind(agent) == 3600
    assert agent.asked[-1] == ("guest-set-time", {"time": NOW})


@pytest.mark.parametrize("ahead_ns", [0, 3600 * SECOND_NS, -SECOND_NS // 2])
async def test_one_that_is_right_or_ahead_is_left_alone(ahead_ns: int) -> None:
    agent = ScriptedAgent(**{"guest-get-time": NOW + ahead_ns})
    assert await behind(agent) == 0
    assert [command for command, _ in agent.asked] == ["guest-get-time"]


async def test_a_guest_without_hwclock_is_set_by_date() -> None:
    answers = {"guest-get-time": NOW - 60 * SECOND_NS, "guest-set-time": REFUSED}
    agent = ScriptedAgent(**answers)
    assert await behind(agent) == 60
    _, asked = next(one for one in agent.asked if one[0] == "SET_CLOCK")
    assert asked["arg"][-1] == "1800000000"
    denied = ScriptedAgent(**answers, SET_CLOCK=ended(1, err="date: Operation not permitted"))
    with pytest.raises(AgentRefusedError, match="Operation not permitted"):
        await behind(denied)
