"""An idle leader sends fewer heartbeats, as long as nothing may have been lost."""

from __future__ import annotations

from collections.abc import Collection

import pytest

from blixard.consensus.core.messages import Message, MessageKind
from blixard.model.errors import BlixardError
from tests.consensus.core.nodes import config, drain, leader_of_three


def heartbeat_ticks(*, answering: Collection[int], caught_up: Collection[int]) -> list[int]:
    node, storage = leader_of_three(idle_heartbeat_tick=3)
    for follower in caught_up:
        index = node.basic_status().last_index
        node.step(Message(MessageKind.APP_RESP, 1, follower, node.term, index=index))
    ticks = []
    for tick in range(1, 10):
        node.tick()
        sent = (message for ready in drain(node, storage) for message in ready.messages)
        if any(message.kind is MessageKind.HEARTBEAT for message in sent):
            ticks.append(tick)
            for follower in answering:
                node.step(Message(MessageKind.HEARTBEAT_RESP, 1, follower, node.term))
    return ticks


def test_healthy_followers_get_every_third_heartbeat() -> None:
    assert heartbeat_ticks(answering=(2, 3), caught_up=(2, 3)) == [3, 6, 9]


def test_unanswered_heartbeat_is_repeated_at_each_tick() -> None:
    assert heartbeat_ticks(answering=(2,), caught_up=(2, 3)) == [3, 4, 5, 6, 7, 8, 9]


def test_follower_that_lacks_entries_gets_a_heartbeat_at_each_tick() -> None:
    assert heartbeat_ticks(answering=(2, 3), caught_up=(2,)) == list(range(1, 10))


def test_idle_interval_leaves_time_for_a_repetition() -> None:
    with pytest.raises(BlixardError, match="half of election_tick"):
        config(idle_heartbeat_tick=6).check()
