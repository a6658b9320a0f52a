"""A checkpoint freezes a guest for a moment, in which its agent refuses all but a thaw."""

from __future__ import annotations

import pytest

from blixard.hypervisor.qga import session
from blixard.hypervisor.qga.session import AgentRefusedError, retry_while_frozen

FROZEN = "Command guest-exec-status has been disabled: the agent is in frozen state"


class Agent:
    """Refuses with each of the reasons in turn, and then answers."""

    def __init__(self, *reasons: str) -> None:
        self.reasons = list(reasons)

    async def ask(self) -> str:
        if self.reasons:
            raise AgentRefusedError("web1", "guest-exec-status", self.reasons.pop(0))
        return "done"


async def test_a_question_outlasts_a_freeze() -> None:
    assert await retry_while_frozen(Agent(FROZEN, FROZEN).ask) == "done"


async def test_what_the_guest_forbids_is_not_asked_again() -> None:
    with pytest.raises(AgentRefusedError, match="block-rpcs"):
        await retry_while_frozen(Agent("Command guest-exec-status has been disabled").ask)


async def test_a_guest_that_stays_frozen_is_said_to_be(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "THAW_SECONDS", 0.0)
    with pytest.raises(AgentRefusedError, match="have not been thawed"):
        await retry_while_frozen(Agent(FROZEN).ask)
