"""What libvirt's figures say of a move, and how patience with a busy guest grows."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.migration import MigrationLimits, MigrationProgress, MigrationStage
from blixard.hypervisor.libvirt.migration.progress import (
    FINAL_ITERATIONS,
    FINAL_MS,
    NO_SWITCHOVER,
    QEMU_MAX_DOWNTIME_MS,
    STEP_ITERATIONS,
    STEP_MS,
    DowntimePolicy,
    JobStats,
    QemuLimits,
    Workload,
    compute_progress,
    parse_job_stats,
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
    looks = [parse_job_stats(stats) for stats in (STARTING, DISKS, MEMORY)]
    told = [
        compute_progress(now, before, memory_bytes=32 * MIB, in_switchover=False)
        for before, now in zip([JobStats(), *looks], looks, strict=False)
    ]
    assert told == [
        MigrationProgress(stage=MigrationStage.STARTING, bytes_total=32 * MIB),
        MigrationProgress(
            stage=MigrationStage.DISKS,
            bytes_done=2 * MIB,
            bytes_total=40 * MIB,
            bytes_per_second=2 * MIB * 1000 // 921,
        ),
        MigrationProgress(
            stage=MigrationStage.MEMORY,
            bytes_done=9 * MIB,
            bytes_total=12 * MIB,
            bytes_per_second=7 * MIB,
            downtime_ms=142,
        ),
    ]
    last = compute_progress(looks[-1], looks[-1], memory_bytes=0, in_switchover=True)
    assert (last.stage, last.bytes_per_second) == (MigrationStage.SWITCHING, 0)


def at(step: int) -> JobStats:
    """The figures of a guest that has been through its memory often enough for so many steps."""
    return JobStats(
        memory_total=1, memory_iteration=step * STEP_ITERATIONS, time_elapsed=step * STEP_MS
    )


def test_a_guest_that_writes_too_fast_may_stand_still_longer_up_to_a_limit():
    patience = DowntimePolicy(
        requested_limits=MigrationLimits(downtime_ms=300, longest_ms=1000, mib_per_second=7)
    )
    allowed = []
    for step in range(5):
        patience = patience.after_poll(at(step))
        allowed.append(patience.qemu_limits(at(step)))
    assert allowed == [QemuLimits(7, ms) for ms in (300, 600, 1000, 1000, 1000)]


@pytest.mark.parametrize(
    "now",
    [
        JobStats(memory_total=1, memory_iteration=100 * STEP_ITERATIONS, time_elapsed=STEP_MS - 1),
        JobStats(memory_total=1, memory_iteration=STEP_ITERATIONS - 1, time_elapsed=100 * STEP_MS),
    ],
    ids=["rounds on a fast way", "one round on a slow one"],
)
def test_patience_grows_with_rounds_and_time(now: JobStats):
    patience = DowntimePolicy(requested_limits=MigrationLimits())
    assert patience.after_poll(now) == patience


def test_the_time_that_disks_take_is_no_sign():
    begun = JobStats(disk_total=1, time_elapsed=10 * STEP_MS)
    patience = DowntimePolicy(requested_limits=MigrationLimits()).after_poll(begun)
    soon = JobStats(memory_total=1, memory_iteration=STEP_ITERATIONS, time_elapsed=11 * STEP_MS - 1)
    assert patience.after_poll(soon) == patience
    assert patience.after_poll(replace(soon, time_elapsed=11 * STEP_MS)).steps == 1


def test_an_expectation_that_is_longer_than_the_longest_stands():
    patience = DowntimePolicy(
        requested_limits=MigrationLimits(downtime_ms=20_000, longest_ms=10_000)
    )
    assert patience.after_poll(at(3)).downtime_ms == 20_000


def test_a_guest_that_must_not_switch_is_held_once_it_is_under_way():
    patience = DowntimePolicy(requested_limits=MigrationLimits(downtime_ms=0, mib_per_second=50))
    assert patience.qemu_limits(JobStats()) == QemuLimits(50, 1), "its disks would keep the speed"
    assert patience.qemu_limits(parse_job_stats(DISKS)) == NO_SWITCHOVER
    held = patience.after_poll(at(9))
    assert held.steps == 0
    assert held.after_poll(at(10)).steps == 0, "the time does not count"


def test_a_large_volume_that_appears_late_is_no_reason_to_give_up():
    """A mirror job reports a total of 0 until it has scanned its disk."""
    patience = DowntimePolicy(requested_limits=MigrationLimits()).after_poll(
        JobStats(disk_total=32 * MIB)
    )
    scanned = JobStats(disk_total=500 * GIB, disk_processed=5 * GIB, time_elapsed=10 * FINAL_MS)
    assert not patience.after_poll(scanned).convergence_error(scanned)


def test_the_disks_share_the_rate_limit_and_the_memory_gets_all_of_it():
    patience = DowntimePolicy(
        requested_limits=MigrationLimits(mib_per_second=100), workload=Workload(disks=4)
    )
    speeds = [
        patience.qemu_limits(parse_job_stats(now)).mib_per_second
        for now in (STARTING, DISKS, MEMORY)
    ]
    assert speeds == [25, 25, 100]
    unlimited = DowntimePolicy(requested_limits=MigrationLimits(), workload=Workload(disks=4))
    assert unlimited.qemu_limits(JobStats()).mib_per_second == 0


def threshold(workload: Workload, *looks: JobStats) -> int:
    """How many pending bytes QEMU accepts for a switchover after these looks."""
    patience = DowntimePolicy(requested_limits=MigrationLimits(downtime_ms=50), workload=workload)
    for now in looks:
        patience = patience.after_poll(now)
    limits = patience.qemu_limits(looks[-1])
    assert limits.downtime_ms <= QEMU_MAX_DOWNTIME_MS
    return (limits.assumed_bps or looks[-1].memory_bps) * limits.downtime_ms // 1000


@pytest.mark.parametrize("accepts_rate", [False, True])
@pytest.mark.parametrize("bitmap_mib", [1, 80, 1024])
@pytest.mark.parametrize("idle_bps", [2 * MIB, 100 * MIB])
def test_dirty_bitmaps_do_not_prevent_the_switchover(accepts_rate, bitmap_mib, idle_bps):
    workload = Workload(bitmap_bytes=bitmap_mib * MIB, accepts_rate=accepts_rate)
    busy = JobStats(memory_total=GIB, memory_remaining=GIB, memory_bps=100 * MIB)
    idle = JobStats(memory_total=GIB, memory_bps=idle_bps)
    for looks in ([busy], [busy, idle]):
        memory_bytes = threshold(workload, *looks) - workload.bitmap_bytes
        assert 0 < memory_bytes <= 100 * MIB * 51 // 1000, "at most 50 ms of memory"


@pytest.mark.parametrize("accepts_rate", [False, True])
def test_empty_pages_do_not_lengthen_the_downtime(accepts_rate):
    """The measured rate is low while they are sent, and can recover before the next look."""
    workload = Workload(bitmap_bytes=64 * MIB, accepts_rate=accepts_rate)
    full = JobStats(memory_total=64 * GIB, memory_remaining=60 * GIB, memory_bps=GIB)
    patience = DowntimePolicy(
        requested_limits=MigrationLimits(downtime_ms=50), workload=workload
    ).after_poll(full)
    empty = replace(full, memory_bps=MIB)
    assert patience.after_poll(empty).qemu_limits(empty) == patience.qemu_limits(full)


def test_a_guest_without_quorum_is_held_whatever_its_bitmaps():
    workload = Workload(bitmap_bytes=64 * MIB, accepts_rate=True)
    held = DowntimePolicy(
        requested_limits=MigrationLimits(downtime_ms=0), workload=workload
    ).qemu_limits(parse_job_stats(MEMORY))
    assert held == NO_SWITCHOVER._replace(assumed_bps=0)


def test_a_migration_that_does_not_switch_with_nothing_left_to_send_fails():
    sending = JobStats(memory_total=GIB, memory_remaining=1, time_elapsed=10 * FINAL_MS)
    patience = DowntimePolicy(requested_limits=MigrationLimits()).after_poll(sending)
    assert not patience.convergence_error(sending)
    stalled = JobStats(memory_total=GIB, time_elapsed=11 * FINAL_MS)
    assert "QEMU has not started the switchover" in patience.after_poll(stalled).convergence_error(stalled)
    held = patience.with_limits(MigrationLimits(downtime_ms=0), sending).after_poll(stalled)
    assert not held.with_limits(MigrationLimits(), stalled).convergence_error(stalled), (
        "it waited for a quorum"
    )


def test_it_is_said_why_a_guest_does_not_get_away():
    patience = DowntimePolicy(requested_limits=MigrationLimits(downtime_ms=300, longest_ms=300))
    busy = JobStats(
        memory_iteration=FINAL_ITERATIONS,
        time_elapsed=FINAL_MS,
        memory_dirty_rate=25600,
        memory_page_size=4096,
        memory_bps=50 * MIB,
        downtime=4200,
    )
    assert patience.convergence_error(busy) == (
        "the guest dirties memory at 100.0 MiB/s and the transfer rate is 50.0 MiB/s: "
        "the switchover would need 4.2 s of downtime, but the limit is 0.3 s"
    )
    assert not patience.convergence_error(JobStats(memory_iteration=FINAL_ITERATIONS))
    assert not DowntimePolicy(requested_limits=MigrationLimits()).convergence_error(busy), (
        "it may yet stand still longer"
    )
    assert not DowntimePolicy(requested_limits=MigrationLimits(downtime_ms=0)).convergence_error(
        busy
    )
