"""Automatic failover between real daemons with the fake backend, on both consensus engines."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.client.aio import AsyncClient
from blixard.model.ha import HaMode, HaState, LeaseState
from blixard.model.requests import HaStatusReply
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.vm_recovery import OldDiskState
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.etcd import etcd
from tests.support.programs.daemon import scratch_directory
from tests.support.waiting import is_unavailable, until

pytestmark = [pytest.mark.long, pytest.mark.programs]

SETTINGS = {
    "ha.lease_seconds": "12",
    "ha.watchdog_timeout_seconds": "1",
    "ha.cold_start_wait_seconds": "0",
}
SPEC = VmSpec(
    image="tiny:1",
    memory_mib=32,
    protect=Protect(copies=1, every_seconds=30),
    ha=HaMode.RESTART,
    max_loss_seconds=3600,
)


@pytest.fixture(params=["raft", "etcd"])
def settings(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[dict[str, str]]:
    if request.param == "raft":
        yield SETTINGS
        return
    with etcd(tmp_path) as server:
        endpoints = ",".join(server.endpoints)
        yield SETTINGS | {"consensus.engine": "etcd", "consensus.etcd.endpoints": endpoints}


async def until_status(client: AsyncClient, condition: Callable[[HaStatusReply], bool]) -> None:
    async def holds() -> bool:
        return condition(await client.ha_status())

    try:
        await until(holds, ignore=is_unavailable)
    except TimeoutError:
        pytest.fail(f"timed out at {await client.ha_status()}")


async def until_all(client: AsyncClient, state: HaState) -> None:
    await until_status(client, lambda status: {vm.state for vm in status.vms} == {state})


async def upload_image(cluster: Cluster, client: AsyncClient) -> None:
    disk = cluster.daemons["n1"].root / "disk.img"
    disk.write_bytes(b"x" * (1 << 20))
    await client.upload_image(disk, "tiny", "1")
    await until_status(client, lambda status: not any(node.message for node in status.nodes))


async def test_vms_of_the_leader_fail_over_as_planned_and_get_new_replicas(
    settings: dict[str, str],
) -> None:
    with scratch_directory() as root:
        async with Cluster(root, settings=settings) as cluster:
            dead = await cluster.leader()
            other = next(name for name in cluster.names if name != dead)
            async with AsyncClient(cluster.endpoint(other)) as client:
                await upload_image(cluster, client)
                for spec, power in (
                    (replace(SPEC, name="db", autostart_delay_seconds=1), Power.RUNNING),
                    (replace(SPEC, name="app", autostart_order=1), Power.RUNNING),
                    (replace(SPEC, name="off"), Power.STOPPED),
                    (replace(SPEC, name="plain", ha=HaMode.NONE), Power.RUNNING),
                ):
                    await client.create_vm(spec, power=power, on_node=dead)
                await until_all(client, HaState.PROTECTED)
                plan = await client.ha_plan(dead)
                targets = {vm.name: vm.target for vm in plan.losses[0].vms}
                assert (plan.survives, list(targets)) == (True, ["db", "app", "off"])

                await cluster.kill(dead)
                await until_status(client, lambda status: all(vm.node != dead for vm in status.vms))
                for name in ("app", "db"):
                    await client.wait_vm(name, [WaitCondition.RUNNING])
                app, db = await client.vm("app"), await client.vm("db")
                await client.wait_vm("off", [WaitCondition.STOPPED])
                assert db.status.since_ms < app.status.since_ms
                nodes = {vm.spec.name: vm.node for vm in await client.list_vms()}
                assert nodes == targets | {"plain": dead}
                await until_status(client, lambda status: not any(vm.armed for vm in status.vms))
                assert not (await client.ha_plan()).survives, "two of three voters are left"

                await cluster.start_member(dead)
                await until_all(client, HaState.PROTECTED)

                async def are_disks_kept() -> bool:
                    states = [disk.state for disk in await client.old_disks(node=dead)]
                    return states == [OldDiskState.KEPT] * 3

                await until(are_disks_kept, ignore=is_unavailable)
                leases = {node.lease for node in (await client.ha_status()).nodes}
                assert leases == {LeaseState.ACTIVE}


async def test_vm_of_an_agent_node_fails_over_only_while_the_cluster_is_armed() -> None:
    with scratch_directory() as root:
        async with (
            Cluster(root, agents=1, settings=SETTINGS) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client,
        ):
            await upload_image(cluster, client)
            await client.create_vm(replace(SPEC, name="web"), power=Power.RUNNING, on_node="a1")
            await until_all(client, HaState.PROTECTED)
            await client.set_ha_armed(False)
            await until_status(client, lambda status: not status.vms[0].armed)
            await client.set_ha_armed(True)
            await until_all(client, HaState.PROTECTED)

            await cluster.kill("a1")
            await client.set_ha_armed(False)
            await until_all(client, HaState.WAITING)
            waiting = (await client.vm("web")).status.ha
            assert waiting is not None and "is disarmed" in waiting.message
            await client.set_ha_armed(True)
            # With one of four nodes lost, the loss of the VM's new host would start no failover.
            await until_status(client, lambda status: "besides a1" in status.vms[0].message)
            await client.wait_vm("web", [WaitCondition.RUNNING])
            assert (await client.vm("web")).node != "a1"
            leases = {node.name: node.lease for node in (await client.ha_status()).nodes}
            assert leases["a1"] is LeaseState.EXPIRED
