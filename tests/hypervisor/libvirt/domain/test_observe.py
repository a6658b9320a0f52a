"""Observing domains when some libvirt calls fail."""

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
"""These methods make no call to libvirtd."""

ESSENTIAL = {"state", "metadata", "isPersistent", "hasManagedSaveImage"}
"""A domain cannot be observed or reconciled without these calls."""


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> Callable[[str, str], set[str]]:
    """Return a function that makes one call fail for one domain, and returns all calls made."""
    called: set[str] = set()
    broken = ["", ""]

    def watched(name: str, real: Any) -> Any:
        def call(domain: Any, *arguments: Any) -> Any:
            called.add(name)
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
        return called

    return fail


@pytest.mark.parametrize("paused", [False, True])
async def test_failing_call_hides_no_other_domain_and_its_own_only_if_essential(
    libvirt_host: LibvirtHost, calls: Callable[[str, str], set[str]], paused: bool
):
    backend = libvirt_host.backend
    faulty, healthy = libvirt_host.domain(), libvirt_host.domain()
    for domain in (faulty, healthy):
        await backend.define(domain)
        await backend.start(domain.uuid)
        if paused:
            await backend.pause(domain.uuid)
    state = DomainState.PAUSED if paused else DomainState.RUNNING
    called = calls("", "")
    called.clear()
    await backend.observe_all()
    for call in sorted(called):
        calls(call, faulty.name)
        states = {
            observation.uuid: observation.state for observation in await backend.observe_all()
        }
        assert states.get(healthy.uuid) is state, call
        if call not in ESSENTIAL:
            assert states.get(faulty.uuid) is state, call
    assert ("diskErrors" in called) is paused
    calls("", "")


async def test_guest_whose_network_was_removed_can_be_observed_restarted_and_deleted(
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
    assert [observation.uuid for observation in await libvirt_host.backend.observe_all()] == [
        domain.uuid
    ]
    await libvirt_host.backend.destroy(domain.uuid)
    await libvirt_host.backend.start(domain.uuid)  # recreates the network
    await libvirt_host.backend.undefine(domain.uuid, domain.directory)
