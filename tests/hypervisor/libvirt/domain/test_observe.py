"""A domain of which libvirt does not tell everything."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

libvirt = pytest.importorskip("libvirt")

from blixard.hypervisor.contract.backend import Domain, DomainState, Nic  # noqa: E402
from tests.hypervisor.hosts import LibvirtHost, virsh  # noqa: E402

pytestmark = pytest.mark.libvirt

LOCAL = {"UUIDString", "name"}
"""These ask nobody."""

ESSENTIAL = {"state", "metadata", "isPersistent", "hasManagedSaveImage"}
"""Without these nothing true can be said of a domain, and no step be taken."""


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> Callable[[str, str], set[str]]:
    """Has one call fail for one domain from now on; returns those made since, of all domains."""
    made: set[str] = set()
    broken = ["", ""]

    def watched(name: str, real: Any) -> Any:
        def call(domain: Any, *arguments: Any) -> Any:
            made.add(name)
            if broken == [name, domain.name()]:
                error = libvirt.libvirtError("it fails")
                error.err = (libvirt.VIR_ERR_NO_NETWORK, libvirt.VIR_FROM_QEMU, "", 2, *[None] * 5)
                raise error
            return real(domain, *arguments)

        return call

    for name, real in vars(libvirt.virDomain).items():
        if callable(real) and not name.startswith("_") and name not in LOCAL:
            monkeypatch.setattr(libvirt.virDomain, name, watched(name, real))

    def fail(name: str, domain: str) -> set[str]:
        broken[:] = name, domain
        return made

    return fail


@pytest.mark.parametrize("paused", [False, True])
async def test_one_call_that_fails_for_one_domain_hides_no_other_and_rarely_that_one(
    libvirt_host: LibvirtHost, calls: Callable[[str, str], set[str]], paused: bool
):
    backend = libvirt_host.backend
    sick, well = libvirt_host.domain(), libvirt_host.domain()
    for domain in (sick, well):
        await backend.define(domain)
        await backend.start(domain.uuid)
        if paused:
            await backend.pause(domain.uuid)
    state = DomainState.PAUSED if paused else DomainState.RUNNING
    made = calls("", "")
    made.clear()
    await backend.observe_all()
    for call in sorted(made):
        calls(call, sick.name)
        seen = {each.uuid: each.state for each in await backend.observe_all()}
        assert seen.get(well.uuid) is state, call
        if call not in ESSENTIAL:
            assert seen.get(sick.uuid) is state, call
    assert ("diskErrors" in made) is paused
    calls("", "")


async def test_a_guest_whose_network_was_removed_is_seen_stopped_and_deleted(
    libvirt_host: LibvirtHost,
):
    backend = libvirt_host.backend
    domain: Domain = libvirt_host.domain(nics=(Nic(mac="52:54:00:bb:05:01", network="nat"),))
    await backend.define(domain)
    await backend.start(domain.uuid)
    await asyncio.to_thread(virsh, "net-destroy", libvirt_host.networks.nat_name)
    found = await backend.observe(domain.uuid)
    assert found is not None
    assert (found.state, found.addresses) == (DomainState.RUNNING, ())
    await libvirt_host.reopen()
    assert [each.uuid for each in await libvirt_host.backend.observe_all()] == [domain.uuid]
    await libvirt_host.backend.destroy(domain.uuid)
    await libvirt_host.backend.start(domain.uuid)  # it is made again
    await libvirt_host.backend.undefine(domain.uuid, domain.directory)
