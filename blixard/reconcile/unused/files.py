"""Lists the guest data in a data directory or a directory pool. Functions block."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from blixard.hypervisor.disks import disk_files
from blixard.hypervisor.host.layout import TRASH_PREFIX, UUID, Layout, VmFiles, parse_pool_root
from blixard.model.pool import PoolRecord
from blixard.model.replicated.descriptions import DataKind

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


def list_claimed_uuids(data: Layout) -> set[str]:
    """Return the UUIDs of the volumes that a staged restore may still need."""
    staged = (path for path in data.vms.glob("*") if not _is_guest_data(path))
    return {
        match[0] for path in staged for file in path.glob("*") if (match := UUID.search(file.name))
    }


def list_former_roots(
    pool: PoolRecord, pool_ids: Collection[str], nodes: Collection[str]
) -> list[Path]:
    """Return the directories under a pool's path that belong to an unknown pool or node."""
    roots = []
    for path in sorted(Path(pool.spec.path).glob("blixard-*")):
        pool_id, node = parse_pool_root(path)
        if pool_id and (
            pool_id not in pool_ids or (pool_id == pool.id and node not in {"", *nodes})
        ):
            roots.append(path)
    return roots


def _entries(directory: Path, omitted: Collection[str]) -> list[Path]:
    paths = sorted(directory.glob("*"))
    return [path for path in paths if _is_guest_data(path) and path.stem not in omitted]


def _is_guest_data(path: Path) -> bool:
    """Return False for the files of a running or interrupted operation."""
    return bool(UUID.fullmatch(path.stem)) or path.name.startswith((OLD_PREFIX, TRASH_PREFIX))
