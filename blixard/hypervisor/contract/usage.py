"""Defines the counters from which the usage of a guest or a host is computed."""

from __future__ import annotations

from typing import Protocol

import msgspec


class UsageCounters(msgspec.Struct, frozen=True, kw_only=True):
    """One reading of a guest or a host. CPU time and traffic are totals since `started_at`.

    :param started_at: when the guest or host started. If this value changes, the totals have
        restarted from zero.
    :param read_at: when the counters were read. Both times are seconds on the same monotonic clock.
    :param cpu_wait_seconds: how long a guest's vCPUs were ready to run but had no host CPU, summed
        over the vCPUs. 0 for a host.
    """

    started_at: float = 0.0
    read_at: float = 0.0
    cpus: int = 0
    cpu_seconds: float = 0.0
    cpu_wait_seconds: float = 0.0
    memory_used_bytes: int = 0
    memory_total_bytes: int = 0
    disk_read_bytes: int = 0
    disk_written_bytes: int = 0
    network_received_bytes: int = 0
    network_transmitted_bytes: int = 0
    storage_used_bytes: int = 0
    storage_total_bytes: int = 0


class UsageBackend(Protocol):
    """The part of a backend that measures guests."""

    def read_usage_counters(self) -> dict[str, UsageCounters]:
        """Return the counters of all active guests, by UUID. Call this in a dedicated thread.

        The call never waits for a guest, its storage or the hypervisor.
        """
