"""Migration progress from libvirt's job statistics, and the downtime policy for busy guests."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.migration import MigrationLimits, MigrationProgress, MigrationStage
from blixard.hypervisor.libvirt.migration.convergence import ROUND_MS_MIN
from blixard.hypervisor.libvirt.migration.progress import (
    FINAL_MS,
    FINAL_ROUNDS,
    NO_SWITCHOVER,
    QEMU_MAX_DOWNTIME_MS,
    DowntimePolicy,
    JobStats,
    QemuLimits,
    Workload,
    compute_progress,
    parse_job_stats,
)

MIB, GIB = 2**20, 2**30
# Statistics from libvirt 9.0, without the unused fields.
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


def test_progress_is_computed_from_consecutive_samples():
    samples = [parse_job_stats(stats) for stats in (STARTING, DISKS, MEMORY)]
    reports = [
        compute_progress(stats, before, memory_bytes=32 * MIB, in_switchover=False)
        for before, stats in zip([JobStats(), *samples], samples, strict=False)
    ]
    assert reports == [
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
    last = compute_progress(samples[-1], samples[-1], memory_bytes=0, in_switchover=True)
    assert (last.stage, last.bytes_per_second) == (MigrationStage.SWITCHING, 0)


def stats_at_step(step: int) -> JobStats:
    """Return the statistics after `step` rounds without progress."""
    return JobStats(
        memory_total=MIB,
        memory_remaining=MIB,
        memory_normal_bytes=step * 4 * MIB,
        memory_iteration=step,
        time_elapsed=step * ROUND_MS_MIN,
    )


def test_downtime_is_raised_up_to_the_limit_for_a_busy_guest():
    policy = DowntimePolicy(
        requested_limits=MigrationLimits(downtime_ms=300, longest_ms=1000, mib_per_second=7)
    )
    allowed = []
    for step in range(5):
        policy = policy.after_poll(stats_at_step(step))
        allowed.append(policy.qemu_limits(stats_at_step(step)))
    assert allowed == [QemuLimits(7, ms) for ms in (300, 600, 1000, 1000, 1000)]


@pytest.mark.parametrize(
    "stats",
    [
        replace(stats_at_step(100), time_elapsed=ROUND_MS_MIN - 1),
        replace(stats_at_step(100), memory_iteration=0),
        replace(stats_at_step(1), memory_normal_bytes=MIB // 4),
    ],
    ids=["little time", "no synchronization", "little data"],
)
def test_raising_the_downtime_needs_a_complete_round(stats: JobStats):
    policy = DowntimePolicy(requested_limits=MigrationLimits()).after_poll(stats_at_step(0))
    assert policy.after_poll(stats).steps == 0


def test_disk_copy_time_does_not_raise_the_downtime():
    policy = DowntimePolicy(requested_limits=MigrationLimits()).after_poll(JobStats(disk_total=1))
    policy = policy.after_poll(stats_at_step(10))
    assert policy.steps == 0
    assert policy.after_poll(stats_at_step(11)).steps == 1


def test_requested_downtime_above_the_maximum_is_kept():
    policy = DowntimePolicy(requested_limits=MigrationLimits(downtime_ms=20_000, longest_ms=10_000))
    assert policy.after_poll(stats_at_step(0)).after_poll(stats_at_step(3)).downtime_ms == 20_000


def test_zero_downtime_limit_holds_the_switchover_once_copying_starts():
    policy = DowntimePolicy(requested_limits=MigrationLimits(downtime_ms=0, mib_per_second=50))
    assert policy.qemu_limits(JobStats()) == QemuLimits(50, 1), (
        "the disk jobs would keep a reduced speed"
    )
    assert policy.qemu_limits(parse_job_stats(DISKS)) == NO_SWITCHOVER
    held = policy.after_poll(stats_at_step(9))
    assert held.steps == 0
    assert held.after_poll(stats_at_step(10)).steps == 0, "time spent held does not count"


def test_large_volume_that_appears_late_does_not_fail_the_migration():
    """A mirror job reports a total of 0 until it has scanned its disk."""
    policy = DowntimePolicy(requested_limits=MigrationLimits()).after_poll(
        JobStats(disk_total=32 * MIB)
    )
    scanned = JobStats(disk_total=500 * GIB, disk_processed=5 * GIB, time_elapsed=10 * FINAL_MS)
    assert not policy.after_poll(scanned).convergence_error(scanned)


def test_the_disks_share_the_rate_limit_and_the_memory_gets_all_of_it():
    policy = DowntimePolicy(
        requested_limits=MigrationLimits(mib_per_second=100), workload=Workload(disks=4)
    )
    speeds = [
        policy.qemu_limits(parse_job_stats(stats)).mib_per_second
        for stats in (STARTING, DISKS, MEMORY)
    ]
    assert speeds == [25, 25, 100]
    unlimited = DowntimePolicy(requested_limits=MigrationLimits(), workload=Workload(disks=4))
    assert unlimited.qemu_limits(JobStats()).mib_per_second == 0


def threshold(workload: Workload, *samples: JobStats) -> int:
    """Return the pending bytes that QEMU accepts for a switchover after these samples."""
    policy = DowntimePolicy(requested_limits=MigrationLimits(downtime_ms=50), workload=workload)
    for stats in samples:
        policy = policy.after_poll(stats)
    limits = policy.qemu_limits(samples[-1])
    assert limits.downtime_ms <= QEMU_MAX_DOWNTIME_MS
    return (limits.assumed_bps or samples[-1].memory_bps) * limits.downtime_ms // 1000


@pytest.mark.parametrize("accepts_rate", [False, True])
@pytest.mark.parametrize("bitmap_mib", [1, 80, 1024])
@pytest.mark.parametrize("idle_bps", [2 * MIB, 100 * MIB])
def test_dirty_bitmaps_do_not_prevent_the_switchover(accepts_rate, bitmap_mib, idle_bps):
    workload = Workload(bitmap_bytes=bitmap_mib * MIB, accepts_rate=accepts_rate)
    busy = JobStats(memory_total=GIB, memory_remaining=GIB, memory_bps=100 * MIB)
    idle = JobStats(memory_total=GIB, memory_bps=idle_bps)
    for samples in ([busy], [busy, idle]):
        memory_bytes = threshold(workload, *samples) - workload.bitmap_bytes
        assert 0 < memory_bytes <= 100 * MIB * 51 // 1000, "at most 50 ms of memory"


@pytest.mark.parametrize("accepts_rate", [False, True])
def test_empty_pages_do_not_lengthen_the_downtime(accepts_rate):
    """The measured rate is low while empty pages are sent, and can recover before the next poll."""
    workload = Workload(bitmap_bytes=64 * MIB, accepts_rate=accepts_rate)
    full = JobStats(memory_total=64 * GIB, memory_remaining=60 * GIB, memory_bps=GIB)
    policy = DowntimePolicy(
        requested_limits=MigrationLimits(downtime_ms=50), workload=workload
    ).after_poll(full)
    empty = replace(full, memory_bps=MIB)
    assert policy.after_poll(empty).qemu_limits(empty) == policy.qemu_limits(full)


def test_guest_without_quorum_is_held_regardless_of_its_bitmaps():
    workload = Workload(bitmap_bytes=64 * MIB, accepts_rate=True)
    held = DowntimePolicy(
        requested_limits=MigrationLimits(downtime_ms=0), workload=workload
    ).qemu_limits(parse_job_stats(MEMORY))
    assert held == NO_SWITCHOVER._replace(assumed_bps=0)


def test_a_migration_that_does_not_switch_with_nothing_left_to_send_fails():
    sending = JobStats(memory_total=GIB, memory_remaining=1, time_elapsed=10 * FINAL_MS)
    policy = DowntimePolicy(requested_limits=MigrationLimits()).after_poll(sending)
    assert not policy.convergence_error(sending)
    stalled = JobStats(memory_total=GIB, time_elapsed=11 * FINAL_MS)
    assert "QEMU has not started the switchover" in policy.after_poll(stalled).convergence_error(
        stalled
    )
    held = policy.with_limits(MigrationLimits(downtime_ms=0), sending).after_poll(stalled)
    assert not held.with_limits(MigrationLimits(), stalled).convergence_error(stalled), (
        "it waited for a quorum"
    )


def test_guest_that_is_never_throttled_is_given_up_after_the_final_rounds():
    policy = DowntimePolicy(requested_limits=MigrationLimits(downtime_ms=300, longest_ms=300))
    errors = []
    for number in range(FINAL_ROUNDS + 1):
        stats = stats_at_step(10 * number)
        policy = policy.after_poll(stats)
        errors.append(policy.convergence_error(stats))
    assert not any(errors[:-1])
    assert errors[-1] == (
        "the guest dirties its memory as fast as it is sent (2.0 MiB/s), with its CPUs throttled "
        "by 0%. The remaining 1.0 MiB do not fit into the longest allowed downtime of 0.3 s. The "
        "guest keeps running on the source. Migrate the VM when it is less busy, with more "
        "bandwidth, or with --offline"
    )
    assert not policy.with_limits(MigrationLimits(downtime_ms=0), stats).convergence_error(stats)


def test_compressed_memory_counts_in_full() -> None:
    stats = parse_job_stats({**MEMORY, "memory_normal_bytes": 3 * MIB})
    progress = compute_progress(stats, parse_job_stats(MEMORY), memory_bytes=0, in_switchover=False)
    assert progress.bytes_done == 11 * MIB
    assert replace(stats, memory_constant=100).bytes_done > stats.bytes_done, "zeros are progress"


def test_compression_sets_the_assumed_rate_unless_the_switchover_is_forbidden() -> None:
    workload, stats = Workload(accepts_rate=True, compressed_bps=GIB), parse_job_stats(MEMORY)
    policy = DowntimePolicy(requested_limits=MigrationLimits(downtime_ms=50), workload=workload)
    assert policy.qemu_limits(stats) == policy.qemu_limits(JobStats()) == QemuLimits(0, 50, GIB)
    forbidden = policy.with_limits(MigrationLimits(downtime_ms=0), stats)
    assert forbidden.qemu_limits(stats) == NO_SWITCHOVER._replace(assumed_bps=0)
    assert forbidden.qemu_limits(JobStats()).assumed_bps == 0
