"""A guest must not stay on, or return to, a network that its VM has left. On a real libvirt."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain, Nic
from blixard.hypervisor.networks.security_policy import FilteredNic, Policy
from blixard.hypervisor.networks.tools import run
from blixard.model.errors import BlixardError
from blixard.model.vm import Firmware
from tests.hypervisor.contract.test_nics import apply_definition
from tests.hypervisor.hosts import LibvirtHost, virsh
from tests.hypervisor.libvirt.networks.test_networks import A, B, running

pytestmark = pytest.mark.libvirt

BRIDGED, NAT = Nic(mac=A, network="bridged"), Nic(mac=A, network="nat")


@pytest.fixture
def host(libvirt_host: LibvirtHost) -> Iterator[LibvirtHost]:
    bridge = libvirt_host.networks.bridges["bridged"]
    try:
        run("ip", "link", "add", bridge, "type", "bridge")
    except BlixardError as error:
        pytest.skip(f"cannot create a bridge: {error}")
    yield libvirt_host
    run("ip", "link", "delete", bridge)


async def redefine(host: LibvirtHost, domain: Domain, *nics: Nic) -> Domain:
    changed = replace(domain, revision=domain.revision + 1, nics=nics)
    await host.backend.define(changed)
    return changed


@pytest.mark.parametrize("remedy", [NAT, BRIDGED])
async def test_the_link_is_down_while_the_new_network_is_missing(
    host: LibvirtHost, remedy: Nic, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "blixard.hypervisor.libvirt.networks.nics.may_belong_to_tenant", lambda nic, table: True
    )
    other = Nic(mac=B, network="bridged")
    domain = await running(host, host.domain(nics=(BRIDGED, other)))
    domain = await redefine(host, domain, Nic(mac=A, network="unbuilt"), other)
    with pytest.raises(BlixardError, match="does not exist"):
        await host.backend.update(domain)
    assert "down" in virsh("domif-getlink", domain.uuid, A)
    assert "up" in virsh("domif-getlink", domain.uuid, B)
    await host.backend.update(await redefine(host, domain, remedy, other))
    assert (await host.live_nics(domain))[A] == remedy.network
    assert "up" in virsh("domif-getlink", domain.uuid, A)


async def test_links_on_configured_networks_are_left_alone(host: LibvirtHost) -> None:
    other = Nic(mac=B, network="bridged")
    domain = await running(host, host.domain(nics=(BRIDGED, other)))
    virsh("domif-setlink", domain.uuid, B, "down")
    domain = await redefine(host, domain, Nic(mac=A, network="unbuilt"), other)
    with pytest.raises(BlixardError, match="does not exist"):
        await host.backend.update(domain)
    assert "up" in virsh("domif-getlink", domain.uuid, A)
    await host.backend.update(await redefine(host, domain, NAT, other))
    assert "down" in virsh("domif-getlink", domain.uuid, B)


async def test_nics_leave_a_network_that_has_been_deleted(
    host: LibvirtHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "blixard.hypervisor.libvirt.networks.nics.may_belong_to_tenant", lambda nic, table: True
    )
    domain = await running(host, host.domain(nics=(NAT, replace(NAT, mac=B))))
    await host.wait_booted(domain)
    virsh("net-destroy", host.networks.nat_name)
    await apply_definition(host, replace(domain, revision=domain.revision + 1, nics=(BRIDGED,)))
    assert await host.live_nics(domain) == {A: "bridged"}
    assert "up" in virsh("domif-getlink", domain.uuid, A)


async def save_memory(host: LibvirtHost, method: str, *nics: Nic) -> Domain:
    firmware = Firmware.UEFI if method == "UEFI snapshot" else Firmware.BIOS
    domain = await running(host, host.domain(nics=nics, firmware=firmware, memory_mib=128))
    if method == "managed save":
        await asyncio.to_thread(virsh, "managedsave", domain.uuid)
    else:
        await host.backend.snapshot_create(domain.uuid, "before", "")
    return domain


async def resume(host: LibvirtHost, method: str, domain: Domain) -> None:
    if method == "managed save":
        await host.backend.start(domain.uuid)
    else:
        await host.backend.snapshot_revert(domain.uuid, "before")


@pytest.mark.parametrize("method", ["snapshot", "UEFI snapshot", "managed save"])
async def test_saved_memory_resumes_on_the_current_networks(host: LibvirtHost, method: str) -> None:
    domain = await save_memory(host, method, BRIDGED, replace(NAT, mac=B))
    await redefine(host, domain, NAT, replace(BRIDGED, mac=B))
    for _ in range(2):  # a revert also replaces the persistent definition
        await resume(host, method, domain)
        assert await host.live_nics(domain) == {A: "nat", B: "bridged"}


@pytest.mark.parametrize("method", ["snapshot", "managed save"])
async def test_a_removed_nic_returns_only_to_a_network_that_is_open_to_all_tenants(
    host: LibvirtHost, method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    domain = await save_memory(host, method, BRIDGED)
    await redefine(host, domain)
    with monkeypatch.context() as patch:
        patch.delitem(host.networks.bridges, "bridged")  # like the bridge of a cluster network
        with pytest.raises(BlixardError, match=f"former interface {A}"):
            await resume(host, method, domain)
    await resume(host, method, domain)
    assert await host.live_nics(domain) == {A: "bridged"}


async def test_a_managed_save_does_not_bypass_security_groups(
    host: LibvirtHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    domain = await save_memory(host, "managed save", Nic(mac=A))
    await redefine(host, domain, NAT)
    nic = FilteredNic(domain.uuid, A, "", ("web",))
    vms = frozenset({domain.uuid})
    policy = Policy(nics={A: nic}, filtered_vms=vms, grouped_vms=vms)
    monkeypatch.setattr(host.backend.security_groups, "policy", lambda: policy)
    with pytest.raises(BlixardError, match="groups cannot filter"):
        await host.backend.start(domain.uuid)
