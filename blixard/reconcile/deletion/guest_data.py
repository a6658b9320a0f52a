"""Names the data that a caller presents to the deletion gate. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from blixard.hypervisor.host import live_disks
from blixard.hypervisor.host.layout import Layout, is_file, network_pool_id, root_of, volume_uuid
from blixard.model.base import Value
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.replicated.records import VmRecord
from blixard.model.trash import TrashKind
from blixard.model.vm_recovery import OldDiskRecord
from blixard.reconcile.pools.paths import DiskPaths
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import StoredDisk, disks_of, root_disk, volume_disk


class Part(Value, frozen=True):
    """A file, a directory or an RBD image, which need not exist.

    :param ref: finds the description; None for data that is never described.
    """

    path: str
    pool: str = ""
    ref: DataRef | None = None


class GuestData(Value, frozen=True):
    """Data that is kept or deleted as a whole. The other fields are those of `TrashEntry`."""

    kind: TrashKind
    key: str
    parts: tuple[Part, ...]
    name: str = ""


def vm_files(
    paths: DiskPaths, uuid: str, pools: Iterable[Layout] = (), volumes: Iterable[str] = ()
) -> GuestData:
    """Return a VM's directories and the `volumes` by UUID, in the data directory and `pools`."""
    parts, volumes = [], tuple(volumes)
    for layout in (paths.data, *pools):
        parts.append(_part(paths, layout.vm(uuid).directory, DataKind.VM, uuid))
        for volume in volumes:
            parts += _disk_parts(paths, layout.volume(volume), DataKind.VOLUME, volume)
    return GuestData(TrashKind.VM, uuid, tuple(parts))


def vm_disks(paths: DiskPaths, vm: VmRecord, *, with_volumes: bool = False) -> GuestData:
    """Return a VM's directory and its recorded disks, except those in a deleted pool."""
    parts = vm_files(paths, vm.uuid).parts
    for disk in disks_of(paths.state, vm) if with_volumes else [root_disk(vm)]:
        pool = disk.location.pool
        if pool in paths.state.pools or (disk.ref.volume and not pool):
            parts += disk_copy(paths, disk, pool).parts
    return GuestData(TrashKind.VM, vm.uuid, parts, vm.name)


def disk_copy(paths: DiskPaths, disk: StoredDisk, pool: str) -> GuestData:
    """Return a disk's copy in a pool or in the data directory."""
    path, uuid = paths.disk(disk, pool), disk.ref.uuid
    parts = _disk_parts(paths, path, DataKind.VOLUME if disk.ref.volume else DataKind.VM, uuid)
    if pool and is_file(path) and not disk.ref.volume:
        parts = (_part(paths, path.parent, DataKind.VM, uuid),)
    return GuestData(TrashKind.DISK, uuid, parts, disk.name)


def volume_copies(paths: DiskPaths, uuid: str, copies: Iterable[Path]) -> GuestData:
    """Return the copies of a volume whose record is gone."""
    parts = (part for path in copies for part in _disk_parts(paths, path, DataKind.VOLUME, uuid))
    return GuestData(TrashKind.DISK, uuid, tuple(parts))


def replica(paths: DiskPaths, uuid: str, directories: Iterable[Path]) -> GuestData:
    """Return a VM's replica."""
    ref = DataRef(DataKind.REPLICA, uuid)
    parts = (Part(str(path), pool_of(paths, path), ref) for path in directories)
    return GuestData(TrashKind.REPLICA, uuid, tuple(parts))


def old_disk(paths: DiskPaths, record: OldDiskRecord, layouts: Iterable[Layout]) -> GuestData:
    """Return an old disk's directories, and its RBD images except those in a deleted pool."""
    ref = DataRef(DataKind.OLD_DISK, record.id)
    directories = {path for layout in layouts for path in layout.old_disk_directories(record.id)}
    images = (Path(p) for p in record.paths if not is_file(p) and pool_of(paths, Path(p)))
    parts = (Part(str(path), pool_of(paths, path), ref) for path in (*sorted(directories), *images))
    return GuestData(TrashKind.OLD_DISK, record.id, tuple(parts), record.name)


def staged_restore(paths: DiskPaths, key: str, staged: Iterable[Path]) -> GuestData:
    """Return the `Staging.paths` of a restore, except those in a deleted pool."""
    parts = (Part(str(path), pool_of(paths, path)) for path in staged)
    return GuestData(
        TrashKind.STAGED_RESTORE, key, tuple(p for p in parts if p.pool or is_file(p.path))
    )


def image(path: Path) -> GuestData:
    """Return a file of the image store. Its name is its SHA-256, so it needs no description."""
    return GuestData(TrashKind.IMAGE, path.name, (Part(str(path)),))


def record_summary(state: ClusterState, node: str, data: GuestData) -> str:
    """Return a text that changes whenever the records give the data another purpose."""
    if data.kind is TrashKind.IMAGE:
        return str(state.image_by_content(data.key) is not None)
    vm, old = state.vms.get(data.key), state.old_disks.get(data.key)
    facts = (
        vm and vm.node == node and (vm.deleting, bool(vm.restoring), vm.location.pool),
        data.kind is TrashKind.REPLICA and data.key in state.replicas_by_node.get(node, ()),
        data.key in state.deleted_vms,
        old and (old.deleting,),
        sorted(
            (disk.ref.uuid, disk.deleting, disk.location.pool)
            for disk in _volumes(state, node, data)
        ),
    )
    return str([fact or None for fact in facts])


def is_current(paths: DiskPaths, data: GuestData) -> bool:
    """Return whether the data includes a disk that a VM or a volume is meant to keep."""
    state, disks = paths.state, _volumes(paths.state, paths.node, data)
    vm = state.vms.get(data.key)
    if (
        vm
        and not vm_activities.has_effect(vm, Effect.DISCARDS_DISKS)
        and (vm.node == paths.node or vm.location.is_shared)
    ):
        if data.kind is TrashKind.VM and vm.node == paths.node:
            return True
        disks.append(root_disk(vm))
    kept = (
        disk for disk in disks if not disk.deleting and disk.location.pool in {"", *state.pools}
    )
    own = {Path(part.path) for part in data.parts}
    return any({path, path.parent} & own for path in map(paths.disk, kept))


def _volumes(state: ClusterState, node: str, data: GuestData) -> list[StoredDisk]:
    uuids = {volume_uuid(part.path) for part in data.parts}
    return [
        volume_disk(volume)
        for volume in state.volumes.values()
        if volume.uuid in uuids and (volume.node == node or volume.location.is_shared)
    ]


def _disk_parts(paths: DiskPaths, disk: Path, kind: DataKind, uuid: str) -> tuple[Part, ...]:
    others = (live_disks.draft_path(disk), live_disks.overlay_path(disk)) if is_file(disk) else ()
    return tuple(_part(paths, path, kind, uuid) for path in (disk, *others))


def _part(paths: DiskPaths, path: Path, kind: DataKind, uuid: str) -> Part:
    pool = pool_of(paths, path)
    return Part(str(path), pool, DataRef(kind, uuid, pool))


def pool_of(paths: DiskPaths, path: Path) -> str:
    """Return the pool that holds a path; '' for the data directory."""
    for name, pool in paths.state.pools.items():
        if pool.id == network_pool_id(str(path)):
            return name
        if pool.spec.capabilities.files and str(path).startswith(f"{root_of(pool, paths.node)}/"):
            return name
    return ""
