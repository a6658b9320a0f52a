"""Leases, freezing and failover between three daemons with the fake backend."""

from __future__ import annotations

import asyncio
from pathlib import Path

import aiohttp
import pytest

from blixard.client.aio import AsyncClient
from blixard.daemon.host.facts import boot_id
from blixard.guard.files import GuardFiles
from blixard.model.errors import BlixardError, Reason
from blixard.model.ha import HaMode
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.vm_recovery import OldDiskState
from blixard.reconcile.ha.renewal import RENEWALS_PER_LEASE
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.programs]

SETTINGS = {
    "ha.lease_seconds": "4",
    "ha.watchdog_timeout_seconds": "1",
    "ha.cold_start_wait_seconds": "0",
}
SPEC = VmSpec(
    name="web1",
    image="tiny:1",
    memory_mib=128,
    disk_mib=64,
    protect=Protect(copies=2, every_seconds=5),
    ha=HaMode.RESTART,
    max_loss_seconds=3600,
)


async def until_armed(client: AsyncClient, node: str) -> None:
    async def is_armed() -> bool:
        vm = await client.vm("web1")
        return vm.node == node and vm.status.ha is not None and vm.status.ha.armed

    await until(is_armed)


async def create_armed_vm(client: AsyncClient, directory: Path, node: str) -> str:
    async def can_fence() -> bool:
        nodes = (await client.ha_status()).nodes
        return sum(bool(node.watchdog_seconds) for node in nodes) == 3

    disk = directory / "disk.img"
    disk.write_bytes(b"x" * (1 << 20))
    await client.upload_image(disk, "tiny", "1")
    await until(can_fence)
    await client.create_vm(SPEC, power=Power.RUNNING, on_node=node)
    await until_armed(client, node)
    return (await client.vm("web1")).uuid


def guard_files(cluster: Cluster, node: str) -> GuardFiles:
    return GuardFiles(cluster.daemons[node].run_dir, boot_id())


async def forwarded_renewals(cluster: Cluster, node: str) -> float:
    connector = aiohttp.UnixConnector(f"{cluster.daemons[node].run_dir}/api.sock")
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        session.get("http://daemon/metrics") as page,
    ):
        series = 'blixard_ha_lease_renewals_total{result="forwarded"} '
        return float((await page.text()).partition(series)[2].split()[0])


async def test_isolated_node_freezes_its_guest_and_keeps_the_disk_after_the_failover() -> None:
    with scratch_directory() as root:
        async with (
            Cluster(root, settings=SETTINGS) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client,
            AsyncClient(cluster.endpoint("n3")) as isolated,
        ):
            uuid = await create_armed_vm(client, root, "n3")
            cluster.network.split(["n1", "n2"], ["n3"])

            async def has_failed_over() -> bool:
                return (await client.vm("web1")).node != "n3"

            await until(has_failed_over)
            status = guard_files(cluster, "n3").read_status()
            assert status is not None and status.frozen == {uuid}
            await client.wait_vm("web1", [WaitCondition.RUNNING])
            with pytest.raises(BlixardError, match="armed for high availability") as caught:
                await isolated.start_vm_alone("web1")
            assert caught.value.reason == Reason.GUEST_FENCED

            cluster.network.heal()

            async def is_disk_kept() -> bool:
                return [disk.state for disk in await client.old_disks()] == [OldDiskState.KEPT]

            await until(is_disk_kept)
            assert (await client.status()).split_brains == 0
            await until_armed(client, (await client.vm("web1")).node)


@pytest.mark.long
async def test_arming_survives_a_lost_link_to_the_leader_and_a_restart() -> None:
    with scratch_directory() as root:
        async with (
            Cluster(root, settings=SETTINGS | {"ha.lease_seconds": "15"}) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client,
        ):
            await create_armed_vm(client, root, "n3")
            await client.transfer_leadership("n1")
            cluster.network.cut("n1", "n3")
            cluster.network.cut("n3", "n1")

            async def has_outlasted_the_lease() -> bool:
                return await forwarded_renewals(cluster, "n3") > RENEWALS_PER_LEASE

            await until(has_outlasted_the_lease)
            cluster.network.heal()

            assert await asyncio.to_thread(cluster.daemons["n3"].stop) == 0
            assert guard_files(cluster, "n3").read_instructions().guarded == set()
            assert not (await client.vm("web1")).status.ha.armed
            await cluster.start_member("n3")
            await until_armed(client, "n3")

            assert await client.old_disks() == ()
            assert not any("guests are frozen" in daemon.log for daemon in cluster.daemons.values())
