"""Computes a live migration's progress and limits from libvirt's statistics. No I/O.

While the remaining memory does not fall, the allowed downtime is doubled repeatedly, up to a
ceiling. Each doubling is called a *step*. The module `convergence` defines rounds and progress.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from blixard.hypervisor.contract.migration import MigrationLimits, MigrationProgress, MigrationStage
from blixard.hypervisor.libvirt.migration.convergence import Round, Sample
from blixard.model.syntax.sizes import format_bytes

MIB = 2**20

FINAL_MS = 60_000
"""The minimum time without progress and without a step before a migration is given up."""

FULL_THROTTLE_PERCENT = 99
"""QEMU's auto-converge throttles a guest no further than this."""

FINAL_ROUNDS = 24
"""The rounds without progress after which a guest that is not fully throttled is given up.

Auto-converge needs up to 18 rounds to throttle a guest fully.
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
    auto_converge_throttle: int = 0
    downtime: int = 0

    @property
    def bytes_done(self) -> int:
        """The bytes sent so far. Compressed memory counts in full, as the remaining memory does."""
        uncompressed = self.memory_normal_bytes + self.memory_constant * _ZERO_PAGE_BYTES
        return self.disk_processed + max(self.memory_processed, uncompressed)

    @property
    def sample(self) -> Sample:
        """The values by which the convergence is judged."""
        sent = self.memory_normal_bytes + self.memory_constant * self.memory_page_size
        return Sample(self.time_elapsed, sent, self.memory_remaining, self.auto_converge_throttle)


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
    :param synchronizations: how often QEMU had synchronized its dirty bitmap at the last poll.
    :param round_start: the start of the current round; None while no switchover is possible.
    :param lowest_bytes: the least memory that has remained after a round with progress.
    :param stalled_rounds: the rounds without progress since `stalled_since_ms`, which is the time
        of the last step or of the last new value of `lowest_bytes`.
    :param final_round: the round that showed that the migration cannot converge.
    :param peak_bps: the highest rate at which memory was sent.
    :param busy_ms: the last time at which QEMU had memory to send.
    """

    requested_limits: MigrationLimits
    workload: Workload = Workload()
    steps: int = 0
    synchronizations: int = 0
    round_start: Sample | None = None
    lowest_bytes: int = 0
    stalled_rounds: int = 0
    stalled_since_ms: int = 0
    final_round: Round | None = None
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
        return replace(self._without_round(stats), requested_limits=limits, steps=0)

    def after_poll(self, stats: JobStats) -> DowntimePolicy:
        """Return the policy, updated with the statistics of a poll.

        Time does not count toward the next step before the memory phase, or while the allowed
        downtime is zero, because no switchover is possible then.
        """
        if not (self.requested_limits.downtime_ms and stats.memory_total):
            return self._without_round(stats)
        updated = replace(
            self,
            peak_bps=max(self.peak_bps, stats.memory_bps),
            busy_ms=stats.time_elapsed if stats.memory_remaining else self.busy_ms,
            synchronizations=stats.memory_iteration,
        )
        if self.round_start is None:
            # Between two synchronizations, the remaining memory is too low to serve as a minimum.
            started = replace(updated, round_start=stats.sample, lowest_bytes=stats.memory_total)
            return started._without_stall(stats.time_elapsed)
        current = Round(self.round_start, stats.sample)
        if stats.memory_iteration == self.synchronizations or not current.is_complete:
            return updated
        return replace(updated, round_start=current.end)._after_round(current)

    def _after_round(self, ended: Round) -> DowntimePolicy:
        now_ms = ended.end.time_ms
        if ended.ends_below(self.lowest_bytes):
            return replace(self._without_stall(now_ms), lowest_bytes=ended.end.remaining_bytes)
        if ended.ends_below(ended.start.remaining_bytes):
            # The transfer is catching up after a burst of writes. The stalled rounds still count,
            # so that a migration whose remaining memory rises and falls forever comes to an end.
            return self
        # While even the ceiling is too low, only throttling can help. A step would then merely
        # lengthen the downtime once the throttling has taken effect.
        if not self.is_at_maximum and ended.needed_downtime_ms <= self.requested_limits.longest_ms:
            return replace(self._without_stall(now_ms), steps=self.steps + 1)
        rounds = self.stalled_rounds + 1
        is_final = now_ms - self.stalled_since_ms >= FINAL_MS and (
            rounds >= FINAL_ROUNDS or ended.start.throttle_percent >= FULL_THROTTLE_PERCENT
        )
        return replace(self, stalled_rounds=rounds, final_round=ended if is_final else None)

    def _without_stall(self, now_ms: int) -> DowntimePolicy:
        return replace(self, stalled_rounds=0, stalled_since_ms=now_ms, final_round=None)

    def _without_round(self, stats: JobStats) -> DowntimePolicy:
        return replace(self, round_start=None, final_round=None, busy_ms=stats.time_elapsed)

    def convergence_error(self, stats: JobStats) -> str:
        """Return why the migration cannot complete; '' while it still can."""
        idle_ms = stats.time_elapsed - self.busy_ms
        if self.downtime_ms and stats.memory_total and idle_ms >= FINAL_MS:
            return (
                f"all guest memory was sent {idle_ms // 1000} s ago, but QEMU has not started the "
                "switchover. Migrate the VM with --offline"
            )
        if (final := self.final_round) is None:
            return ""
        rate = final.sent_bytes * 1000 // final.duration_ms
        ceiling_ms = max(self.downtime_ms, self.requested_limits.longest_ms)
        return (
            f"the guest dirties its memory as fast as it is sent ({format_bytes(rate)}/s), with "
            f"its CPUs throttled by {final.end.throttle_percent}%. The remaining "
            f"{format_bytes(final.end.remaining_bytes)} do not fit into the longest allowed "
            f"downtime of {ceiling_ms / 1000:g} s. The guest keeps running on the source. Migrate "
            "the VM when it is less busy, with more bandwidth, or with --offline"
        )


def _stage(stats: JobStats, *, in_switchover: bool) -> MigrationStage:
    if in_switchover:
        return MigrationStage.SWITCHING
    if stats.memory_total:
        return MigrationStage.MEMORY
    return MigrationStage.DISKS if stats.disk_total else MigrationStage.STARTING
