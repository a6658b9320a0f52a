"""Computing usage from counters, and joining the histories of nodes."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.hypervisor.contract.usage import UsageCounters
from blixard.model.requests import GetLocalUsageReply, Usage
from blixard.usage.rates import MEASURES, join_histories, usage_between

BEFORE = UsageCounters(
    started_at=100,
    read_at=500,
    cpus=4,
    cpu_seconds=50,
    disk_read_bytes=1000,
    disk_written_bytes=2000,
    network_received_bytes=3000,
    network_transmitted_bytes=4000,
)


def between(before: UsageCounters | None, after: UsageCounters) -> Usage | None:
    return usage_between(before, after, at_ms=7, node="n1")


def test_every_measure_is_stored() -> None:
    assert ("at_ms", "node", *MEASURES) == Usage.__struct_fields__


def test_totals_become_rates_and_levels_stay() -> None:
    after = UsageCounters(
        started_at=100,
        read_at=510,
        cpus=4,
        cpu_seconds=60,
        cpu_wait_seconds=1,
        memory_used_bytes=5,
        memory_total_bytes=6,
        disk_read_bytes=1010,
        disk_written_bytes=2020,
        network_received_bytes=3030,
        network_transmitted_bytes=4040,
        storage_used_bytes=8,
        storage_total_bytes=9,
    )
    assert between(BEFORE, after) == Usage(7, "n1", 25.0, 4, 5, 6, 1, 2, 3, 4, 8, 9, 2.5)


def test_a_removed_device_and_qemus_own_threads_stay_within_the_limits() -> None:
    usage = between(BEFORE, replace(BEFORE, read_at=510, cpu_seconds=99, network_received_bytes=0))
    assert usage is not None
    assert (usage.cpu_percent, usage.network_receive_bytes_per_second) == (100, 0)


def test_a_restarted_guest_is_measured_from_its_start() -> None:
    restarted = UsageCounters(started_at=506, read_at=510, cpus=1, cpu_seconds=1, disk_read_bytes=8)
    for before in (BEFORE, None):
        usage = between(before, restarted)
        assert usage is not None
        assert (usage.cpu_percent, usage.disk_read_bytes_per_second) == (25, 2)


def test_the_first_reading_of_an_old_guest_is_only_a_baseline() -> None:
    assert between(None, BEFORE) is None


def test_the_step_of_a_migration_is_weighted_by_samples() -> None:
    def history(node: str, *points: tuple[int, float, int]) -> GetLocalUsageReply:
        return GetLocalUsageReply(
            tuple(Usage(at_ms, node, cpu) for at_ms, cpu, _ in points),
            tuple(count for _, _, count in points),
        )

    target, source = history("n2", (2, 50, 10), (3, 60, 30)), history("n1", (1, 5, 30), (2, 20, 20))
    assert join_histories([target, source]) == [
        Usage(1, "n1", 5),
        Usage(2, "n1", 30),
        Usage(3, "n2", 60),
    ]
