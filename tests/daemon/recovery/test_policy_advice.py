"""A stored policy that cannot be compiled closes the API, and is repaired on the Unix socket."""

from __future__ import annotations

import pytest

from blixard.client import AsyncClient
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import PolicyRecord
from blixard.model.replicated import commands as c
from tests.security.policy_texts import SHAPES, forbid_when, names
from tests.support.clusters.operated import OperatedCluster

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


async def store_unchecked(cluster: OperatedCluster, text: str) -> None:
    """Store a policy as an earlier version did, and restart the daemon."""
    daemon = cluster["node1"].daemon
    assert daemon and daemon.runtime
    await daemon.runtime.node.propose(c.PutPolicy(policy=PolicyRecord(name="old", text=text)))
    await cluster["node1"].restart()


async def admin_client(cluster: OperatedCluster) -> AsyncClient:
    token = await cluster.client.create_token("ci", Role.ADMIN)
    host = cluster["node1"]
    assert host.daemon
    return AsyncClient(
        f"https://{host.daemon.addresses['https']}",
        token=token,
        ca_file=str(next(host.data_dir.rglob("ca.pem"))),
    )


@pytest.mark.parametrize("shape", ["parentheses", "has path"])
async def test_policy_beyond_the_limits_is_named_and_deleted(
    cluster: OperatedCluster, shape: str
) -> None:
    text = forbid_when(SHAPES[shape](7000))
    with pytest.raises(BlixardError, match="too complex: line 1"):
        await cluster.client.set_policy("old", text)
    await cluster.client.set_policy("all", "permit (principal, action, resource);")
    await store_unchecked(cluster, text)
    async with await admin_client(cluster) as admin:
        with pytest.raises(BlixardError, match="policy old cannot be compiled") as caught:
            await admin.status()
        assert caught.value.code is Code.FAILED_PRECONDITION
        assert "policy old cannot be compiled" in await cluster.run("status", code=None)
        await cluster.follow("policy_unusable", "policy/old")
        await admin.status()


async def test_unusable_policy_is_replaced_by_a_long_one(cluster: OperatedCluster) -> None:
    await store_unchecked(cluster, "forbid (principal")
    problem = await cluster.problem("policy_unusable", "policy/old")
    await cluster.client.set_policy("old", forbid_when(names(500)))
    await cluster.until_cleared(problem)
    async with await admin_client(cluster) as admin:
        with pytest.raises(BlixardError, match="by policy old"):
            await admin.create_volume("db499", 1 << 20)
        await admin.create_volume("db500", 1 << 20)


@pytest.mark.parametrize("method", ["TrashService/PurgeTrash", "VmService/PurgeDeletedVm"])
async def test_unused_data_is_no_way_around_a_stored_policy(
    cluster: OperatedCluster, method: str
) -> None:
    await cluster.client.set_vm_retention(3600)
    await cluster.add_vm("db")
    uuid = cluster.vm("db").uuid
    await cluster.run("vm delete db --force")
    await store_unchecked(cluster, f'forbid (principal, action == Action::"{method}", resource);')
    async with await admin_client(cluster) as admin:
        assert [entry.id for entry in (await admin.unused_data()).entries] == [uuid]
        with pytest.raises(BlixardError, match="by policy old"):
            await admin.delete_unused_data(uuid)
