"""Gives hosts data that the records do not account for."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from msgspec.structs import replace

from blixard.client import Client
from blixard.model.errors import BlixardError, Reason
from blixard.model.replicated import descriptions
from blixard.model.trash import TrashEntry
from blixard.model.unused_data import UnusedData, UnusedKind
from blixard.reconcile.deletion import upkeep
from tests.support.clusters.operated import WAIT_SECONDS, Host, OperatedCluster
from tests.support.waiting import until, wait_until


def make_newer(directory: Path, kind: str, key: str = "*") -> None:
    """Move the descriptions of one kind out of the history, in a way that no catch-up settles."""
    paths = list(directory.rglob(f"descriptions/{kind}-{key}.json"))
    assert paths
    for path in paths:
        description = descriptions.decode(path.read_bytes())
        assert description
        path.write_bytes(descriptions.encode(replace(description, cluster_id="another")))


def listed_trash(client: Client, node: str = "") -> list[UnusedData]:
    """Return the trash and the refused deletions of a node."""
    return [each for each in client.unused_data(node=node).entries if each.kind is UnusedKind.TRASH]


def delete_old_disks(client: Client, *, data_lost: bool = False) -> None:
    """Delete all old disks. A deleted VM's replaced disks can disappear meanwhile."""
    for old_disk in client.old_disks():
        try:
            client.delete_old_disk(old_disk.id, data_lost=data_lost)
        except BlixardError as error:
            if error.reason != Reason.OLD_DISK_NOT_FOUND:
                raise


def trash_of(cluster: OperatedCluster, node: str = "node1") -> tuple[TrashEntry, ...]:
    """Like `listed_trash`, but with the details, and with the refusals of recorded data."""
    return upkeep.list_entries(cluster[node].context.gate)


def refused_volume(client: Client, data_dir: Path, name: str) -> UnusedData:
    """Create a volume on the client's node, and have the node refuse to delete the volume."""
    uuid = client.create_volume(name, 1).uuid
    wait_until(lambda: client.volume(name).seen_mib, "the volume exists")
    make_newer(data_dir, "volume", uuid)
    client.delete_volume(name)
    return wait_until(lambda: [e for e in listed_trash(client) if e.uuid == uuid], "the refusal")[0]


def trashed_volume(client: Client, data_dir: Path, name: str) -> UnusedData:
    """Like `refused_volume`, but then move the volume to the trash."""
    entry = refused_volume(client, data_dir, name)
    client.delete_unused_data(entry.id, to_trash=True)
    wait_until(lambda: name not in {v.name for v in client.volumes()}, "the record is gone")
    return entry


@asynccontextmanager
async def surviving(host: Host, *directories: str) -> AsyncIterator[None]:
    """After the block, stop the daemon and put the directories' earlier content back."""
    for name in directories:
        shutil.copytree(host.data_dir / name, host.root / "saved" / name)
    yield
    await host.stop()
    shutil.copytree(host.root / "saved", host.data_dir, dirs_exist_ok=True)
    shutil.rmtree(host.root / "saved")


async def only_entry(cluster: OperatedCluster, node: str = "node1") -> TrashEntry:
    """Wait until a node lists an entry, and return the entry."""
    (entry,) = await until(lambda: trash_of(cluster, node), seconds=WAIT_SECONDS)
    return entry


async def stray_replica(cluster: OperatedCluster, *, is_described: bool = True) -> Path:
    """Leave node2 stopped, with a replica of the new VM ``db`` that has no record."""
    await cluster.add_hosts("node2")
    await cluster.add_vm("db")
    await cluster.replicate("db")
    cluster.write("db", "second")
    first = cluster.vm("db").kept_standbys[0].checkpoint
    await cluster.run("vm update db --copy-every 10s")
    await cluster.until(lambda: cluster.vm("db").kept_standbys[0].checkpoint != first)
    await cluster.run("vm update db --copy-every 1h")
    directory = cluster["node2"].context.files.replicas / cluster.vm("db").uuid
    async with surviving(cluster["node2"], "standby", *["descriptions"] * is_described):
        await cluster.run("vm update db --copies 0")
        await cluster.until(
            lambda: not list(cluster["node2"].data_dir.rglob(f"*{directory.name}*"))
        )
        assert not trash_of(cluster, "node2")
    return directory
