"""Backend contract: the usage counters of guests."""

from __future__ import annotations

import asyncio

from tests.hypervisor.hosts import Host


async def test_only_active_guests_have_counters_and_each_boot_starts_new_totals(host: Host):
    domain = host.domain(vcpus=2)
    await host.backend.define(domain)

    async def counters():
        await host.backend.observe(domain.uuid)
        return (await asyncio.to_thread(host.backend.read_usage_counters)).get(domain.uuid)

    assert await counters() is None
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    first = await counters()
    assert (first.cpus, first.memory_total_bytes) == (2, 32 << 20)
    assert first.cpu_seconds > 0
    assert first.memory_used_bytes > 0
    await host.backend.pause(domain.uuid)
    paused = await counters()
    assert paused.started_at == first.started_at < first.read_at < paused.read_at
    assert paused.cpu_seconds >= first.cpu_seconds
    await host.backend.destroy(domain.uuid)
    assert await counters() is None
    await host.backend.start(domain.uuid)
    assert (await counters()).started_at > first.started_at
