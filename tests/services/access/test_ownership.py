"""A request with `tenant` cannot change or delete another tenant's resource."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.network import NetworkSpec
from blixard.model.pool import PoolSpec
from blixard.model.replicated.networks import PutNetwork
from blixard.model.replicated.pools import PutPool
from blixard.model.schedule import BackupScheduleSpec, PutSchedule
from blixard.model.security_group import SecurityGroupSpec
from blixard.model.vm import DesiredState, VmSpec
from blixard.schema.methods import METHODS, Effect
from blixard.services.network.service import delete_network
from tests.support.clusters.in_process_node import InProcessNode

KEYS = {method.request: method.key for method in METHODS}
SCHEDULE = BackupScheduleSpec(name="a", all_vms=True, every_seconds=3600, store="nas", paused=True)
BOUND: tuple[Any, ...] = (
    r.ApplyVmRequest(spec=VmSpec(name="a", description="b")),
    r.ApplyVmRequest(spec=VmSpec(name="a"), state=DesiredState.ABSENT),
    r.ApplyVolumeRequest(name="data", size_mib=2),
    r.ApplyVolumeRequest(name="data", absent=True),
    r.ApplyVmImageRequest(name="a", version="1", absent=True),
    r.SetBackupScheduleRequest(spec=replace(SCHEDULE, every_seconds=7200)),
    r.PruneBackupScheduleRequest(name="a"),
    r.DeleteBackupScheduleRequest(name="a"),
    r.SetSecurityGroupRequest(spec=SecurityGroupSpec(name="a", description="b")),
    r.DeleteSecurityGroupRequest(name="a"),
    r.DeleteNetworkRequest(name="a"),
    r.DeletePoolRequest(name="a"),
)
EXEMPT = {
    "the tenant that gets the data of an old disk": "RecoverVm",
    "the tenant selects the deleted VM": "UndeleteVm PurgeDeletedVm",
    "creates a resource": "CreateVm CloneVm ImportVm AdoptVm AdoptUnusedData CreateVolume "
    "RestoreVmDisk",
    "transfers an existing image": "UploadVmImage ShareVmImage FetchVmImage",
    "the tenant is the key": "SetTenantQuota RemoveTenantQuota",
    "see tests/backups/test_restore.py": "RestoreVm",
}


async def send(node: InProcessNode, request: Any, tenant: str) -> Any:
    return await node.call(KEYS[type(request)], replace(request, tenant=tenant))


def test_every_change_with_a_tenant_is_covered() -> None:
    uncovered = {
        method.name
        for method in METHODS
        if method.effect is not Effect.READ
        and "tenant" in method.request.__struct_fields__
        and method.request not in map(type, BOUND)
    }
    assert uncovered == set(" ".join(EXEMPT.values()).split())


async def test_only_the_owner_changes_and_deletes(node: InProcessNode) -> None:
    await node.apply("a", image="tiny:1", tenant="shop")
    await node.upload(b"a" * 512, name="a", tenant="shop")
    await send(node, r.CreateVolumeRequest(name="data", size_mib=1), "shop")
    await send(node, r.SetSecurityGroupRequest(spec=SecurityGroupSpec(name="a")), "shop")
    await node.propose(PutSchedule(spec=SCHEDULE, tenant="shop", uuid="a"))
    await node.propose(PutNetwork(spec=NetworkSpec(name="a", tenant="shop")))
    pool = PoolSpec(name="a", path=str(node.root / "pool"), tenant="shop")
    await node.propose(PutPool(spec=pool, id="ab" * 8))
    for request in BOUND:
        with pytest.raises(BlixardError, match="tenant shop") as caught:
            await send(node, request, "blog")
        assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "tenant")
        if not isinstance(request, r.PruneBackupScheduleRequest):  # pruning needs a store
            assert (await send(node, request, "shop")).changed


async def test_a_tenant_does_not_delete_a_network_of_all_tenants(node: InProcessNode) -> None:
    await node.propose(PutNetwork(spec=NetworkSpec(name="a")))
    with pytest.raises(BlixardError, match="serves all tenants"):
        await send(node, r.DeleteNetworkRequest(name="a"), "blog")
    assert (await send(node, r.DeleteNetworkRequest(name="a"), "*")).changed


async def test_the_owner_is_checked_again_before_the_commit(node: InProcessNode) -> None:
    request = r.DeleteNetworkRequest(name="a", tenant="blog")
    context = node.pipeline.admit(node._call(KEYS[type(request)], request))
    await node.propose(PutNetwork(spec=NetworkSpec(name="a", tenant="shop")))
    with pytest.raises(BlixardError, match="belongs to tenant shop"):
        await delete_network(context, request)
