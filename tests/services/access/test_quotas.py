"""Tenant quotas: exact limits, every way to use more, and concurrent requests."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts, ExtraAmounts
from blixard.model.replicated import commands as c
from blixard.model.requests import policies as g
from blixard.model.vm import DesiredState, DiskSpec, Power, SnapshotState, WaitCondition
from blixard.state import codec
from blixard.state.access import quotas
from blixard.state.apply import apply
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backup_operations import client_of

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


async def refused(call: Any) -> tuple[str, str]:
    with pytest.raises(BlixardError) as caught:
        await call
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    refusal, _, remedy = caught.value.message.partition(". ")
    assert remedy == "Request less, or ask an administrator for a higher quota"
    return refusal, caught.value.field


async def test_quota_allows_exactly_its_limit(node: InProcessNode) -> None:
    await limit(node, vms=2, vcpus=4, memory_mib=1024, disk_mib=100, images=1)
    await node.apply("a", image="tiny", vcpus=3, memory_mib=512, disk_mib=60, **ACME)
    for fields, message, field in (
        ({"vcpus": 2}, "quota vcpus of tenant acme is 4: 3 used, 2 more requested", "spec.vcpus"),
        (
            {"memory_mib": 513},
            "memory_mib of tenant acme is 1024: 512 used, 513 more",
            "spec.memory_mib",
        ),
        (
            {"disk_mib": 41},
            "disk_mib of tenant acme is 100: 60 used, 41 more requested",
            "spec.disk_mib",
        ),
        (
            {"disk_mib": 30, "disks": (DiskSpec(volume="d", size_mib=11),)},
            "60 used, 41 more requested",
            "spec.disk_mib",
        ),
    ):
        wanted: dict[str, Any] = {"vcpus": 1, "memory_mib": 512, "disk_mib": 40} | fields
        for dry_run in (True, False):
            create = node.apply("b", image="tiny", dry_run=dry_run, **wanted, **ACME)
            refusal = await refused(create)
            assert (message in refusal[0], refusal[1]) == (True, field), refusal
    await node.apply("b", image="tiny", vcpus=1, memory_mib=512, disk_mib=40, **ACME)
    quota = await node.call("QuotaService/GetTenantQuota", g.GetTenantQuotaRequest(tenant="acme"))
    assert quota.quota.used == Amounts(vms=2, vcpus=4, memory_mib=1024, disk_mib=100)
    refusal = await refused(node.apply("c", image="tiny", **ACME))
    assert refusal == ("quota vms of tenant acme is 2: 2 used, 1 more requested", "spec.name")
    refusal = await refused(node.apply("a", vcpus=4, **ACME))
    assert refusal[1] == "spec.vcpus"
    volume = r.CreateVolumeRequest(name="v", size_mib=1)
    assert (await refused(node.call("VolumeService/CreateVolume", volume, **ACME)))[1] == "size_mib"
    await node.upload(b"one" * 200, name="one", **ACME)
    assert (await refused(node.upload(b"two" * 200, name="two", **ACME)))[1] == "name"
    await node.apply("other", image="tiny", vcpus=8)  # belongs to another tenant


async def test_deleting_a_vm_frees_its_quota(node: InProcessNode) -> None:
    await limit(node, vms=1)
    await node.apply("a", image="tiny", **ACME)
    await refused(node.apply("b", image="tiny", **ACME))
    await node.apply("a", state=DesiredState.ABSENT, **ACME)
    await node.wait("a", WaitCondition.ABSENT)
    await node.apply("b", image="tiny", **ACME)


async def test_tenant_above_a_new_limit_keeps_its_resources_and_may_shrink(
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


async def test_concurrent_requests_cannot_exceed_the_quota_together(node: InProcessNode) -> None:
    """Each request passes validation; the state machine then applies them in order."""
    await limit(node, vms=1)
    calls = [node.apply(name, image="tiny", **ACME) for name in ("a", "b", "c")]
    results = await asyncio.gather(*calls, return_exceptions=True)
    assert sum(isinstance(result, r.ApplyVmReply) for result in results) == 1
    assert {result.code for result in results if isinstance(result, BlixardError)} == {
        Code.RESOURCE_EXHAUSTED
    }


async def test_state_machine_enforces_a_quota_set_after_validation(node: InProcessNode) -> None:
    await node.apply("a", image="tiny", **ACME)
    vm = node.vm("a")
    await limit(node, vcpus=vm.spec.vcpus)
    spec = replace(vm.spec, vcpus=vm.spec.vcpus + 1)
    grow = c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=spec)
    outcome = await node.propose(grow)
    assert (outcome.code, outcome.field) == (Code.RESOURCE_EXHAUSTED, "spec.vcpus")
    assert codec.digest(codec.decode(codec.encode(node.state))) == node.digest()


async def test_tenant_sees_only_its_own_quota(node: InProcessNode) -> None:
    await limit(node, vms=1)
    listed = await node.call("QuotaService/ListTenantQuotas", g.ListTenantQuotasRequest())
    assert [quota.tenant for quota in listed.quotas] == ["acme", "shared"]
    other: dict[str, Any] = {"role": Role.VIEWER, "tenants": ("other",)}
    listed = await node.call("QuotaService/ListTenantQuotas", g.ListTenantQuotasRequest(), **other)
    assert [quota.tenant for quota in listed.quotas] == ["other"]
    with pytest.raises(BlixardError, match="there is no tenant acme"):
        await node.call(
            "QuotaService/GetTenantQuota", g.GetTenantQuotaRequest(tenant="acme"), **other
        )


async def test_running_guest_counts_with_its_actual_size(node: InProcessNode) -> None:
    """Otherwise a tenant could run any number of large guests by shrinking their specs."""
    await limit(node, memory_mib=1024, vcpus=4)
    started: dict[str, Any] = {"image": "tiny", "state": DesiredState.STARTED, **ACME}
    await node.apply("a", memory_mib=900, vcpus=3, **started)
    await node.wait("a", WaitCondition.RUNNING)
    await node.apply("a", memory_mib=32, vcpus=1, **ACME)
    refusal = await refused(node.apply("b", memory_mib=900, vcpus=1, **started))
    assert refusal[0] == "quota memory_mib of tenant acme is 1024: 900 used, 900 more requested"
    refusal = await refused(node.apply("b", memory_mib=32, vcpus=2, **started))
    assert refusal[0] == "quota vcpus of tenant acme is 4: 3 used, 2 more requested"
    await node.apply(
        "a", memory_mib=900, vcpus=3, **ACME
    )  # the running size, so usage does not grow
    await node.apply("a", memory_mib=32, vcpus=1, **ACME)
    await node.apply("a", state=DesiredState.RESTARTED, **ACME)
    await node.until(lambda: node.vm("a").settled and node.vm("a").report.memory_mib == 32)
    await node.apply("b", memory_mib=900, vcpus=3, **started)


async def test_revert_counts_the_guest_size_of_the_snapshot(node: InProcessNode) -> None:
    await limit(node, memory_mib=1024)
    started: dict[str, Any] = {"image": "tiny", "state": DesiredState.STARTED, **ACME}
    await node.apply("a", memory_mib=900, **started)
    await node.wait("a", WaitCondition.RUNNING)
    snapshot = r.CreateVmSnapshotRequest(name="a", snapshot="large")
    await node.call("VmService/CreateVmSnapshot", snapshot, **ACME)
    await node.until(lambda: node.vm("a").kept_snapshots[0].state is SnapshotState.READY)
    await node.apply("a", memory_mib=32, state=DesiredState.STOPPED, force=True, **ACME)
    await node.wait("a", WaitCondition.STOPPED)
    await node.apply("b", memory_mib=900, **started)
    revert = r.RevertVmSnapshotRequest(name="a", snapshot="large")
    refusal = await refused(node.call("VmService/RevertVmSnapshot", revert, **ACME))
    assert refusal == (
        "quota memory_mib of tenant acme is 1024: 932 used, 868 more requested",
        "snapshot",
    )
    await node.apply("b", state=DesiredState.ABSENT, force=True, **ACME)
    await node.wait("b", WaitCondition.ABSENT)
    await node.call("VmService/RevertVmSnapshot", revert, **ACME)
    await refused(node.apply("b", memory_mib=900, **started))


async def test_starting_guest_counts_with_the_size_at_its_start_request(
    node: InProcessNode,
) -> None:
    """The node may already be starting the guest with the old size, and report that later."""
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


async def test_tenants_without_a_quota_have_the_default_quota(node: InProcessNode) -> None:
    default_quota = g.SetTenantQuotaRequest(tenant="*", limits=Amounts(vms=1))
    assert (await node.call("QuotaService/SetTenantQuota", default_quota)).quota.limits.vms == 1
    await node.apply("a", image="tiny", **ACME)
    refusal = await refused(node.apply("b", image="tiny", **ACME))
    assert refusal[0] == "quota vms of tenant acme is 1: 1 used, 1 more requested"
    await limit(node, vms=2)
    await node.apply("b", image="tiny", **ACME)
    for name in ("c", "d"):
        await node.apply(name, image="tiny")  # the default tenant is not limited
    listed = await node.call("QuotaService/ListTenantQuotas", g.ListTenantQuotasRequest())
    limits = {quota.tenant: quota.limits.vms for quota in listed.quotas}
    assert limits == {"*": 1, "acme": 2, "default": 0, "shared": 0}
    await node.call("QuotaService/RemoveTenantQuota", g.RemoveTenantQuotaRequest(tenant="*"))
    await node.apply("e", image="tiny", tenant="other")
    await node.apply("f", image="tiny", tenant="other")


async def test_unknown_tenant_gives_a_warning(node: InProcessNode) -> None:
    """The name may be a typo, which would escape the intended tenant's quota."""
    first = (await node.apply("a", image="tiny", tenant="acme")).warnings
    assert first == ("tenant acme is new, and has no quota",)
    assert (await node.apply("b", image="tiny", tenant="acme")).warnings == ()
    assert (
        await node.apply("c", image="tiny", role=Role.OPERATOR, tenants=("new",))
    ).warnings == ()
    default_quota = g.SetTenantQuotaRequest(tenant="*", limits=Amounts(vms=1))
    await node.call("QuotaService/SetTenantQuota", default_quota)
    warning = "tenant acmee is new, and has the default quota (existing tenants: acme, new)"
    volume = r.CreateVolumeRequest(name="v", size_mib=1, tenant="acmee")
    token = r.CreateTokenRequest(
        id="0123456789ab",
        name="ci",
        role=Role.VIEWER,
        secret_sha256="ab" * 32,
        tenants=("acme", "acmee"),
    )
    assert (await node.call("TokenService/CreateToken", token)).warnings == (warning,)
    assert (await node.call("VolumeService/CreateVolume", volume)).warnings == ()
    mistyped = g.SetTenantQuotaRequest(tenant="amce", limits=Amounts(vms=1))
    reply = await node.call("QuotaService/SetTenantQuota", mistyped)
    assert reply.warnings == ("tenant amce is new (existing tenants: acme, acmee, new)",)
    assert (await limit(node, vms=9)).warnings == ()


