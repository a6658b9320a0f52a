"""Lists the guest data in a data directory or a directory pool. Functions block."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from blixard.hypervisor.disks import disk_files
from blixard.hypervisor.host.layout import (
    TRASH_PREFIX,
    UUID,
    Layout,
    VmFiles,
    parse_pool_root,
    root_of,
)
from blixard.hypervisor.host.pools import find_tokens
from blixard.model.pool import PoolRecord
from blixard.model.replicated.descriptions import DataKind
from blixard.replication import index
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import problem_on

OLD_PREFIX = "old-"


class ListedData(NamedTuple):
    """The directory of a root disk or a replica, or the file of a volume.

    :param name: the name in ``vms``, ``volumes`` or ``standby``, without a suffix.
    """

    kind: DataKind
    path: str
    name: str
    size_bytes: int

    @property
    def uuid(self) -> str:
        """The UUID of the VM or volume; '' for the files of an old disk or of the trash."""
        return self.name if UUID.fullmatch(self.name) else ""


class FormerRoot(NamedTuple):
    """The directory of a pool on a drive that has belonged to another cluster, pool or node.

    :param member: the member whose drive this is or was; '' if the pool or the node is unknown.
    :param is_current: that member has accepted no other drive since.
    """

    path: Path
    member: str = ""
    is_current: bool = False


def list_data(layout: Layout, omitted: Collection[str] = ()) -> list[ListedData]:
    """Return the root disks, volumes and replicas, except those with a name in `omitted`."""
    found = [
        (DataKind.VM, path, path.name)
        for path in _entries(layout.vms, omitted)
        if VmFiles(path).disk.exists()
    ]
    for path in _entries(layout.volumes, omitted):
        files = sorted(path.glob("*")) if path.is_dir() else [path]
        found += ((DataKind.VOLUME, file, path.stem) for file in files if file.suffix == ".qcow2")
    found += ((DataKind.REPLICA, path, path.name) for path in _entries(layout.replicas, omitted))
    return [
        ListedData(kind, str(path), name, disk_files.used_bytes(path)) for kind, path, name in found
    ]


def list_disk_uuids(layout: Layout) -> set[str]:
    """Return the UUIDs of the root disks and volumes."""
    return {data.uuid for data in list_data(layout) if data.kind is not DataKind.REPLICA} - {""}


def list_claimed_uuids(data: Layout) -> set[str]:
    """Return the UUIDs of the volumes that a staged restore may still need."""
    staged = (path for path in data.vms.glob("*") if not _is_guest_data(path))
    return {
        match[0] for path in staged for file in path.glob("*") if (match := UUID.search(file.name))
    }


def list_former_roots(state: ClusterState, node: str, pool: PoolRecord) -> list[FormerRoot]:
    """Return the directories under a pool's path that no node uses there."""
    pools, roots = {each.id: each for each in state.pools.values()}, []
    for path in sorted(Path(pool.spec.path).glob("blixard-*")):
        pool_id, member = parse_pool_root(path)
        owner = pools.get(pool_id)
        if not pool_id or (owner and (not member or path == root_of(owner, node))):
            continue
        if owner is None or member not in state.nodes:
            roots.append(FormerRoot(path))
            continue
        token = owner.reports[member].token if member in owner.reports else ""
        is_current = bool(find_tokens(path, {member: token}))
        # Nodes can see each other's directories if a local pool is on a shared file system.
        if not is_current or unreachable_reason(state, member) or problem_on(owner, member):
            roots.append(FormerRoot(path, member, is_current))
    return roots


def list_members_disks(state: ClusterState, node: str, pool: PoolRecord) -> list[str]:
    """Return the UUIDs of the disks on other members' drives that are mounted at a pool's path."""
    roots = (root for root in list_former_roots(state, node, pool) if root.member)
    found = (data for root in roots for data in list_data(Layout(root.path)))
    return [data.uuid for data in found if data.uuid and data.kind is not DataKind.REPLICA]


def replica_disks(directory: Path) -> dict[str, str]:
    """Return the key of each disk of a complete replica, by file name; {} without an index."""
    with suppress(index.ReplicaDamagedError):
        if point := index.read(directory).whole:
            return {disk.file: key for key, disk in point.disks.items()}
    return {}


def _entries(directory: Path, omitted: Collection[str]) -> list[Path]:
    paths = sorted(directory.glob("*"))
    return [path for path in paths if _is_guest_data(path) and path.stem not in omitted]


def _is_guest_data(path: Path) -> bool:
    """Return False for the files of a running or interrupted operation."""
    return bool(UUID.fullmatch(path.stem)) or path.name.startswith((OLD_PREFIX, TRASH_PREFIX))
