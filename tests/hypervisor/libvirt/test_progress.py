"""What libvirt's figures say of a move, and how patience with a busy guest grows."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.migration import Pace, Sent, Stage
from blixard.hypervisor.libvirt.migration.progress import (
    HELD,
    LAST_MS,
    LAST_ROUNDS,
    QEMU_MAX_DOWNTIME_MS,
    STEP_MS,
    STEP_ROUNDS,
    Figures,
    Limits,
    Patience,
    Workload,
    figures,
    sent,
)

MIB, GIB = 2**20, 2**30
# As libvirt 9.0 gave them, without those that nobody asks for.
STARTING = {"type": 2, "operation": 5, "time_elapsed": 1079}
DISKS = {
    **STARTING,
    "time_elapsed": 2000,
    "disk_total": 8 * MIB,
    "disk_processed": 2 * MIB,
    "disk_remaining": 6 * MIB,
}
MEMORY = {
    **DISKS,
    "time_elapsed": 3000,
    "disk_processed": 8 * MIB,
    "disk_remaining": 0,
    "memory_total": 34 * MIB,
    "memory_processed": MIB,
    "memory_remaining": 3 * MIB,
    "downtime": 142,
    "errmsg": "",
}


def test_how_far_a_guest_is_follows_from_two_looks():
    looks = [figures(stats) for stats in (STARTING, DISKS, MEMORY)]
    told = [
        sent(now, before, memory_bytes=32 * MIB, halted=False)
        for before, now in zip([Figures(), *looks], looks, strict=False)
    ]
    assert told == [
        Sent(stage=Stage.STARTING, bytes_total=32 * MIB),
        Sent(
            stage=Stage.DISKS,
            bytes_done=2 * MIB,
            bytes_total=40 * MIB,
            bytes_per_second=2 * MIB * 1000 // 921,
        ),
        Sent(
            stage=Stage.MEMORY,
            bytes_done=9 * MIB,
            bytes_total=12 * MIB,
            bytes_per_second=7 * MIB,
            downtime_ms=142,
        ),
    ]
    last = sent(looks[-1], looks[-1], memory_bytes=0, halted=True)
    assert (last.stage, last.bytes_per_second) == (Stage.SWITCHING, 0)


def at(step: int) -> Figures:
    """The figures of a guest that has been through its memory often enough for so many steps."""
    return Figures(memory_total=1, memory_iteration=step * STEP_ROUNDS, time_elapsed=step * STEP_MS)


def test_a_guest_that_writes_too_fast_may_stand_still_longer_up_to_a_limit():
    patience = Patience(pace=Pace(downtime_ms=300, longest_ms=1000, mib_per_second=7))
    allowed = []
    for step in range(5):
        patience = patience.after(at(step))
        allowed.append(patience.limits(at(step)))
    assert allowed == [Limits(7, ms) for ms in (300, 600, 1000, 1000, 1000)]


@pytest.mark.parametrize(
    "now",
    [
        Figures(memory_total=1, memory_iteration=100 * STEP_ROUNDS, time_elapsed=STEP_MS - 1),
        Figures(memory_total=1, memory_iteration=STEP_ROUNDS - 1, time_elapsed=100 * STEP_MS),
    ],
    ids=["rounds on a fast way", "one round on a slow one"],
)
def test_patience_grows_with_rounds_and_time(now: Figures):
    patience = Patience(pace=Pace())
    assert patience.after(now) == patience


def test_the_time_that_disks_take_is_no_sign():
    begun = Figures(disk_total=1, time_elapsed=10 * STEP_MS)
    patience = Patience(pace=Pace()).after(begun)
    soon = Figures(memory_total=1, memory_iteration=STEP_ROUNDS, time_elapsed=11 * STEP_MS - 1)
    assert patience.after(soon) == patience
    assert patience.after(replace(soon, time_elapsed=11 * STEP_MS)).steps == 1


def test_an_expectation_that_is_longer_than_the_longest_stands():
    patience = Patience(pace=Pace(downtime_ms=20_000, longest_ms=10_000))
    assert patience.after(at(3)).downtime_ms == 20_000


def test_a_guest_that_must_not_switch_is_held_once_it_is_under_way():
    patience = Patience(pace=Pace(downtime_ms=0, mib_per_second=50))
    assert patience.limits(Figures()) == Limits(50, 1), "its disks would keep the speed"
    assert patience.limits(figures(DISKS)) == HELD
    held = patience.after(at(9))
    assert held.steps == 0
    assert held.after(at(10)).steps == 0, "the time does not count"


def test_a_large_volume_that_appears_late_is_no_reason_to_give_up():
    """A mirror job reports a total of 0 until it has scanned its disk."""
    patience = Patience(pace=Pace()).after(Figures(disk_total=32 * MIB))
    scanned = Figures(disk_total=500 * GIB, disk_processed=5 * GIB, time_elapsed=10 * LAST_MS)
    assert not patience.after(scanned).why_hopeless(scanned)


def test_the_disks_share_the_rate_limit_and_the_memory_gets_all_of_it():
    patience = Patience(pace=Pace(mib_per_second=100), workload=Workload(disks=4))
    speeds = [patience.limits(figures(now)).mib_per_second for now in (STARTING, DISKS, MEMORY)]
    assert speeds == [25, 25, 100]
    unlimited = Patience(pace=Pace(), workload=Workload(disks=4))
    assert unlimited.limits(Figures()).mib_per_second == 0


def threshold(workload: Workload, *looks: Figures) -> int:
    """How many pending bytes QEMU accepts for a switchover after these looks."""
    patience = Patience(pace=Pace(downtime_ms=50), workload=workload)
    for now in looks:
        patience = patience.after(now)
    limits = patience.limits(looks[-1])
    assert limits.downtime_ms <= QEMU_MAX_DOWNTIME_MS
    return (limits.assumed_bps or looks[-1].memory_bps) * limits.downtime_ms // 1000


@pytest.mark.parametrize("accepts_rate", [False, True])
@pytest.mark.parametrize("bitmap_mib", [1, 80, 1024])
@pytest.mark.parametrize("idle_bps", [2 * MIB, 100 * MIB])
def test_dirty_bitmaps_do_not_prevent_the_switchover(accepts_rate, bitmap_mib, idle_bps):
    workload = Workload(bitmap_bytes=bitmap_mib * MIB, accepts_rate=accepts_rate)
    busy = Figures(memory_total=GIB, memory_remaining=GIB, memory_bps=100 * MIB)
    idle = Figures(memory_total=GIB, memory_bps=idle_bps)
    for looks in ([busy], [busy, idle]):
        memory_bytes = threshold(workload, *looks) - workload.bitmap_bytes
        assert 0 < memory_bytes <= 100 * MIB * 51 // 1000, "at most 50 ms of memory"


@pytest.mark.parametrize("accepts_rate", [False, True])
def test_empty_pages_do_not_lengthen_the_downtime(accepts_rate):
    """The measured rate is low while they are sent, and can recover before the next look."""
    workload = Workload(bitmap_bytes=64 * MIB, accepts_rate=accepts_rate)
    full = Figures(memory_total=64 * GIB, memory_remaining=60 * GIB, memory_bps=GIB)
    patience = Patience(pace=Pace(downtime_ms=50), workload=workload).after(full)
    empty = replace(full, memory_bps=MIB)
    assert patience.after(empty).limits(empty) == patience.limits(full)


def test_a_guest_without_quorum_is_held_whatever_its_bitmaps():
    workload = Workload(bitmap_bytes=64 * MIB, accepts_rate=True)
    held = Patience(pace=Pace(downtime_ms=0), workload=workload).limits(figures(MEMORY))
    assert held == HELD._replace(assumed_bps=0)


def test_a_migration_that_does_not_switch_with_nothing_left_to_send_fails():
    sending = Figures(memory_total=GIB, memory_remaining=1, time_elapsed=10 * LAST_MS)
    patience = Patience(pace=Pace()).after(sending)
    assert not patience.why_hopeless(sending)
    stalled = Figures(memory_total=GIB, time_elapsed=11 * LAST_MS)
    assert "QEMU does not switch over" in patience.after(stalled).why_hopeless(stalled)
    held = patience.at(Pace(downtime_ms=0), sending).after(stalled)
    assert not held.at(Pace(), stalled).why_hopeless(stalled), "it waited for a quorum"


def test_it_is_said_why_a_guest_does_not_get_away():
    patience = Patience(pace=Pace(downtime_ms=300, longest_ms=300))
    busy = Figures(
        memory_iteration=LAST_ROUNDS,
        time_elapsed=LAST_MS,
        memory_dirty_rate=25600,
        memory_page_size=4096,
        memory_bps=50 * MIB,
        downtime=4200,
    )
    assert patience.why_hopeless(busy) == (
        "it changes 100.0 MiB/s of its memory, and 50.0 MiB/s are sent: it would have to stand "
        "still for 4.2 s, and may for 0.3 s"
    )
    assert not patience.why_hopeless(Figures(memory_iteration=LAST_ROUNDS))
    assert not Patience(pace=Pace()).why_hopeless(busy), "it may yet stand still longer"
    assert not Patience(pace=Pace(downtime_ms=0)).why_hopeless(busy)
