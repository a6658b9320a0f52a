"""Finds the paths of root disks and volumes, in the data directory or in a pool. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from blixard.hypervisor.host.layout import DiskLayout, Layout, VmFiles, pool_layout, root_of
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import StoredDisk, disks_of, root_disk


@dataclass(frozen=True)
class DiskPaths:
    """The paths on `node` in one state. Methods raise FAILED_PRECONDITION for an unknown pool.

    :param data: the node's data directory.
    """

    state: ClusterState
    node: str
    data: Layout

    def layout(self, pool: str) -> Layout:
        """Return the layout of a directory pool, or of the data directory."""
        if not pool:
            return self.data
        if pool not in self.state.pools:
            raise BlixardError(Code.FAILED_PRECONDITION, f"there is no pool {pool}")
        if not self.state.pools[pool].spec.capabilities.files:
            raise BlixardError(Code.FAILED_PRECONDITION, f"pool {pool} cannot hold files")
        return Layout(root_of(self.state.pools[pool], self.node))

    def disk_layout(self, pool: str) -> DiskLayout:
        """Return the paths of the disks in any pool, or in the data directory."""
        record = self.state.pools.get(pool)
        return self.layout(pool) if record is None else pool_layout(record, self.node)

    def disk(self, disk: StoredDisk, pool: str | None = None) -> Path:
        """Return the path of a disk, or the path that the disk would have in `pool`.

        Only the backend and its storage drivers open that path, which need not be a file.
        """
        layout = self.disk_layout(disk.location.pool if pool is None else pool)
        return layout.volume(disk.ref.uuid) if disk.ref.volume else layout.root_disk(disk.ref.uuid)

    def files(self, vm: VmRecord) -> VmFiles:
        """Return the paths of a VM's files, with the root disk in its pool."""
        return VmFiles(self.data.vm(vm.uuid).directory, self.disk(root_disk(vm)))

    def disks(self, vm: VmRecord) -> dict[str, Path]:
        """Return the paths of a VM's disks by volume name. The root disk's name is ''."""
        return {disk.ref.volume: self.disk(disk) for disk in disks_of(self.state, vm)}
