"""While a checkpoint has frozen a guest, its agent rejects every command except a thaw."""

from __future__ import annotations

import pytest

from blixard.hypervisor.qga import session
from blixard.hypervisor.qga.session import AgentRefusedError, retry_while_frozen

FROZEN = "Command guest-exec-status has been disabled: the agent is in frozen state"


class Agent:
    """Rejects one call for each of `reasons`, and then succeeds."""

    def __init__(self, *reasons: str) -> None:
        self.reasons = list(reasons)

    async def ask(self) -> str:
        if self.reasons:
            raise AgentRefusedError("web1", "guest-exec-status", self.reasons.pop(0))
        return "done"


async def test_call_is_retried_during_a_freeze() -> None:
    assert await retry_while_frozen(Agent(FROZEN, FROZEN).ask) == "done"


async def test_disabled_command_is_not_retried() -> None:
    with pytest.raises(AgentRefusedError, match="block-rpcs"):
        await retry_while_frozen(Agent("Command guest-exec-status has been disabled").ask)


async def test_guest_that_stays_frozen_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "THAW_SECONDS", 0.0)
    with pytest.raises(AgentRefusedError, match="have not been thawed"):
        await retry_while_frozen(Agent(FROZEN).ask)
