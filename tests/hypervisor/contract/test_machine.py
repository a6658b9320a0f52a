"""Backend contract: vCPUs, memory and firmware.

These guests have no balloon driver. Ballooning is tested with a Linux guest.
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


async def apply_changes(host: Host, domain: Domain, **changes: Any) -> Observation:
    """Apply a changed definition to the running guest twice, and return the observation."""
    wanted = replace(domain, revision=domain.revision + 1, **changes)
    await host.backend.define(wanted)
    for _ in range(2):
        await host.backend.update(wanted)
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    assert observation.running_revision == wanted.revision
    return observation


async def test_vcpus_and_memory_are_observed_only_while_running(host: Host):
    domain = await running(host, vcpus=2, memory_mib=48)
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    assert (observation.vcpus, observation.memory_mib) == (2, 48)
    await host.backend.destroy(domain.uuid)
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    assert (observation.vcpus, observation.memory_mib) == (None, None)


async def test_vcpus_are_hotplugged_up_to_the_maximum_at_boot(host: Host):
    domain = await running(host, max_vcpus=3)
    observation = await apply_changes(host, domain, vcpus=2)
    assert observation.vcpus == 2
    domain = replace(domain, revision=2, vcpus=2)
    observation = await apply_changes(host, domain, vcpus=4, max_vcpus=4)
    assert observation.vcpus == 3, "a higher maximum applies at the next start"
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    assert observation.vcpus == 4


async def test_vcpus_are_not_removed_or_added_beyond_the_maximum(host: Host):
    domain = await running(host, vcpus=2, max_vcpus=2)
    assert (await apply_changes(host, domain, vcpus=1)).vcpus == 2
    other = await running(host, vcpus=1)
    assert (await apply_changes(host, other, vcpus=2)).vcpus == 1


async def test_guest_without_a_balloon_driver_reports_unchanged_memory(
    host: Host, watcher: Watcher
):
    domain = await running(host, memory_mib=32, max_memory_mib=64)
    observation = await watcher.until(
        domain.uuid, lambda observation: bool(observation and observation.memory_mib == 64)
    )
    assert observation is not None
    assert (await apply_changes(host, domain, memory_mib=48)).memory_mib == 64
    assert (await apply_changes(host, domain, memory_mib=40)).memory_mib == 64


async def test_vcpus_are_hotplugged_into_a_paused_guest(host: Host):
    domain = await running(host, max_vcpus=2)
    await host.backend.pause(domain.uuid)
    assert (await apply_changes(host, domain, vcpus=2)).vcpus == 2


async def test_maximum_below_the_current_value_is_refused(host: Host):
    for field in ("vcpus", "memory_mib"):
        domain = host.domain(**{field: 40, f"max_{field}": 39})
        with pytest.raises(BlixardError) as caught:
            await host.backend.define(domain)
        assert (caught.value.code, caught.value.field) == (
            Code.INVALID_ARGUMENT,
            f"max_{field}",
        )


async def test_firmware_and_display_change_at_the_next_start_and_undefine_removes_all_files(
    host: Host,
):
    domain = await running(host)
    await apply_changes(host, domain, firmware=Firmware.UEFI, graphics=Graphics.VNC)
    with pytest.raises(BlixardError) as caught:
        await host.backend.display(domain.uuid)
    assert caught.value.field == "graphics"
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    await (await host.backend.display(domain.uuid)).close()
    await host.backend.undefine(domain.uuid, domain.directory)
    assert not Path(domain.directory).exists()


async def test_observed_memory_maximum_is_the_one_at_boot(host: Host):
    domain = await running(host, memory_mib=32, max_memory_mib=64)
    observation = await apply_changes(host, domain, memory_mib=96, max_memory_mib=128)
    assert (observation.memory_mib, observation.max_memory_mib) == (64, 64)
