"""A cluster whose state is older than the last release waits until all members are upgraded."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

import pytest

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.fake.store import FakeStore
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRole
from tests.support.clusters.operated import Host, OperatedCluster
from tests.support.tasks import start_task

OLD_LEVEL = c.OLDEST_SERVED_LEVEL - 1
MODULES_WITH_THE_LEVEL = (
    "model.replicated.commands",
    "daemon.host.node_report",
    "daemon.joining.attempt",
    "reconcile.cluster.members",
)


@contextmanager
def older_version() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(c, "OLDEST_SERVED_LEVEL", OLD_LEVEL)
        for module in MODULES_WITH_THE_LEVEL:
            patch.setattr(f"blixard.{module}.FEATURE_LEVEL", OLD_LEVEL)
        yield


@asynccontextmanager
async def upgraded_without_node3(
    cluster: OperatedCluster, vms_on_node3: tuple[str, ...] = ()
) -> AsyncIterator[list[asyncio.Task]]:
    """Yield the starts of node1 and node2. The VM db runs on node1, with its replica on node3."""
    with older_version():
        await cluster.open()
        await cluster.add_hosts("node3")
        await cluster.add_vm("db")
        await cluster.replicate("db")
        for name in vms_on_node3:
            await cluster.add_vm(name, node="node3")
        await cluster.add_hosts("node2")
        assert cluster.state.level == OLD_LEVEL
        for name in ("node3", "node2", "node1"):
            await cluster[name].stop()
    starts = [start_task(cluster[name].start()) for name in ("node1", "node2")]

    async def waits_for_node3() -> bool:
        return "waits for node3:" in await cluster.run("status", code=None)

    try:
        await cluster.until(waits_for_node3)
        yield starts
    finally:
        for start in starts:
            start.cancel()
        await asyncio.wait(starts)


def guest_states(host: Host) -> list[DomainState]:
    return [record.state for record in FakeStore(host.data_dir / "fake").load().values()]


async def test_the_advised_removal_of_a_dead_member_finishes_the_upgrade(
    new_cluster: OperatedCluster,
) -> None:
    cluster = new_cluster
    async with upgraded_without_node3(cluster) as starts:
        assert "blixard cluster remove node3" in await cluster.run("vm stop db", code=3)
        assert cluster.state.level == OLD_LEVEL
        await cluster.run("cluster remove node3", node="node2")
        await asyncio.gather(*starts)
    assert cluster.state.level == c.FEATURE_LEVEL
    assert (cluster.vm("db").power_generation, cluster.vm("db").report.state) == (1, "running")
    await cluster.run("vm stop db")


async def test_a_removed_member_joins_again_with_the_new_version(
    new_cluster: OperatedCluster,
) -> None:
    cluster = new_cluster
    async with upgraded_without_node3(cluster) as starts:
        await cluster.run("cluster remove node3")
        await asyncio.gather(*starts)
    start = start_task(cluster["node3"].start())

    async def advises_to_join() -> bool:
        return "blixard cluster join" in await cluster.run("status", node="node3", code=None)

    await cluster.until(advises_to_join)
    await cluster.join("node3", MemberRole.LEARNER)
    start.cancel()
    await asyncio.wait([start])
    assert cluster["node3"].context.state.level == c.FEATURE_LEVEL


async def test_a_dead_member_with_a_vm_is_not_removed_without_the_safe_advice(
    new_cluster: OperatedCluster,
) -> None:
    async with upgraded_without_node3(new_cluster, vms_on_node3=("web",)):
        refusal = await new_cluster.run("cluster remove node3", code=1)
    assert "only node3 has the VMs web" in refusal
    assert "return the other hosts to the former version" in refusal
    assert "drain" not in refusal


async def test_the_upgrade_finishes_when_the_last_member_starts(
    new_cluster: OperatedCluster,
) -> None:
    cluster = new_cluster
    async with upgraded_without_node3(cluster) as starts:
        await asyncio.gather(cluster["node3"].start(), *starts)
    assert {host.context.state.level for host in cluster.hosts.values()} == {c.FEATURE_LEVEL}
    assert cluster.vm("db").has_copy


async def test_a_waiting_node_shuts_its_guests_down_with_the_host(
    new_cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = new_cluster
    async with upgraded_without_node3(cluster):
        assert guest_states(cluster["node1"]) == [DomainState.RUNNING]
    monkeypatch.setattr("blixard.daemon.host.facts.is_shutting_down", lambda: True)
    await cluster["node1"].stop()
    assert guest_states(cluster["node1"]) == [DomainState.STOPPED]
