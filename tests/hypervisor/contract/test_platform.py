"""Backend contract: the CPU baseline (a common machine type and CPU model)."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import GuestPlatform
from blixard.scheduler.placement.cpu_baseline import common_cpu, common_machine
from tests.hypervisor.hosts import Host


async def platform_of(host: Host, number: int = 1) -> GuestPlatform:
    """Return the CPU baseline of a cluster that consists only of this host."""
    facts = await host.backend.facts()
    offer = facts.offer
    assert offer is not None
    assert offer.cpu.model in offer.cpu.models
    cpu = common_cpu(facts.accelerator.value, [offer.cpu])
    return GuestPlatform(number=number, machine=common_machine([offer.machines]), cpu=cpu)


async def test_a_guest_boots_with_its_platform_and_keeps_it_until_the_next_boot(host: Host):
    backend, platform = host.backend, await platform_of(host)
    domain = host.domain(seed=False, platform=platform)
    await backend.define(domain)
    stopped = await backend.observe(domain.uuid)
    assert stopped is not None
    assert (stopped.machine, stopped.platform) == ("", 0)
    await backend.start(domain.uuid)
    await host.wait_booted(domain)
    newer = replace(domain, revision=2, platform=replace(platform, number=2))
    await backend.define(newer)
    await backend.update(newer)
    observation = await backend.observe(domain.uuid)
    assert observation is not None
    assert (observation.machine, observation.platform, observation.running_revision) == (
        platform.machine,
        1,
        2,
    )
    await backend.destroy(domain.uuid)
    await backend.start(domain.uuid)
    observation = await backend.observe(domain.uuid)
    assert observation is not None
    assert observation.platform == 2


async def test_guest_without_a_platform_reports_its_machine_type(host: Host):
    domain = host.domain(seed=False)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    observation, offer = await host.backend.observe(domain.uuid), (await host.backend.facts()).offer
    assert observation is not None
    assert offer is not None
    assert observation.machine in offer.machines
    assert observation.platform == 0
