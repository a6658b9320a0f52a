"""Who gets the maintenance lock, in a cluster of three voters."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.model.errors import BlixardError, Reason
from blixard.model.replicated.ha import ReleaseLease
from blixard.model.replicated.log_disk import ReportFlushTime
from blixard.model.replicated.maintenance import AcquireMaintenanceLock
from blixard.model.requests import AcquireMaintenanceLockRequest
from blixard.scheduler.drain.maintenance import plan_acquisition
from blixard.state.nodes.state_restore import restored
from tests.services.problems.world import World

VOTERS = frozenset({"n1", "n2", "n3"})


def refusal(world: World, down: str = "", seconds_later: int = 0, **fields: Any) -> str:
    request = AcquireMaintenanceLockRequest(owner="bob", **fields)
    age_ms = world.state.age_ms + seconds_later * 1000
    try:
        plan_acquisition(world.state, request, voters=VOTERS, ready=VOTERS - {down}, age_ms=age_ms)
    except BlixardError as error:
        return error.reason or error.code
    return ""


def test_quorum_must_remain() -> None:
    world = World()
    assert not refusal(world, nodes=("n1",))
    assert refusal(world, nodes=("typo",)) == "not_found"
    assert refusal(world, nodes=("n1", "n2")) == Reason.QUORUM_NEEDS_NODE
    assert refusal(world, "n2", nodes=("n1",)) == Reason.QUORUM_NEEDS_NODE
    assert not refusal(world, "n2", nodes=("n1",), allow_quorum_loss=True)


@pytest.mark.parametrize(("size", "spare"), [(4, 1), (5, 2)])
def test_quorum_is_a_majority_of_a_larger_cluster(size: int, spare: int) -> None:
    world = World(size)
    voters = frozenset(world.names)

    def take_down(count: int) -> None:
        request = AcquireMaintenanceLockRequest(owner="bob", nodes=tuple(sorted(voters)[:count]))
        plan_acquisition(world.state, request, voters=voters, ready=voters, age_ms=0)

    take_down(spare)
    with pytest.raises(BlixardError, match="a quorum needs 3"):
        take_down(spare + 1)


def test_voter_that_is_shutting_down_does_not_count() -> None:
    world = World()
    world.commit(ReleaseLease(host_shuts_down=True), "n1")
    assert refusal(world, nodes=("n2",)) == Reason.QUORUM_NEEDS_NODE


@pytest.mark.parametrize(
    ("ttl", "down", "take_over", "expected"),
    [
        (60, "", True, ""),
        (60, "n3", True, ""),
        (60, "", False, Reason.MAINTENANCE_LOCK_EXPIRED),
        (60, "n2", True, Reason.MAINTENANCE_LOCKED),
        (62, "", True, Reason.MAINTENANCE_LOCKED),
        (0, "", True, Reason.MAINTENANCE_LOCKED),
    ],
)
def test_takeover_after_61_seconds(ttl: int, down: str, take_over: bool, expected: str) -> None:
    world = World()
    world.commit(AcquireMaintenanceLock(owner="alice", nodes=("n2",), ttl_seconds=ttl))
    assert refusal(world, down, 61, take_over=take_over) == expected


def test_restored_state_has_no_lock() -> None:
    world = World()
    world.commit(AcquireMaintenanceLock(owner="alice"))
    assert restored(world.state).maintenance_lock is None


def test_quorum_must_not_come_to_depend_on_a_very_slow_disk() -> None:
    world = World()
    world.commit(ReportFlushTime(slow_flush_ms=1200), "n2")
    assert not refusal(world, nodes=("n1",))
    world.commit(ReportFlushTime(slow_flush_ms=4000), "n2")
    assert refusal(world, nodes=("n1",)) == Reason.QUORUM_NEEDS_NODE
    assert not refusal(world, nodes=("n1",), allow_quorum_loss=True)
    assert not refusal(world, nodes=("n2",))
    world.commit(ReportFlushTime(slow_flush_ms=4000), "n3")
    assert not refusal(world, nodes=("n2",)), "the slow disks can be replaced one at a time"
