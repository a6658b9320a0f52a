"""Computes a live migration's progress and limits from libvirt's statistics. No I/O.

While a migration does not converge, the allowed downtime is doubled repeatedly, up to a ceiling.
Each doubling is called a *step*.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from blixard.hypervisor.contract.migration import MigrationLimits, MigrationProgress, MigrationStage

MIB = 2**20

STEP_ITERATIONS = 2
"""The number of memory iterations without a switchover after which the next step is due."""

STEP_MS = 2_000
"""Minimum time between steps. Iterations can be very short, and throttling needs time to act."""

FINAL_ITERATIONS, FINAL_MS = 20, 60_000
"""How long to continue at the maximum allowed downtime before giving up.

By then, QEMU's auto-converge has throttled the guest as far as it can.
"""

QEMU_MAX_DOWNTIME_MS = 2_000_000
"""QEMU refuses a higher downtime limit."""

BITMAP_GRANULARITY = 64 * 1024
"""The number of disk bytes that correspond to one pending byte of a dirty bitmap.

QEMU counts dirty bitmaps as data that is still to be sent. The amount for each bitmap is the disk's
virtual size divided by this number.
"""

_ZERO_PAGE_BYTES = 8
"""QEMU sends only the address of a page that is all zeros."""


class Workload(NamedTuple):
    """The properties of a guest that determine the limits of its live migration.

    :param disks: the number of disks that QEMU mirrors.
    :param bitmap_bytes: what QEMU counts as pending for the dirty bitmaps of those disks.
    :param accepts_rate: whether QEMU can be told which rate to assume for the switchover (8.2 and
        later). Older QEMU versions use the rate of the last 100 ms.
    :param compressed_bps: the rate to assume for compressed memory, counted before compression; 0
        if the memory is not compressed. QEMU measures its rate after compression, and would
        throttle a guest whose memory compresses well instead of switching over.
    """

    disks: int = 1
    bitmap_bytes: int = 0
    accepts_rate: bool = False
    compressed_bps: int = 0


class QemuLimits(NamedTuple):
    """The limits that QEMU gets.

    :param mib_per_second: the transfer rate; 0 for no limit.
    :param assumed_bps: the rate in bytes per second from which QEMU computes the downtime; 0 for
        the measured rate. None where QEMU has no such parameter.
    """

    mib_per_second: int
    downtime_ms: int
    assumed_bps: int | None = None


NO_SWITCHOVER = QemuLimits(1, 1)
"""Limits that prevent the switchover.

QEMU switches over when the remaining data can be sent within the downtime limit. A limit of 0 ms
does not prevent that: QEMU would send all memory once, see nothing remaining, and switch over
without looking for new dirty pages. With 1 ms at 1 MiB/s, even a single dirty page is too much to
send, so the guest stays on the source.
"""


class JobStats(msgspec.Struct, frozen=True, kw_only=True):
    """The statistics of a job under libvirt's names; 0 for values not reported yet."""

    time_elapsed: int = 0
    disk_total: int = 0
    disk_processed: int = 0
    disk_remaining: int = 0
    memory_total: int = 0
    memory_processed: int = 0
    memory_remaining: int = 0
    memory_normal_bytes: int = 0
    memory_constant: int = 0
    memory_bps: int = 0
    memory_dirty_rate: int = 0
    memory_page_size: int = 0
    memory_iteration: int = 0
    downtime: int = 0

    @property
    def bytes_done(self) -> int:
        """The bytes sent so far. Compressed memory counts in full, as the remaining memory does."""
        uncompressed = self.memory_normal_bytes + self.memory_constant * _ZERO_PAGE_BYTES
        return self.disk_processed + max(self.memory_processed, uncompressed)


def parse_job_stats(stats: Mapping[str, object]) -> JobStats:
    """Parse the result of virDomainGetJobStats."""
    return msgspec.convert(stats, JobStats)


def compute_progress(
    stats: JobStats, previous: JobStats, *, memory_bytes: int, in_switchover: bool
) -> MigrationProgress:
    """Return the migration's progress.

    :param previous: the statistics of the previous poll, used to compute the rate.
    :param memory_bytes: the estimate for the guest's memory until the memory phase starts.
    :param in_switchover: whether the guest is paused for the switchover.
    """
    done = stats.bytes_done
    remaining = stats.disk_remaining + (
        stats.memory_remaining if stats.memory_total else memory_bytes
    )
    elapsed_ms = stats.time_elapsed - previous.time_elapsed
    new_bytes = done - previous.bytes_done
    return MigrationProgress(
        stage=_stage(stats, in_switchover=in_switchover),
        bytes_done=done,
        bytes_total=done + remaining,
        bytes_per_second=max(0, new_bytes) * 1000 // elapsed_ms if elapsed_ms > 0 else 0,
        downtime_ms=stats.downtime,
    )