async def test_image_files_and_saved_memory_are_limited(node: InProcessNode) -> None:
    admin, limits = client_of(node), ExtraAmounts(image_mib=1, saved_memory_mib=100)
    await admin.set_quota("acme", Amounts(), extra_limits=limits)
    assert (await limit(node, vms=9)).quota.extra_limits == limits, "an older client keeps them"
    for name in ("own", "same-file"):
        await node.upload(b"own" * 512, name=name, **ACME)
    message, _ = await refused(node.upload(b"new" * 512, name="more", **ACME))
    assert message == "quota image_mib of tenant acme is 1: 1 used, 1 more requested"

    for name, tenant in (("a", "acme"), ("b", "lab")):
        await node.apply(
            name, image="tiny", memory_mib=64, state=DesiredState.STARTED, tenant=tenant
        )
        await node.wait(name, WaitCondition.RUNNING)
        await admin.create_snapshot(name, "first")
    assert "saved_memory_mib" in (await refused(admin.create_snapshot("a", "second")))[0]
    assert (await refused(node.apply("b", new_tenant="acme")))[1] == "new_tenant"
    await admin.set_quota("acme", Amounts(), extra_limits=ExtraAmounts(saved_memory_mib=1))
    await admin.create_snapshot("a", "second", disk_only=True)
    assert (await admin.quota("acme")).extra_used == ExtraAmounts(image_mib=1, saved_memory_mib=64)
