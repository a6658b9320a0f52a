"""What every backend promises of CPUs, memory and firmware, on each of them.

The guests here have no balloon driver: what one with a driver does is seen with a whole kernel.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain, Observation
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Firmware, Graphics
from tests.hypervisor.hosts import Host, Watcher


async def running(host: Host, **changes: Any) -> Domain:
    domain = host.domain(seed=False, **changes)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    return domain


async def changed(host: Host, domain: Domain, **changes: Any) -> Observation:
    """What is seen once a running guest was brought to a changed definition, twice."""
    wanted = replace(domain, revision=domain.revision + 1, **changes)
    await host.backend.define(wanted)
    for _ in range(2):
        await host.backend.update(wanted)
    seen = await host.backend.observe(domain.uuid)
    assert seen is not None
    assert seen.running_revision == wanted.revision
    return seen


async def test_what_a_guest_has_is_seen_while_it_is_on(host: Host):
    domain = await running(host, vcpus=2, memory_mib=48)
    seen = await host.backend.observe(domain.uuid)
    assert seen is not None
    assert (seen.vcpus, seen.memory_mib) == (2, 48)
    await host.backend.destroy(domain.uuid)
    seen = await host.backend.observe(domain.uuid)
    assert seen is not None
    assert (seen.vcpus, seen.memory_mib) == (None, None)


async def test_cpus_are_added_up_to_the_limit_of_the_boot(host: Host):
    domain = await running(host, max_vcpus=3)
    seen = await changed(host, domain, vcpus=2)
    assert seen.vcpus == 2
    domain = replace(domain, revision=2, vcpus=2)
    seen = await changed(host, domain, vcpus=4, max_vcpus=4)
    assert seen.vcpus == 3, "what it was not started with waits for a start"
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    seen = await host.backend.observe(domain.uuid)
    assert seen is not None
    assert seen.vcpus == 4


async def test_cpus_are_not_taken_away_nor_added_without_a_limit(host: Host):
    domain = await running(host, vcpus=2, max_vcpus=2)
    assert (await changed(host, domain, vcpus=1)).vcpus == 2
    other = await running(host, vcpus=1)
    assert (await changed(host, other, vcpus=2)).vcpus == 1


async def test_a_guest_without_a_balloon_driver_is_not_said_to_follow(host: Host, watcher: Watcher):
    domain = await running(host, memory_mib=32, max_memory_mib=64)
    seen = await watcher.until(domain.uuid, lambda seen: bool(seen and seen.memory_mib == 64))
    assert seen is not None
    assert (await changed(host, domain, memory_mib=48)).memory_mib == 64
    assert (await changed(host, domain, memory_mib=40)).memory_mib == 64


async def test_a_paused_guest_gets_cpus_as_well(host: Host):
    domain = await running(host, max_vcpus=2)
    await host.backend.pause(domain.uuid)
    assert (await changed(host, domain, vcpus=2)).vcpus == 2


async def test_less_than_what_it_has_is_no_limit(host: Host):
    for field in ("vcpus", "memory_mib"):
        domain = host.domain(**{field: 40, f"max_{field}": 39})
        with pytest.raises(BlixardError) as caught:
            await host.backend.define(domain)
        assert (caught.value.code, caught.value.field) == (
            Code.INVALID_ARGUMENT,
            f"max_{field}",
        )


async def test_firmware_and_screen_change_at_a_start_and_go_without_a_trace(host: Host):
    domain = await running(host)
    await changed(host, domain, firmware=Firmware.UEFI, graphics=Graphics.VNC)
    with pytest.raises(BlixardError) as caught:
        await host.backend.display(domain.uuid)
    assert caught.value.field == "graphics"
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    await (await host.backend.display(domain.uuid)).close()
    await host.backend.undefine(domain.uuid, domain.directory)
    assert not Path(domain.directory).exists()


async def test_the_limit_seen_is_that_of_the_boot(host: Host):
    domain = await running(host, memory_mib=32, max_memory_mib=64)
    seen = await changed(host, domain, memory_mib=96, max_memory_mib=128)
    assert (seen.memory_mib, seen.max_memory_mib) == (64, 64)