class DowntimePolicy(msgspec.Struct, frozen=True, kw_only=True):
    """Tracks the allowed downtime, which grows in steps while a migration does not converge.

    :param steps: the number of times that the allowed downtime was doubled.
    :param step_iteration: the memory iteration of the last step; `step_started_ms` is that step's
        time.
    :param peak_bps: the highest rate at which memory was sent.
    :param busy_ms: the last time at which QEMU had memory to send.
    """

    requested_limits: MigrationLimits
    workload: Workload = Workload()
    steps: int = 0
    step_iteration: int = 0
    step_started_ms: int = 0
    peak_bps: int = 0
    busy_ms: int = 0

    @property
    def downtime_ms(self) -> int:
        """The currently allowed downtime."""
        requested = self.requested_limits.downtime_ms
        return min(requested << self.steps, max(requested, self.requested_limits.longest_ms))

    @property
    def is_at_maximum(self) -> bool:
        """Whether the allowed downtime has reached its ceiling."""
        return bool(self.downtime_ms) and self.downtime_ms >= self.requested_limits.longest_ms

    def qemu_limits(self, stats: JobStats) -> QemuLimits:
        """Return the limits for QEMU in the current phase."""
        measured = 0 if self.workload.accepts_rate else None
        if not self.downtime_ms and (stats.disk_total or stats.memory_total):
            return NO_SWITCHOVER._replace(assumed_bps=measured)
        speed = self.requested_limits.mib_per_second
        default = (
            self.workload.compressed_bps
            if self.workload.accepts_rate and self.downtime_ms
            else measured
        )
        if not stats.memory_total:
            # Divide the rate limit among the disks, because libvirt applies the limit to each disk
            # separately. libvirt reads that limit only once, when the migration starts.
            per_disk = speed and max(1, speed // self.workload.disks)
            return QemuLimits(per_disk, self.downtime_ms or NO_SWITCHOVER.downtime_ms, default)
        if not self.workload.bitmap_bytes:
            return QemuLimits(speed, self.downtime_ms, default)
        # QEMU switches when pending bytes < rate * downtime limit. The bitmaps count as pending
        # until the switchover, although they take almost no time to send. Raise the limit by the
        # time that QEMU expects the bitmaps to take.
        rate = self._switchover_rate(stats)
        limit_ms = self.downtime_ms + self.workload.bitmap_bytes * 1000 // rate + 1
        assumed = rate if self.workload.accepts_rate else None
        return QemuLimits(speed, min(limit_ms, QEMU_MAX_DOWNTIME_MS), assumed)

    def _switchover_rate(self, stats: JobStats) -> int:
        """Return the rate, in bytes per second, that QEMU uses to decide on the switchover.

        The measured rate drops when little memory is left, and also while empty pages are sent.
        With a low rate, `qemu_limits` would add much time for the bitmaps to the downtime limit,
        which would allow a long downtime as soon as the rate recovers. The peak rate is therefore
        used instead. The measured rate is used only if QEMU cannot be told which rate to assume,
        and the remaining memory can already be sent within the allowed downtime.
        """
        converged = stats.memory_remaining * 1000 <= self.peak_bps * self.downtime_ms
        rate = stats.memory_bps if converged and not self.workload.accepts_rate else self.peak_bps
        lowest = self.workload.bitmap_bytes * 2000 // QEMU_MAX_DOWNTIME_MS
        return max(rate, self.workload.compressed_bps, lowest, 1)

    def with_limits(self, limits: MigrationLimits, stats: JobStats) -> DowntimePolicy:
        """Return a copy with new limits, and restart the steps."""
        return replace(self._restart_step(stats), requested_limits=limits, steps=0)

    def after_poll(self, stats: JobStats) -> DowntimePolicy:
        """Return the policy, updated with the statistics of a poll.

        Time does not count toward the next step before the memory phase, or while the allowed
        downtime is zero, because no switchover is possible then.
        """
        if not (self.requested_limits.downtime_ms and stats.memory_total):
            return self._restart_step(stats)
        updated = replace(
            self,
            peak_bps=max(self.peak_bps, stats.memory_bps),
            busy_ms=stats.time_elapsed if stats.memory_remaining else self.busy_ms,
        )
        due = stats.memory_iteration - self.step_iteration >= STEP_ITERATIONS
        if self.is_at_maximum or not due or stats.time_elapsed - self.step_started_ms < STEP_MS:
            return updated
        return replace(
            updated,
            steps=self.steps + 1,
            step_iteration=stats.memory_iteration,
            step_started_ms=stats.time_elapsed,
        )

    def _restart_step(self, stats: JobStats) -> DowntimePolicy:
        elapsed = stats.time_elapsed
        return replace(
            self, step_iteration=stats.memory_iteration, step_started_ms=elapsed, busy_ms=elapsed
        )

    def convergence_error(self, stats: JobStats) -> str:
        """Return why the migration cannot complete; '' while it still can."""
        idle_ms = stats.time_elapsed - self.busy_ms
        if self.downtime_ms and stats.memory_total and idle_ms >= FINAL_MS:
            return (
                f"all guest memory was sent {idle_ms // 1000} s ago, but QEMU has not started the "
                "switchover. Migrate the VM with --offline"
            )
        iterations, step_ms = (
            stats.memory_iteration - self.step_iteration,
            stats.time_elapsed - self.step_started_ms,
        )
        if not self.is_at_maximum or iterations < FINAL_ITERATIONS or step_ms < FINAL_MS:
            return ""
        dirty_bps = stats.memory_dirty_rate * stats.memory_page_size
        return (
            f"the guest dirties memory at {dirty_bps / MIB:.1f} MiB/s and the transfer rate is "
            f"{stats.memory_bps / MIB:.1f} MiB/s: the switchover would need "
            f"{stats.downtime / 1000:.1f} s of downtime, but the limit is "
            f"{self.downtime_ms / 1000:.1f} s"
        )


def _stage(stats: JobStats, *, in_switchover: bool) -> MigrationStage:
    if in_switchover:
        return MigrationStage.SWITCHING
    if stats.memory_total:
        return MigrationStage.MEMORY
    return MigrationStage.DISKS if stats.disk_total else MigrationStage.STARTING
