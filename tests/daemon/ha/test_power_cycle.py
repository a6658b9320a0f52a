"""Shutdowns and cold starts of real daemons with the fake backend, on both consensus engines."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest
from msgspec.structs import replace

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode, HaState, LeaseState
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.collection.modules.conftest import result_of
from tests.daemon.ha.test_failover import SPEC, settings, until_all, until_status, upload_image
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import AFTER_IMPORTS, scratch_directory
from tests.support.waiting import is_unavailable, until

__all__ = ["settings"]
pytestmark = [pytest.mark.long, pytest.mark.programs]

WITH_HOST = f"""{AFTER_IMPORTS}
import os, uuid
from blixard.daemon.host import facts
facts.is_shutting_down = lambda: True
facts.boot_id = lambda: str(uuid.UUID(int=os.getpid()))
"""
"""Makes each stop of a daemon a shutdown of its host, and each start a boot."""


async def test_shutdown_is_announced_without_a_lease() -> None:
    with scratch_directory() as root:
        async with (
            Cluster(root, size=1, agents=1, prelude=WITH_HOST) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client,
        ):

            async def create(name: str, node: str = "") -> str:
                spec = VmSpec(name=name, memory_mib=64, image="disk:1")
                return (await client.create_vm(spec, power=Power.RUNNING, on_node=node)).node

            (root / "disk").write_bytes(b"boot")
            await client.upload_image(root / "disk", "disk", "1")
            await create("first", "n1")
            assert await asyncio.to_thread(cluster.daemons["a1"].stop) == 0
            with pytest.raises(BlixardError, match="host of node a1 is shutting down"):
                await create("second", "a1")
            assert await create("second") == "n1"

            assert await asyncio.to_thread(cluster.daemons["n1"].stop) == 0
            for node in cluster.names:
                await cluster.start_member(node)
            assert await create("third", "n1") == "n1"
            await until(lambda: create("fourth", "a1"), ignore=lambda error: "a1" in str(error))


async def test_cold_start_without_one_host(settings: dict[str, str]) -> None:
    waits = {"ha.cold_start_wait_seconds": "3600", "vm.start_order_wait_seconds": "5"}
    with scratch_directory() as root:
        async with (
            Cluster(
                root, settings=settings | waits | {"ha.lease_seconds": "6"}, prelude=WITH_HOST
            ) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client,
        ):
            await upload_image(cluster, client)
            plain = replace(SPEC, ha=HaMode.NONE, autostart_delay_seconds=2)
            for spec, node in (
                (replace(SPEC, name="missing"), "n3"),
                (replace(plain, name="db", autostart_order=1), "n2"),
                (replace(plain, name="app", autostart_order=2), "n1"),
            ):
                await client.create_vm(spec, power=Power.RUNNING, on_node=node)
                await client.wait_vm(spec.name, [WaitCondition.RUNNING])
            await until_all(client, HaState.PROTECTED)
            first_start_ms = (await client.vm("app")).status.since_ms

            stops = (
                asyncio.to_thread(daemon.stop, seconds=120) for daemon in cluster.daemons.values()
            )
            assert await asyncio.gather(*stops) == [0, 0, 0]
            await asyncio.gather(*map(cluster.start_member, ("n1", "n2")))

            async def is_restarting() -> bool:
                return (await client.vm("app")).status.since_ms > first_start_ms

            await until(is_restarting, ignore=is_unavailable)
            await client.wait_vm("app", [WaitCondition.RUNNING])
            db, app = await client.vm("db"), await client.vm("app")
            assert first_start_ms < db.status.since_ms <= app.status.since_ms - 2000

            await until_status(client, lambda status: status.vms[0].wait_seconds > 3000)
            assert (await client.ha_status()).nodes[2].lease is not LeaseState.ACTIVE

            async def is_advised() -> bool:
                return "'blixard cluster ha end-wait'" in str(await client.problems())

            await until(is_advised)
            task = partial(
                result_of, "ha", endpoint=cluster.endpoint("n1"), state="armed", end_wait=True
            )
            results = [await asyncio.to_thread(task, check=check) for check in (True, False, False)]
            assert [result["changed"] for result in results] == [True, True, False]
            await until_status(client, lambda status: status.vms[0].node != "n3")
