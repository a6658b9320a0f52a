"""Automatic failover between two real daemons and a witness, fenced through emulated BMCs."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import pytest

from blixard.client.aio import AsyncClient
from blixard.model.ha import HaMode, HaState
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, VmState
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.redfish import PASSWORD, HostPower, RedfishEmulator, system_uuid
from tests.support.programs.daemon import scratch_directory
from tests.support.waiting import is_unavailable, until

pytestmark = [pytest.mark.long, pytest.mark.programs]

FORWARDED = 'blixard_ha_lease_renewals_total{result="forwarded"}'
SPEC = VmSpec(
    name="web",
    image="tiny:1",
    memory_mib=32,
    protect=Protect(copies=1, every_seconds=30),
    ha=HaMode.RESTART,
    max_loss_seconds=3600,
)


async def metric(cluster: Cluster, node: str, series: str) -> float:
    """Return the value of a series, or 0 if the node does not report it."""
    connector = aiohttp.UnixConnector(cluster.endpoint(node).removeprefix("unix://"))
    async with aiohttp.ClientSession(connector=connector) as session:
        text = await (await session.get("http://localhost/metrics")).text()
    return sum(float(line.split()[1]) for line in text.splitlines() if line.startswith(series))


@asynccontextmanager
async def protected_vm(
    settings: dict[str, str],
) -> AsyncIterator[tuple[Cluster, AsyncClient, RedfishEmulator]]:
    """Yield a cluster whose VM runs on n1, and a client of n2. The witness is n3."""
    own = {name: {"node.hardware_id": system_uuid(name)} for name in ("n1", "n2")}
    own["n3"] = {"node.witness": "true"}
    with scratch_directory() as root:
        async with (
            Cluster(root, settings=settings, member_settings=own) as cluster,
            AsyncClient(cluster.endpoint("n2")) as client,
        ):
            n1 = cluster.daemons["n1"]
            with RedfishEmulator(
                "127.0.0.1", {"n1": HostPower(lambda: n1.is_running, n1.kill)}
            ) as bmcs:
                bmc = bmcs.settings("n1", power_off=True)
                await client.set_node_bmc("n1", bmc, password=PASSWORD)
                assert (await client.check_node_bmc("n1")).state == "verified"
                (root / "disk.img").write_bytes(b"x" * (1 << 20))
                await client.upload_image(root / "disk.img", "tiny", "1")
                await client.create_vm(SPEC, power=Power.RUNNING, on_node="n1")

                async def is_protected() -> bool:
                    return (await client.ha_status()).vms[0].state is HaState.PROTECTED

                await until(is_protected, ignore=is_unavailable)
                yield cluster, client, bmcs


async def until_failed_over(client: AsyncClient) -> list[tuple[str, ...]]:
    """Wait until the VM runs on n2, and return the audit records of the fencing."""

    async def runs_on_n2() -> bool:
        vm = await client.vm("web")
        return (vm.node, vm.status.state) == ("n2", VmState.RUNNING)

    await until(runs_on_n2, ignore=is_unavailable)
    records = [(event.method, *event.fields) async for event in client.audit_events()]
    return [record for record in records if record[0] in ("ban_renewals", "expire_lease")]


async def test_witness_forwards_renewals_and_a_bmc_confirms_the_loss_of_the_leader() -> None:
    # With this watchdog, only the BMC can end the wait within the test's time.
    async with protected_vm({"ha.watchdog_timeout_seconds": "600"}) as (cluster, client, bmcs):
        await client.transfer_leadership("n2")
        cluster.network.cut("n1", "n2")
        cluster.network.cut("n2", "n1")

        async def has_forwarded_twice() -> bool:
            return await metric(cluster, "n1", FORWARDED) >= 2

        await until(has_forwarded_twice, ignore=is_unavailable)
        assert await metric(cluster, "n2", 'blixard_cluster_witness_reachable{member="n3"}') == 1
        cluster.network.heal()
        await cluster.wait_converged()

        async def n1_leads() -> bool:
            return (await client.transfer_leadership("n1")).name == "n1"

        await until(n1_leads, ignore=is_unavailable)
        began = time.monotonic()
        await cluster.kill("n1")
        assert await until_failed_over(client) == [("expire_lease", "fenced_by=bmc")]
        print(f"from the loss of the leader to the running VM: {time.monotonic() - began:.1f} s")
        assert bmcs.power_commands == []
        assert await metric(cluster, "n2", 'blixard_bmc_queries_total{result="off"}') == 1


async def test_isolated_host_without_a_watchdog_is_powered_off_before_the_failover() -> None:
    settings = {"ha.watchdog": "", "ha.lease_seconds": "8", "ha.cold_start_wait_seconds": "0"}
    async with protected_vm(settings) as (cluster, client, bmcs):
        cluster.network.split(["n1"], ["n2", "n3"])
        records = await until_failed_over(client)
        assert records == [("ban_renewals",), ("expire_lease", "fenced_by=bmc")]
        assert (bmcs.power_commands, cluster.daemons["n1"].is_running) == (["n1"], False)
