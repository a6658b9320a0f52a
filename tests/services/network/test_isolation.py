"""Isolation on an in-process node: defaults, permissions, refusals and the node's policy."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import Code
from blixard.model.security_group import SecurityGroupSpec
from blixard.model.syntax.subnet import host_mac
from blixard.model.vm import DesiredState, Isolation, NicSpec, VmSpec, WaitCondition
from blixard.reconcile.host.address_claims import Basis, Claim, claims_of, holders
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm
from blixard.services.authz.exemptions import new_exemption, without_exemptions
from tests.services.network.test_networks import put as put_network
from tests.services.network.test_networks import refused
from tests.services.network.test_security_groups import NAT, SET
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import back_up, init, restore

RED: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("red",)}
BLUE: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("blue",)}
EXEMPTIONS = {
    "isolation": Isolation.NONE,
    "allow_host_loopback": True,
    "allow_duplicate_addresses": True,
}


@pytest.fixture
async def site(empty: InProcessNode) -> InProcessNode:
    await empty.upload(b"shared image" * 100, tenant="shared")
    await put_network(empty, "office", bridge="br0")
    return empty


def static(address: str, *gateways: str) -> tuple[NicSpec, ...]:
    return (NicSpec("office", static_addresses=(f"{address}/24",), gateways=gateways),)


@pytest.mark.parametrize("field", EXEMPTIONS)
async def test_only_an_administrator_exempts_a_vm(site: InProcessNode, field: str) -> None:
    exempt: dict[str, Any] = {field: EXEMPTIONS[field], "update_mask": ("image", field)}
    denial = (Code.PERMISSION_DENIED, f"spec.{field}", "network.write")
    await refused(site.apply(image="tiny", **exempt, **RED), *denial)
    await site.apply(image="tiny", **RED)
    isolated = site.vm("web1").spec
    assert isolated.isolation is Isolation.STANDARD
    for caller in (RED, {"role": Role.OPERATOR}, {"tenants": ("red",)}):
        await refused(site.apply(image="tiny", **exempt, **caller), *denial)

    await site.apply(image="tiny", **exempt)
    exempted = site.vm("web1").spec
    await site.apply(vcpus=2, **RED)
    await site.wait("web1", WaitCondition.DEFINED)
    clone = r.CloneVmRequest(name="web1", spec=VmSpec(name="copy"))
    await site.call("VmService/CloneVm", clone, **RED)
    assert getattr(site.vm("copy").spec, field) == getattr(isolated, field)
    spec, (warning,) = without_exemptions(site.state, exempted, "red")
    assert spec == isolated and field in warning


async def test_an_existing_vm_stays_unisolated_until_it_is_replaced(site: InProcessNode) -> None:
    async def restored(name: str, **options: Any) -> Isolation:
        await restore(site, **options)
        return site.vm(name).spec.isolation

    await site.apply(image="tiny", tenant="red", update_mask=("image", "isolation"))
    await site.wait("web1", WaitCondition.DEFINED)
    await init(site)
    await back_up(site)
    assert await restored("web1", replace=True, **RED) is Isolation.NONE
    assert await restored("copy", new_name="copy") is Isolation.STANDARD
    for caller, expected in (({}, Isolation.NONE), (RED, Isolation.STANDARD)):
        await site.apply(state=DesiredState.ABSENT)
        await site.wait("web1", WaitCondition.ABSENT)
        assert await restored("web1", **caller) is expected


async def test_a_transfer_does_not_bring_an_exemption_to_a_tenant(site: InProcessNode) -> None:
    await site.apply(image="tiny", allow_duplicate_addresses=True, role=Role.OPERATOR)
    transfer = r.UpdateVmRequest(spec=VmSpec(name="web1"), new_tenant="red")
    call = site.call("VmService/UpdateVm", transfer, role=Role.OPERATOR)
    await refused(call, Code.PERMISSION_DENIED, "spec.allow_duplicate_addresses")


async def test_only_an_administrator_allows_a_floating_address(site: InProcessNode) -> None:
    def allow(*addresses: str, **caller: Any) -> Any:
        spec = SecurityGroupSpec(name="lb", allowed_addresses=addresses)
        request = r.SetSecurityGroupRequest(spec, ("allowed_addresses",), tenant="red")
        return site.call(SET, request, **caller)

    await refused(allow("10.0.0.9", **RED), Code.PERMISSION_DENIED, "spec.allowed_addresses")
    await allow("10.0.0.9", "10.0.0.10")
    assert (await allow("10.0.0.9", **RED)).changed


async def test_no_vm_is_isolated_before_the_upgrade_has_finished(site: InProcessNode) -> None:
    state = replace(site.state, level=site.state.level - 1)
    spec, given = VmSpec(name="web1", image="tiny"), frozenset({"image"})
    body = plan_vm(state, DesiredVm(spec=spec, given=given, state=DesiredState.STOPPED)).body
    assert body.vm.spec.isolation is Isolation.NONE
    assert not new_exemption(state, body)


async def test_settings_that_the_filter_cannot_serve_are_refused(site: InProcessNode) -> None:
    await put_network(site, "routers", bridge="br0", trunk="10")
    await put_network(site, "shared", subnet="10.20.0.0/24")
    await site.apply("db", image="tiny", nics=static("192.0.2.5", "192.0.2.1"), **BLUE)
    mac = site.vm("db").spec.nics[0].mac
    for nics, code, field, text in (
        ((NicSpec("routers"),), Code.FAILED_PRECONDITION, "[0].network", "trunk"),
        ((NicSpec("office", mac),), Code.ALREADY_EXISTS, "[0].mac", "taken"),
        ((NicSpec("office", f"02{mac[2:]}"),), Code.FAILED_PRECONDITION, "[0].mac", "first byte"),
        ((NicSpec("shared", host_mac("10.20.0.0/24")),), Code.ALREADY_EXISTS, "[0].mac", "gateway"),
        (static("192.0.2.1"), Code.ALREADY_EXISTS, "", "is the gateway of another VM"),
        (static("192.0.2.6", "192.0.2.5"), Code.ALREADY_EXISTS, "", "may not be a gateway"),
    ):
        await refused(site.apply(image="tiny", nics=nics, **RED), code, f"spec.nics{field}", text)

    router = {"nics": static("192.0.2.1"), "allow_duplicate_addresses": True}
    await site.apply("router", image="tiny", tenant="red", **router)
    call = site.apply("router", update_mask=("allow_duplicate_addresses",))
    await refused(call, Code.ALREADY_EXISTS, "spec.nics", "is the gateway of VM db")


async def test_the_policy_follows_the_tenants_and_their_addresses(site: InProcessNode) -> None:
    policy = site.backend.security_groups.policy
    await site.apply("own", image="tiny", nics=(*static("192.0.2.5", "192.0.2.1"), *NAT))
    await site.apply("plain", image="tiny", **RED)
    assert policy().blocks_loopback and not (policy().nics or policy().local_vms)

    await site.apply(image="tiny", nics=(*static("192.0.2.6"), *NAT), **RED)
    lan, nat = (policy().nics[nic.mac] for nic in site.vm("web1").spec.nics)
    assert (lan.held, lan.has_address_filter, nat.separated_tenant) == (("192.0.2.6",), True, "red")
    assert policy().taken == {"office": ("192.0.2.1", "192.0.2.5", "192.0.2.6")}
    assert policy().nat_tenants == {site.vm("own").spec.nics[1].mac: "default", nat.mac: "red"}

    await site.apply(allow_duplicate_addresses=True)
    assert policy().nics[nat.mac] == nat._replace(has_address_filter=False)
    for name in ("own", "plain", "web1"):
        await site.apply(name, update_mask=("isolation",))
    assert not (policy().blocks_loopback or policy().filtered_vms)


async def test_a_reported_address_belongs_to_its_first_holder(site: InProcessNode) -> None:
    await site.apply(image="tiny", nics=(NicSpec("office"), NicSpec()))
    vm, ip = site.vm("web1"), "192.0.2.5"
    report = replace(vm.report, addresses=("10.0.2.15", ip, "172.17.0.1"))
    (first,) = claims_of(replace(vm, report=report))
    assert first == Claim("office", ip, Basis.REPORT, vm.uuid)
    second = first._replace(uuid="second")
    assert holders((first, second), holders((first,), {})) == {ip: {vm.uuid}}
    assert holders((first, second), {}) == {ip: {vm.uuid, "second"}}
    for basis, expected in ((Basis.SETTINGS, {"second"}), (Basis.GATEWAY, set())):
        claims = (first, second._replace(basis=basis))
        assert holders(claims, {ip: frozenset({vm.uuid})}) == {ip: expected}
