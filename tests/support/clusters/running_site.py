"""Runs the site of `large_site` on three real daemons with the fake backend."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager, asynccontextmanager
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.client.aio import AsyncClient
from blixard.model.ha import HaState
from blixard.model.pool import PoolFencing
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.large_site import (
    GROUP,
    IMAGE,
    IMAGE_CONTENT,
    NETWORK,
    POOL,
    SCHEDULE,
    site_state,
)
from tests.support.programs.daemon import AFTER_IMPORTS, ANY_PORT, ROOT, scratch_directory
from tests.support.waiting import TIMEOUT_SECONDS, is_unavailable, until

CALL_SECONDS = 300
_CONCURRENT_CREATES = 16
"""Concurrent creations share the writes of the log and the passes of the control loops."""

_LARGE_HOST = """
from msgspec.structs import replace
from blixard.hypervisor.fake.domains import FACTS, FakeDomains
FakeDomains.__init__.__kwdefaults__["facts"] = replace(FACTS, cpus={cpus}, memory_mib={memory_mib})
"""


@asynccontextmanager
async def running_site(
    vms: int,
    *,
    empty_nodes: int = 0,
    prelude: str = "",
    program: Path = ROOT,
    directory: Callable[[], AbstractContextManager[Path]] = scratch_directory,
) -> AsyncIterator[Cluster]:
    """Yield a cluster with the default timeouts, once all its VMs run and are protected.

    :param empty_nodes: the number of agents without VMs, which give a rebalance something to do.
    :param program: see `DaemonProcess`, also for `prelude`.
    :param directory: provides the directory for all files of the cluster.
    """
    template = site_state(3, vms)
    host = template.nodes["n1"]
    prelude = (
        AFTER_IMPORTS + _LARGE_HOST.format(cpus=host.cpus, memory_mib=host.memory_mib) + prelude
    )
    with directory() as root:
        settings = {
            # Bypass the relays in this process, where a busy caller would delay the heartbeats.
            "cluster.advertise_address": None,
            "p2p.bind_address": ANY_PORT,
            "migration.bind_address": ANY_PORT,
            "backup.stores": f"nas={root}/backups",
        }
        async with Cluster(
            root, agents=empty_nodes, settings=settings, prelude=prelude, program=program
        ) as cluster:
            async with AsyncClient(cluster.endpoint("n1"), timeout=CALL_SECONDS) as client:
                await _create_resources(client, template, root)
                records = iter(sorted(template.vms.values(), key=lambda vm: vm.name))
                async with asyncio.TaskGroup() as tasks:
                    for _ in range(_CONCURRENT_CREATES):
                        tasks.create_task(_create_vms(client, records))
                await until(
                    partial(_count_states, client),
                    "all VMs are protected",
                    TIMEOUT_SECONDS + vms,
                    holds=lambda counts: counts == Counter({(HaState.PROTECTED, ""): vms}),
                    ignore=is_unavailable,
                    poll_seconds=5,
                )
            yield cluster


async def _create_resources(client: AsyncClient, template: ClusterState, root: Path) -> None:
    disk, pool = root / "disk.raw", root / "pool"
    disk.write_bytes(IMAGE_CONTENT)
    pool.mkdir()
    name, version = IMAGE.split(":")
    await client.upload_image(disk, name, version)
    await client.set_pool(replace(template.pools[POOL].spec, path=str(pool), plain_directory=True))
    await client.set_network(template.networks[NETWORK].spec)
    await client.set_security_group(template.security_groups[GROUP].spec)
    await client.init_vm_backup_store("nas")
    await client.set_backup_schedule(template.schedules[SCHEDULE].spec)
    await until(
        lambda: client.pool(POOL),
        holds=lambda pool: all(node.fencing is PoolFencing.SAFE for node in pool.nodes),
        ignore=is_unavailable,
        poll_seconds=1,
    )
    await until(
        client.ha_status,
        "all nodes have reported their guard",
        holds=lambda status: not any(node.message for node in status.nodes),
        ignore=is_unavailable,
        poll_seconds=1,
    )


async def _create_vms(client: AsyncClient, records: Iterator[VmRecord]) -> None:
    for vm in records:
        await client.create_vm(replace(vm.spec, disk_mib=2), power=vm.power, on_node=vm.node)


async def _count_states(client: AsyncClient) -> Counter[tuple[HaState, str]]:
    return Counter((vm.state, vm.message) for vm in (await client.ha_status()).vms)
