"""A command with an unknown outcome is proposed again, and is applied only once."""

from __future__ import annotations

import pytest

from blixard.consensus.ports import OutcomeUnknown
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.services.base.context import UNKNOWN_OUTCOMES_MAX
from tests.support.clusters.in_process_node import InProcessNode


async def test_retry_returns_the_first_result(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    propose, lost = node.node.engine.propose, list[object]()

    async def lose_the_answer(payload: bytes) -> object:
        outcome = await propose(payload)
        if b"web1" in payload and len(lost) < 2:
            lost.append(outcome)
            raise OutcomeUnknown("the answer did not come")
        return outcome

    monkeypatch.setattr(node.node.engine, "propose", lose_the_answer)
    reply = await node.apply("web1", image="tiny")
    assert lost[0] == lost[1]
    assert reply.vm is not None
    assert reply.vm.uuid == node.vm("web1").uuid


async def test_retries_stop_at_the_limit(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts = 0

    async def fail(payload: bytes) -> object:
        nonlocal attempts
        attempts += 1
        raise OutcomeUnknown("the answer did not come")

    monkeypatch.setattr(node.node.engine, "propose", fail)
    with pytest.raises(BlixardError, match="did not come"):
        await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest(name="v", size_mib=8))
    assert attempts == UNKNOWN_OUTCOMES_MAX
    monkeypatch.undo()
