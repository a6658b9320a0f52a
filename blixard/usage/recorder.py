"""Samples the usage of this node's host and guests, and records the samples in the history.

Reading the counters and accessing the history use separate threads. If the data directory hangs,
sampling therefore continues, and only the history is unavailable.
"""

from __future__ import annotations

import asyncio
import os
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeVar

import structlog
from msgspec.structs import replace

from blixard.aiokit.call_threads import CallThreads
from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait_all
from blixard.hypervisor.contract.usage import UsageBackend, UsageCounters
from blixard.model.errors import BlixardError, Code
from blixard.model.requests.usage import (
    USAGE_SAMPLE_SECONDS,
    GetLocalUsageReply,
    Usage,
    UsageRange,
)
from blixard.state.cluster import ClusterState
from blixard.usage.batches import Batches, UnwrittenSamples
from blixard.usage.history import HOST, UsageHistory
from blixard.usage.host import read_host_counters
from blixard.usage.rates import newest_sample_ms, usage_between
from blixard.usage.recent import RECENT_ROUNDS

T = TypeVar("T")

_log = structlog.get_logger(__name__)

READ_TIMEOUT_SECONDS = 3.0
CLEANUP_SECONDS = 60.0
"""The time between two searches for the history of deleted VMs."""
BACKLOG_MAX = 60
"""The maximum number of sampling rounds that are buffered in memory while the disk hangs."""

_INTERVAL_MS = USAGE_SAMPLE_SECONDS * 1000


@dataclass(frozen=True, kw_only=True)
class UsagePorts:
    """The dependencies of `UsageRecorder`."""

    node: str
    data_dir: Path
    state: Callable[[], ClusterState]
    read_index: Callable[[], Awaitable[object]]
    now_ms: Callable[[], int]


