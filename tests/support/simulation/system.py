"""Replaces the clocks, the randomness and the threads of the operating system."""

from __future__ import annotations

import fcntl
import os
import queue
import random
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, MutableSet
from contextlib import suppress
from datetime import datetime, tzinfo
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from blixard.aiokit.pacing import Pacer
from blixard.hypervisor.contract.usage import UsageCounters
from blixard.images.scrub import ImageScrubber
from tests.support.simulation import threads
from tests.support.simulation.loop import Process, current_process, running_loop

EPOCH = 1_735_689_600
"""The Unix time at which the loop's clock was 0: the beginning of 2025."""
SKIPPED_SECONDS_MAX = 380 * 86_400
_REAL_TIMES = EPOCH + SKIPPED_SECONDS_MAX + 10 * 86_400
"""A later modification time was set by the real kernel."""
_DATETIME_USERS = (
    "daemon.cluster.saved_keys",
    "daemon.peers.certificate",
    "reconcile.vm.disk_moves",
)


class System:
    """The operating system of all hosts, whose files are real and lie below `root`."""

    def __init__(self, root: Path, patch: pytest.MonkeyPatch) -> None:
        self.clock_offsets: dict[str, float] = defaultdict(float)
        """How many seconds the wall clock of each host is ahead."""
        self.skipped_seconds = 0
        """Advances the wall clocks and the age of the state, but no timer and no lease."""
        self._loop, self._root = running_loop(), f"{root}/"
        self._lock_holders: dict[int, Process] = {}
        self._flock = fcntl.flock
        self._patch_clocks(patch)
        self._patch_randomness(patch)
        self._patch_threads(patch)
        self._patch_process_globals(patch)
        patch.setattr(fcntl, "flock", self._lock_file)
        for name in ("fsync", "fdatasync"):
            patch.setattr(os, name, lambda descriptor: None)
        patch.setattr("blixard.usage.recorder.read_host_counters", self._host_counters)

    def wall_time(self) -> float:
        """Return the Unix time of the caller's host."""
        return EPOCH + self._age() + self.clock_offsets[current_process().host]

    def _age(self) -> float:
        return self._loop.now + self.skipped_seconds

    def release_locks(self, process: Process) -> None:
        """Release the file locks of an ended process."""
        for descriptor, holder in self._lock_holders.items():
            if holder is process:
                with suppress(OSError):  # The process has closed the file.
                    self._flock(descriptor, fcntl.LOCK_UN)

    def _lock_file(self, descriptor: int, operation: int) -> None:
        self._flock(descriptor, operation | fcntl.LOCK_NB)  # Waiting would stop all hosts.
        self._lock_holders[descriptor] = current_process()

    def _patch_clocks(self, patch: pytest.MonkeyPatch) -> None:
        for name, clock in {
            "time": self.wall_time,
            "time_ns": lambda: int(self.wall_time() * 1e9),
            "monotonic": self._loop.time,
            "clock_gettime": self._loop.time,
        }.items():
            patch.setattr(time, name, self._until_closed(clock, getattr(time, name)))
        patch.setattr("blixard.daemon.cluster.timekeeping.monotonic_seconds", self._age)
        patch.setitem(ImageScrubber.__init__.__kwdefaults__, "clock", self.wall_time)
        for module in _DATETIME_USERS:
            patch.setattr(f"blixard.{module}.datetime", _Datetime)
        for name in ("stat", "lstat", "fstat"):
            patch.setattr(os, name, self._with_virtual_times(getattr(os, name)))

    def _until_closed(self, virtual: Callable[[], float], real: Callable[..., float]) -> Any:
        """Return a clock that later tests can use, if a module imported meanwhile has kept it."""
        return lambda *args: real(*args) if self._loop.is_closed() else virtual()

    def _with_virtual_times(self, stat: Callable[..., os.stat_result]) -> Callable[..., Any]:
        """Wrap `stat`, so that a changed file gets the virtual time at which it is first seen."""

        def virtual_stat(file: Any, **options: Any) -> os.stat_result:
            status = stat(file, **options)
            if status.st_mtime < _REAL_TIMES:
                return status
            path = os.readlink(f"/proc/self/fd/{file}") if type(file) is int else os.fsdecode(file)
            if not path.startswith(self._root):
                return status
            os.utime(file, (self.wall_time(),) * 2)
            return stat(file, **options)

        return virtual_stat

    def _patch_randomness(self, patch: pytest.MonkeyPatch) -> None:
        source = random.Random(self._loop.random.random())
        patch.setattr(os, "urandom", source.randbytes)
        patch.setattr(random, "_urandom", source.randbytes)  # for the module `secrets`
        for name in ("random", "uniform", "choice", "shuffle", "sample", "randrange"):
            patch.setattr(random, name, getattr(source, name))

    def _patch_threads(self, patch: pytest.MonkeyPatch) -> None:
        queues = SimpleNamespace(SimpleQueue=threads.SimpleQueue, Empty=queue.Empty)
        patch.setattr("blixard.backups.store_handle.queue", queues)
        patch.setattr("blixard.backups.store_handle.Thread", threads.Thread)
        patch.setattr("blixard.backups.turns._turn_ended", threads.Condition())
        patch.setattr("blixard.backups.turns._turns", {})
        patch.setattr("blixard.aiokit.abandonable.Thread", threads.Thread)
        patch.setattr("blixard.usage.recorder.CallThreads", threads.CallThreads)
        patch.setattr("blixard.client.blocking.LoopThread", threads.LoopThread)
        patch.setattr("blixard.cli.base.interrupts.run", threads.run)

    def _patch_process_globals(self, patch: pytest.MonkeyPatch) -> None:
        pacers: dict[Process, Pacer] = defaultdict(Pacer)
        by_process = SimpleNamespace(get=lambda loop: pacers[current_process()])
        patch.setattr("blixard.aiokit.pacing._pacers", by_process)
        restores = "blixard.services.staging.restore_staging._restores_in_progress"
        patch.setattr(restores, _SetPerProcess())

    def _host_counters(self) -> UsageCounters:
        return UsageCounters(
            read_at=self._loop.now, cpus=4, memory_used_bytes=1 << 30, memory_total_bytes=8 << 30
        )


class _Datetime(datetime):
    @classmethod
    def now(cls, tz: tzinfo | None = None) -> Any:
        return datetime.fromtimestamp(time.time(), tz)


class _SetPerProcess(MutableSet[str]):
    _from_iterable = set

    def __init__(self) -> None:
        self._sets: dict[Process, set[str]] = defaultdict(set)

    def __contains__(self, value: object) -> bool:
        return value in self._sets[current_process()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._sets[current_process()])

    def __len__(self) -> int:
        return len(self._sets[current_process()])

    def add(self, value: str) -> None:
        self._sets[current_process()].add(value)

    def discard(self, value: str) -> None:
        self._sets[current_process()].discard(value)
