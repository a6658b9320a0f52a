"""Three voters of an earlier version, with the resources of work.py and work_0_13.py."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

from blixard.client.blocking import Client
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.fake import content
from blixard.hypervisor.fake.store import FakeStore
from blixard.hypervisor.host.layout import Layout
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import ANY_PORT, DaemonProcess
from tests.support.waiting import wait_until
from tests.system.compatibility.version import (
    PORTABLE_POOLS,
    run_in_directory,
    run_with,
    run_workload,
    run_workload_0_13,
)
from tests.system.compatibility.work_0_13 import BLOCKS, POOLS, pool_disks

ANY_PORTS = dict.fromkeys(("p2p.bind_address", "migration.bind_address"), ANY_PORT)
"""The settings that `DaemonProcess` sets by itself only for the current version."""


def create_storage(old_version: Path, root: Path) -> dict[str, str]:
    """Create the directories of the pools and of an encrypted store. Return the settings."""
    for directory in ("nas", *(f"pools/{pool}" for pool in POOLS)):
        (root / directory).mkdir(parents=True)
    run_with(old_version, "-m", "blixard.cli", "vm", "backup", "keygen", str(root / "nas.key"))
    return {"backup.stores": f"nas={root}/nas", "backup.keys": f"nas={root}/nas.key"}


@asynccontextmanager
async def populated_cluster(
    old_version: Path, root: Path, settings: Mapping[str, str]
) -> AsyncIterator[Cluster]:
    """Yield the running cluster. The pools, the store and the admin's token are in `root`."""

    def fill(first: DaemonProcess) -> None:
        run_workload(old_version, "fill", first.endpoint, str(root))
        run_workload_0_13(old_version, "fill", first.endpoint, PORTABLE_POOLS)
        run_workload_0_13(old_version, "back-up", first.endpoint, str(root / "pools"))

    def protect(host: DaemonProcess) -> None:
        run_workload_0_13(old_version, "protect", host.endpoint)
        with Client(host.endpoint) as client:

            def replicated_at() -> list[int]:
                replicas = client.vm("ha-replicated").status.protection.copies
                return [replica.taken_at_ms for replica in replicas]

            for disk in ha_disks(client, root, host):
                for offset, data in BLOCKS.items():
                    content.write(disk, offset, data)
            for _ in range(2):  # The first transfer may have begun before the writes.
                last = max(replicated_at())
                wait_until(lambda last=last: min(replicated_at()) > last, "newer replicas")

    async with Cluster(
        root,
        program=old_version,
        settings={**create_storage(old_version, root), **ANY_PORTS, **settings},
        prelude=run_in_directory(root),
        on_bootstrapped=fill,
    ) as cluster:
        await asyncio.to_thread(protect, cluster.daemons["n2"])
        yield cluster


def ha_disks(client: Client, root: Path, host: DaemonProcess) -> list[Path]:
    """Return the disks of both HA VMs. `host` runs the replicated VM."""
    replicated = Layout(host.data_dir).vm(client.vm("ha-replicated").uuid).disk
    return [replicated, *pool_disks(client, root / "pools", "ha-shared")]


def guest_boots(daemons: Iterable[DaemonProcess]) -> dict[tuple[str, str], int]:
    """Return how often each running guest has been started, by its node and its name."""
    return {
        (daemon.name, record.domain.name): record.boots
        for daemon in daemons
        for record in FakeStore(daemon.data_dir / "fake").load().values()
        if record.state is DomainState.RUNNING
    }


def check_disks(paths: list[Path]) -> None:
    """Assert that each disk has the data that the earlier version has stored."""
    for disk in map(content.DiskContent, paths):
        assert {offset: disk.read(offset, len(data)) for offset, data in BLOCKS.items()} == BLOCKS