class UsageRecorder:
    """Samples from `start` until `close`. `on_failure` is called if a loop itself crashes.

    `newest` holds the samples of the last round, by subject: `HOST` or the UUID of a VM. `recent`
    holds the rounds of the last minutes, oldest first.
    """

    def __init__(self, ports: UsagePorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._history = UsageHistory(ports.data_dir)
        self._unwritten = UnwrittenSamples()  # changed only in the history thread
        self._backend: UsageBackend | None = None
        self._sampling_thread: CallThreads | None = None
        self._history_thread: CallThreads | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._previous: Mapping[str, UsageCounters] = {}
        self._backlog: deque[Mapping[str, Usage]] = deque(maxlen=BACKLOG_MAX)
        self._storage_bytes = (0, 0)
        self._can_sample = self._can_write = True
        self.newest: Mapping[str, Usage] = {}
        self.recent: deque[Mapping[str, Usage]] = deque(maxlen=RECENT_ROUNDS)

    def start(self) -> None:
        """Start sampling the host."""
        self._sampling_thread = CallThreads("usage-sampling", 1)
        self._history_thread = CallThreads("usage-history", 1)
        # The backlog is empty, so this call only measures the data directory's disk space.
        self._history_thread.submit(self._write_backlog)
        self._tasks = [
            spawn_restarting(self._sample_periodically, name="usage", on_failure=self._on_failure),
            spawn_restarting(
                self._clean_periodically, name="usage cleanup", on_failure=self._on_failure
            ),
        ]

    def sample_guests_of(self, backend: UsageBackend) -> None:
        """Also sample a backend's guests. Not called on a witness (a voter that runs no VMs)."""
        self._backend = backend

    async def close(self) -> None:
        """Stop sampling, and write the remaining samples unless the disk hangs."""
        await cancel_and_wait_all(self._tasks)
        if self._unwritten:
            with suppress(BlixardError):
                await self._call_history(lambda: self._write(self._unwritten.take()))
        for thread in filter(None, (self._sampling_thread, self._history_thread)):
            thread.stop()
        self._sampling_thread = self._history_thread = None

    async def read_counters(self) -> Mapping[str, UsageCounters]:
        """Return the current counters by subject; none if the kernel does not provide them."""
        try:
            counters = await _call(self._sampling_thread, self._read_counters, "the usage counters")
        except BlixardError as error:
            if self._can_sample:
                _log.warning("failed to sample usage", error=str(error))
            self._can_sample = False
            return {}
        self._can_sample = True
        return counters

    async def read_history(self, subject: str, usage_range: UsageRange) -> GetLocalUsageReply:
        """Return the points that this node has recorded for a subject.

        :raises BlixardError: UNAVAILABLE if the disk fails or hangs.
        """
        now_ms, node = self._ports.now_ms(), self._ports.node

        def read() -> GetLocalUsageReply:
            self._write(self._unwritten.take([subject]))
            return self._history.read(subject, usage_range, now_ms=now_ms, node=node)

        return await self._call_history(read)

    async def sample(self) -> None:
        """Take the samples of the interval that has just ended, and queue them for the history."""
        node, at_ms = self._ports.node, newest_sample_ms(self._ports.now_ms())
        counters, vms, samples = await self.read_counters(), self._ports.state().vms, {}
        for subject, reading in counters.items():
            # During a migration, the guest exists on both the source and the target. Only the VM's
            # current node records the usage.
            if subject == HOST or ((vm := vms.get(subject)) is not None and vm.node == node):
                usage = usage_between(self._previous.get(subject), reading, at_ms=at_ms, node=node)
                if usage is not None:
                    samples[subject] = usage
        self._previous, self.newest = counters or self._previous, samples
        self.recent.append(samples)
        self._backlog.append(samples)
        if self._history_thread is not None and len(self._backlog) == 1:
            self._history_thread.submit(self._write_backlog)

    async def remove_deleted_vms(self) -> None:
        """Remove the history of the VMs that no longer exist in the cluster.

        :raises BlixardError: UNAVAILABLE without quorum, or if the disk fails or hangs.
        """
        uuids = await self._call_history(self._history.vm_uuids)
        if all(uuid in self._ports.state().vms for uuid in uuids):
            return
        # Catch up with the log first, because an existing VM may be missing from a stale state.
        await self._ports.read_index()
        deleted = [uuid for uuid in uuids if uuid not in self._ports.state().vms]
        await self._call_history(partial(self._remove, deleted))

    async def _sample_periodically(self) -> None:
        self._previous = await self.read_counters()
        while True:
            # All nodes sample at the same moments, so that their points line up. The extra
            # milliseconds keep a timer that fires early from landing in the previous interval.
            await asyncio.sleep((_INTERVAL_MS - self._ports.now_ms() % _INTERVAL_MS + 20) / 1000)
            await self.sample()

    async def _clean_periodically(self) -> None:
        while True:
            await asyncio.sleep(CLEANUP_SECONDS)
            try:
                await self.remove_deleted_vms()
            except BlixardError as error:
                _log.debug("failed to remove the usage history of deleted VMs", error=str(error))

    async def _call_history(self, function: Callable[[], T]) -> T:
        return await _call(self._history_thread, function, "the usage history")

    def _read_counters(self) -> dict[str, UsageCounters]:
        used, total = self._storage_bytes
        host = replace(read_host_counters(), storage_used_bytes=used, storage_total_bytes=total)
        guests = {} if self._backend is None else self._backend.read_usage_counters()
        return {HOST: host, **guests}

    def _remove(self, subjects: list[str]) -> None:
        self._unwritten.take(subjects)
        self._history.remove(subjects)

    def _write(self, batches: Batches) -> None:
        errors, tried = [], False
        for subject, samples in batches.items():
            for sample in samples:
                tried = True
                try:
                    self._history.add(subject, sample)
                except OSError as error:
                    # Continue with the other samples, because existing files stay writable on a
                    # full disk.
                    errors.append(error)
        if errors and self._can_write:
            _log.warning("failed to write the usage history", error=str(errors[0]))
        if tried:  # a call without samples does not show that the disk has recovered
            self._can_write = not errors

    def _write_backlog(self) -> None:
        """Write the queued samples, and measure the disk space. Runs in the history thread."""
        while self._backlog:
            self._write(self._unwritten.add_round(self._backlog.popleft()))
        stats = os.statvfs(self._ports.data_dir)
        used = (stats.f_blocks - stats.f_bfree) * stats.f_frsize
        # Like df, leave out the blocks that are reserved for root, which QEMU cannot use.
        self._storage_bytes = used, used + stats.f_bavail * stats.f_frsize


async def _call(thread: CallThreads | None, function: Callable[[], T], subject: str) -> T:
    """Run a blocking call in `thread`. Raise UNAVAILABLE if it fails or takes too long."""
    if thread is None:
        raise BlixardError(Code.UNAVAILABLE, f"cannot access {subject}: the node is stopping")
    try:
        async with asyncio.timeout(READ_TIMEOUT_SECONDS):
            return await asyncio.wrap_future(thread.submit(function))
    except OSError as error:  # includes TimeoutError
        problem = str(error) or f"no response within {READ_TIMEOUT_SECONDS:g} s"
        raise BlixardError(Code.UNAVAILABLE, f"cannot access {subject}: {problem}") from error
