"""Quotas: to the unit, at each way to more, and also where two come at once."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import governing_requests as g
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts
from blixard.model.vm import DesiredState, DiskSpec, Power, SnapshotState, WaitCondition
from blixard.state import codec
from blixard.state.access import quotas
from blixard.state.apply import apply
from tests.support.clusters.in_process_node import InProcessNode

ACME: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}


@pytest.fixture
async def node(node: InProcessNode) -> InProcessNode:
    """tiny:1 is shared."""
    sha256 = node.state.images["tiny:1"].sha256
    share = r.ApplyVmImageRequest(name="tiny", version="1", sha256=sha256, tenant="shared")
    await node.call("VmImageService/ApplyVmImage", share)
    return node


async def limit(node: InProcessNode, **limits: int) -> g.TenantQuotaReply:
    request = g.SetTenantQuotaRequest(tenant="acme", limits=Amounts(**limits))
    reply: g.TenantQuotaReply = await node.call("QuotaService/SetTenantQuota", request)
    return reply


async def refused(what: Any) -> tuple[str, str]:
    with pytest.raises(BlixardError) as caught:
        await what
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    return caught.value.message, caught.value.field


async def test_exactly_to_the_limit_and_not_one_more(node: InProcessNode) -> None:
    await limit(node, vms=2, vcpus=4, memory_mib=1024, disk_mib=100, images=1)
    await node.apply("a", image="tiny", vcpus=3, memory_mib=512, disk_mib=60, **ACME)
    for fields, message, field in (
        ({"vcpus": 2}, "quota vcpus of tenant acme is 4: 3 used, 2 more asked", "spec.vcpus"),
        (
            {"memory_mib": 513},
            "memory_mib of tenant acme is 1024: 512 used, 513 more",
            "spec.memory_mib",
        ),
        (
            {"disk_mib": 41},
            "disk_mib of tenant acme is 100: 60 used, 41 more asked",
            "spec.disk_mib",
        ),
        (
            {"disk_mib": 30, "disks": (DiskSpec(volume="d", size_mib=11),)},
            "60 used, 41 more asked",
            "spec.disk_mib",
        ),
    ):
        wanted: dict[str, Any] = {"vcpus": 1, "memory_mib": 512, "disk_mib": 40} | fields
        for dry_run in (True, False):
            made = node.apply("b", image="tiny", dry_run=dry_run, **wanted, **ACME)
            said = await refused(made)
            assert (message in said[0], said[1]) == (True, field), said
    await node.apply("b", image="tiny", vcpus=1, memory_mib=512, disk_mib=40, **ACME)
    quota = await node.call("QuotaService/GetTenantQuota", g.GetTenantQuotaRequest(tenant="acme"))
    assert quota.quota.used == Amounts(vms=2, vcpus=4, memory_mib=1024, disk_mib=100)
    said = await refused(node.apply("c", image="tiny", **ACME))
    assert said == ("quota vms of tenant acme is 2: 2 used, 1 more asked", "spec.name")
    said = await refused(node.apply("a", vcpus=4, **ACME))
    assert said[1] == "spec.vcpus"
    volume = r.CreateVolumeRequest(name="v", size_mib=1)
    assert (await refused(node.call("VolumeService/CreateVolume", volume, **ACME)))[1] == "size_mib"
    await node.upload(b"one" * 200, name="one", **ACME)
    assert (await refused(node.upload(b"two" * 200, name="two", **ACME)))[1] == "name"
    await node.apply("other", image="tiny", vcpus=8)  # another tenant's


async def test_what_is_deleted_is_free_again(node: InProcessNode) -> None:
    await limit(node, vms=1)
    await node.apply("a", image="tiny", **ACME)
    await refused(node.apply("b", image="tiny", **ACME))
    await node.apply("a", state=DesiredState.ABSENT, **ACME)
    await node.wait("a", WaitCondition.ABSENT)
    await node.apply("b", image="tiny", **ACME)


async def test_who_is_above_a_new_limit_keeps_what_it_has_and_may_shrink(
    node: InProcessNode,
) -> None:
    await node.apply("a", image="tiny", vcpus=4, **ACME)
    reply = await limit(node, vcpus=2, vms=1)
    assert (reply.changed, reply.quota.used.vcpus) == (True, 4)
    assert not (await limit(node, vcpus=2, vms=1)).changed
    await node.apply("a", description="as it was", **ACME)
    await node.apply("a", vcpus=3, **ACME)
    await refused(node.apply("a", vcpus=4, **ACME))
    await node.call("QuotaService/RemoveTenantQuota", g.RemoveTenantQuotaRequest(tenant="acme"))
    await node.apply("a", vcpus=4, **ACME)


async def test_two_at_once_do_not_pass_together(node: InProcessNode) -> None:
    """Both are good when they are decided: the log puts one after the other."""
    await limit(node, vms=1)
    made = [node.apply(name, image="tiny", **ACME) for name in ("a", "b", "c")]
    done = await asyncio.gather(*made, return_exceptions=True)
    assert sum(isinstance(one, r.ApplyVmReply) for one in done) == 1
    assert {one.code for one in done if isinstance(one, BlixardError)} == {Code.RESOURCE_EXHAUSTED}


async def test_apply_judges_what_was_decided_before_the_limit(node: InProcessNode) -> None:
    await node.apply("a", image="tiny", **ACME)
    vm = node.vm("a")
    await limit(node, vcpus=vm.spec.vcpus)
    spec = replace(vm.spec, vcpus=vm.spec.vcpus + 1)
    more = c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=spec)
    outcome = await node.propose(more)
    assert (outcome.code, outcome.field) == (Code.RESOURCE_EXHAUSTED, "spec.vcpus")
    assert codec.digest(codec.decode(codec.encode(node.state))) == node.digest()


async def test_a_tenant_sees_its_own_quota_alone(node: InProcessNode) -> None:
    await limit(node, vms=1)
    listed = await node.call("QuotaService/ListTenantQuotas", g.ListTenantQuotasRequest())
    assert [one.tenant for one in listed.quotas] == ["acme", "shared"]
    other: dict[str, Any] = {"role": Role.VIEWER, "tenants": ("other",)}
    listed = await node.call("QuotaService/ListTenantQuotas", g.ListTenantQuotasRequest(), **other)
    assert [one.tenant for one in listed.quotas] == ["other"]
    with pytest.raises(BlixardError, match="there is no tenant acme"):
        await node.call(
            "QuotaService/GetTenantQuota", g.GetTenantQuotaRequest(tenant="acme"), **other
        )


async def test_a_running_guest_counts_as_it_runs(node: InProcessNode) -> None:
    """Whatever its spec says meanwhile: else a tenant could run any number of large ones."""
    await limit(node, memory_mib=1024, vcpus=4)
    on: dict[str, Any] = {"image": "tiny", "state": DesiredState.STARTED, **ACME}
    await node.apply("a", memory_mib=900, vcpus=3, **on)
    await node.wait("a", WaitCondition.RUNNING)
    await node.apply("a", memory_mib=32, vcpus=1, **ACME)
    said = await refused(node.apply("b", memory_mib=900, vcpus=1, **on))
    assert said[0] == "quota memory_mib of tenant acme is 1024: 900 used, 900 more asked"
    said = await refused(node.apply("b", memory_mib=32, vcpus=2, **on))
    assert said[0] == "quota vcpus of tenant acme is 4: 3 used, 2 more asked"
    await node.apply("a", memory_mib=900, vcpus=3, **ACME)  # as it runs: no more
    await node.apply("a", memory_mib=32, vcpus=1, **ACME)
    await node.apply("a", state=DesiredState.RESTARTED, **ACME)
    await node.until(lambda: node.vm("a").settled and node.vm("a").report.memory_mib == 32)
    await node.apply("b", memory_mib=900, vcpus=3, **on)


async def test_a_revert_counts_the_guest_that_it_brings_back(node: InProcessNode) -> None:
    await limit(node, memory_mib=1024)
    on: dict[str, Any] = {"image": "tiny", "state": DesiredState.STARTED, **ACME}
    await node.apply("a", memory_mib=900, **on)
    await node.wait("a", WaitCondition.RUNNING)
    back = r.CreateVmSnapshotRequest(name="a", snapshot="large")
    await node.call("VmService/CreateVmSnapshot", back, **ACME)
    await node.until(lambda: node.vm("a").kept_snapshots[0].state is SnapshotState.READY)
    await node.apply("a", memory_mib=32, state=DesiredState.STOPPED, force=True, **ACME)
    await node.wait("a", WaitCondition.STOPPED)
    await node.apply("b", memory_mib=900, **on)
    revert = r.RevertVmSnapshotRequest(name="a", snapshot="large")
    said = await refused(node.call("VmService/RevertVmSnapshot", revert, **ACME))
    assert said == (
        "quota memory_mib of tenant acme is 1024: 932 used, 868 more asked",
        "snapshot",
    )
    await node.apply("b", state=DesiredState.ABSENT, force=True, **ACME)
    await node.wait("b", WaitCondition.ABSENT)
    await node.call("VmService/RevertVmSnapshot", revert, **ACME)
    await refused(node.apply("b", memory_mib=900, **on))


async def test_a_guest_that_is_being_started_counts_as_it_was_ordered(node: InProcessNode) -> None:
    """Its node may just start it as it was, and tells of it later."""
    await node.apply("a", image="tiny", memory_mib=900, **ACME)
    await node.wait("a", WaitCondition.STOPPED)
    vm = node.vm("a")
    state = node.state
    for body in (
        c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=vm.spec, power=Power.RUNNING),
        c.ChangeVm(
            uuid=vm.uuid,
            expect_revision=vm.revision + 1,
            spec=replace(vm.spec, memory_mib=32),
        ),
    ):
        command = c.Command(level=c.FEATURE_LEVEL, at_ms=state.clock_ms, proposer="n1", body=body)
        state, outcome = apply(state, command)
        assert outcome.code is None
    assert quotas.tenant_usage(state, "acme", c.FEATURE_LEVEL).memory_mib == 900


async def test_tenants_without_a_quota_have_the_default_one(node: InProcessNode) -> None:
    every = g.SetTenantQuotaRequest(tenant="*", limits=Amounts(vms=1))
    assert (await node.call("QuotaService/SetTenantQuota", every)).quota.limits.vms == 1
    await node.apply("a", image="tiny", **ACME)
    said = await refused(node.apply("b", image="tiny", **ACME))
    assert said[0] == "quota vms of tenant acme is 1: 1 used, 1 more asked"
    await limit(node, vms=2)
    await node.apply("b", image="tiny", **ACME)
    for name in ("c", "d"):
        await node.apply(name, image="tiny")  # nobody's in particular
    listed = await node.call("QuotaService/ListTenantQuotas", g.ListTenantQuotasRequest())
    limits = {one.tenant: one.limits.vms for one in listed.quotas}
    assert limits == {"*": 1, "acme": 2, "default": 0, "shared": 0}
    await node.call("QuotaService/RemoveTenantQuota", g.RemoveTenantQuotaRequest(tenant="*"))
    await node.apply("e", image="tiny", tenant="other")
    await node.apply("f", image="tiny", tenant="other")


async def test_a_tenant_that_nobody_has_heard_of_is_warned_of(node: InProcessNode) -> None:
    """It is mistyped, maybe, and then no quota limits it."""
    first = (await node.apply("a", image="tiny", tenant="acme")).warnings
    assert first == ("tenant acme is new, and has no quota",)
    assert (await node.apply("b", image="tiny", tenant="acme")).warnings == ()
    assert (
        await node.apply("c", image="tiny", role=Role.OPERATOR, tenants=("new",))
    ).warnings == ()
    every = g.SetTenantQuotaRequest(tenant="*", limits=Amounts(vms=1))
    await node.call("QuotaService/SetTenantQuota", every)
    said = "tenant acmee is new, and has the default quota (there are acme, new)"
    volume = r.CreateVolumeRequest(name="v", size_mib=1, tenant="acmee")
    token = r.CreateTokenRequest(
        id="0123456789ab",
        name="ci",
        role=Role.VIEWER,
        secret_sha256="ab" * 32,
        tenants=("acme", "acmee"),
    )
    assert (await node.call("TokenService/CreateToken", token)).warnings == (said,)
    assert (await node.call("VolumeService/CreateVolume", volume)).warnings == ()
    typed = g.SetTenantQuotaRequest(tenant="amce", limits=Amounts(vms=1))
    reply = await node.call("QuotaService/SetTenantQuota", typed)
    assert reply.warnings == ("tenant amce is new (there are acme, acmee, new)",)
    assert (await limit(node, vms=9)).warnings == ()
