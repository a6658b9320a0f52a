"""What every backend promises of a machine and a CPU that are the same on all hosts."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import GuestPlatform
from blixard.scheduler.placement.cpu_baseline import common_cpu, common_machine
from tests.hypervisor.hosts import Host


async def platform_of(host: Host, number: int = 1) -> GuestPlatform:
    """What a cluster of this host alone gives its guests."""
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
    off = await backend.observe(domain.uuid)
    assert off is not None
    assert (off.machine, off.platform) == ("", 0)
    await backend.start(domain.uuid)
    await host.booted(domain)
    newer = replace(domain, revision=2, platform=replace(platform, number=2))
    await backend.define(newer)
    await backend.update(newer)
    seen = await backend.observe(domain.uuid)
    assert seen is not None
    assert (seen.machine, seen.platform, seen.running_revision) == (platform.machine, 1, 2)
    await backend.destroy(domain.uuid)
    await backend.start(domain.uuid)
    seen = await backend.observe(domain.uuid)
    assert seen is not None
    assert seen.platform == 2


async def test_a_guest_without_one_says_what_machine_it_got(host: Host):
    domain = host.domain(seed=False)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    seen, offer = await host.backend.observe(domain.uuid), (await host.backend.facts()).offer
    assert seen is not None
    assert offer is not None
    assert seen.machine in offer.machines
    assert seen.platform == 0
