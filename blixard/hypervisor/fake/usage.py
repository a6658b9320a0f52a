"""Simulates the resource usage of fake guests, as sine waves that differ for each guest."""

from __future__ import annotations

import math
import time
import zlib
from collections.abc import Iterable
from itertools import islice

from blixard.hypervisor.contract.backend import ACTIVE_STATES, DomainState
from blixard.hypervisor.contract.usage import UsageCounters
from blixard.hypervisor.fake.store import DomainRecord
from blixard.model.volume import MIB

GUESTS_MAX = 250
"""The maximum number of guests that report usage. A real host rarely runs more guests.

A test with thousands of fake guests on one node would otherwise write a gigabyte of usage history.
"""


class FakeUsage:
    """The fake guests' usage counters, which start at zero when the backend is created."""

    def __init__(self) -> None:
        self._counters: dict[tuple[str, int], UsageCounters] = {}

    def read(self, records: Iterable[DomainRecord]) -> dict[str, UsageCounters]:
        """Advance the counters of the active guests to the present, and return them by UUID."""
        now, counters = time.monotonic(), {}
        active = (record for record in records if record.state in ACTIVE_STATES)
        for record in islice(active, GUESTS_MAX):
            boot = record.domain.uuid, record.boots
            # Pretend that a new guest has already run for a moment, so that its first sample is not
            # empty.
            before = self._counters.get(boot) or UsageCounters(started_at=now - 1, read_at=now - 1)
            counters[boot] = _advance(before, record, now)
        self._counters = counters
        return {uuid: reading for (uuid, _), reading in counters.items()}


def _advance(before: UsageCounters, record: DomainRecord, now: float) -> UsageCounters:
    domain = record.booted or record.domain
    seconds = now - before.read_at if record.state is DomainState.RUNNING else 0.0

    def transferred(resource: str, peak_mib_per_second: int) -> int:
        return int(_load(domain.uuid, resource) ** 2 * peak_mib_per_second * MIB * seconds)

    memory_bytes = domain.memory_mib * MIB
    return UsageCounters(
        started_at=before.started_at,
        read_at=now,
        cpus=domain.vcpus,
        cpu_seconds=before.cpu_seconds + _load(domain.uuid, "cpu") * domain.vcpus * seconds,
        cpu_wait_seconds=before.cpu_wait_seconds + _load(domain.uuid, "cpu") ** 3 * seconds / 10,
        memory_used_bytes=int(memory_bytes * (0.5 + 0.3 * _load(domain.uuid, "memory"))),
        memory_total_bytes=memory_bytes,
        disk_read_bytes=before.disk_read_bytes + transferred("read", 60),
        disk_written_bytes=before.disk_written_bytes + transferred("write", 25),
        network_received_bytes=before.network_received_bytes + transferred("receive", 12),
        network_transmitted_bytes=before.network_transmitted_bytes + transferred("transmit", 30),
    )


def _load(uuid: str, resource: str) -> float:
    """Return the current load, above 0 and at most 1.

    The load follows the wall clock, so the curve continues on another node after a migration.
    """
    seed, now = zlib.crc32(f"{uuid} {resource}".encode()), time.time()
    peak, period_seconds = 0.15 + 0.85 * (seed % 101) / 100, 300 + seed % 601
    slow, fast = math.sin(math.tau * now / period_seconds + seed), math.sin(now / 7 + seed)
    return peak * (0.55 + 0.35 * slow + 0.1 * fast)
