"""The downtime policy against a model of QEMU's memory transfer, at production sizes."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import pytest

from blixard.hypervisor.contract.migration import MigrationLimits
from blixard.hypervisor.libvirt.migration.progress import DowntimePolicy, JobStats

MIB, GIB, TIB = 2**20, 2**30, 2**40
GIGABIT = 125_000_000
LIMITS = MigrationLimits(downtime_ms=50)

pytestmark = pytest.mark.parametrize("qemu", [7, 10])


class Outcome(NamedTuple):
    seconds: float
    downtime_limit_ms: int
    error: str


def migrate(
    qemu: int,
    memory: int,
    link: int,
    dirty_share: Callable[[float], float],
    *,
    working_set: int = TIB,
    obeys_throttle: bool = True,
) -> Outcome:
    """Run a migration to its end.

    :param dirty_share: the guest's dirty rate relative to the link's rate, by the time in seconds.
    """
    policy = DowntimePolicy(requested_limits=LIMITS)
    remaining = float(memory)
    now = sent = unseen = synchronized_at = period_start = period_dirty = 0.0
    synchronizations, throttle, busy_periods = 1, 0, 0
    while sent < 100 * memory:
        stats = JobStats(
            time_elapsed=round(now * 1000),
            memory_total=memory,
            memory_remaining=round(remaining),
            memory_normal_bytes=round(sent),
            memory_iteration=synchronizations,
            auto_converge_throttle=throttle,
        )
        policy = policy.after_poll(stats)
        error = policy.convergence_error(stats)
        if error or (now == synchronized_at and remaining * 1000 < link * policy.downtime_ms):
            return Outcome(now, policy.downtime_ms, error)
        has_timer = qemu >= 10 and synchronizations > 1
        amount = min(remaining, link * (5 if has_timer else 30))
        speed = 1 - throttle / 100 if obeys_throttle else 1
        now, sent, remaining = now + amount / link, sent + amount, remaining - amount
        clean = max(0, min(memory, working_set) - (remaining if has_timer else 0))
        unseen = min(unseen + amount * dirty_share(now) * speed, clean)
        if has_timer or not remaining:
            synchronizations, synchronized_at = synchronizations + 1, now
            remaining, period_dirty, unseen = remaining + unseen, period_dirty + unseen, 0
            if now - period_start > 1:
                busy_periods += period_dirty > (now - period_start) * link / 2
                period_start, period_dirty = now, 0
                throttle = min(99, 10 + busy_periods // 2 * 10) if busy_periods > 1 else 0
    raise AssertionError("the migration never ends")


@pytest.mark.parametrize(
    ("memory", "gigabits"), [(32 * GIB, 1), (64 * GIB, 1), (256 * GIB, 10), (TIB, 10), (TIB, 1)]
)
def test_converging_guest_keeps_the_initial_limit(qemu: int, memory: int, gigabits: int) -> None:
    outcome = migrate(qemu, memory, gigabits * GIGABIT, lambda _: 0.25)
    assert (outcome.downtime_limit_ms, outcome.error) == (LIMITS.downtime_ms, "")


@pytest.mark.parametrize("start", [9_000, 11_000, 11_700])
def test_burst_of_writes_does_not_decide_a_long_migration(qemu: int, start: int) -> None:
    outcome = migrate(qemu, TIB, GIGABIT, lambda now: 8 if start < now < start + 300 else 0.25)
    assert (outcome.downtime_limit_ms, outcome.error) == (LIMITS.downtime_ms, "")


def test_limit_is_not_raised_while_only_throttling_can_help(qemu: int) -> None:
    outcome = migrate(qemu, 64 * GIB, GIGABIT, lambda _: 20, working_set=32 * GIB)
    assert (outcome.downtime_limit_ms, outcome.error) == (LIMITS.downtime_ms, "")


def test_limit_is_raised_just_enough_for_a_small_working_set(qemu: int) -> None:
    outcome = migrate(qemu, TIB, GIGABIT, lambda _: 4, working_set=64 * MIB, obeys_throttle=False)
    assert (outcome.downtime_limit_ms, outcome.error) == (800, "")


def test_guest_that_cannot_converge_is_given_up(qemu: int) -> None:
    outcome = migrate(qemu, TIB, GIGABIT, lambda _: 4, working_set=16 * GIB, obeys_throttle=False)
    assert outcome.error.startswith("the guest dirties its memory as fast as it is sent (119")
    assert "throttled by 99%. The remaining 16.0 GiB do not fit" in outcome.error
    assert outcome.seconds < 1.5 * TIB / GIGABIT


def test_remaining_memory_that_rises_and_falls_forever_is_given_up(qemu: int) -> None:
    outcome = migrate(
        qemu, 16 * GIB, GIGABIT, lambda now: 0.7 if now // 200 % 2 else 3, obeys_throttle=False
    )
    assert outcome.error
