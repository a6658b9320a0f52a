"""Finds a node's disks that no record accounts for, and reads their descriptions.

Such a disk is in the node's own storage, in its trash, or in a *former directory*: the directory
that another cluster, a deleted pool or another node has left under the path of a pool.
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.pacing import compute
from blixard.hypervisor.contract.storage import ListedDisk
from blixard.hypervisor.host import description_files, rbd_names
from blixard.hypervisor.host.layout import TRASH_PREFIX, Layout, VmFiles, is_file
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolRecord, describe_pool
from blixard.model.replicated.descriptions import DataKind, DataRef, Description, decode
from blixard.model.trash import TrashKind, TrashState
from blixard.reconcile.deletion.entries import Entry
from blixard.reconcile.deletion.evidence import find_disks
from blixard.reconcile.deletion.gate import DeletionGate
from blixard.reconcile.deletion.guest_data import Part
from blixard.reconcile.unused import files
from blixard.reconcile.unused.expected import expected_on, is_left_over
from blixard.reconcile.unused.files import OLD_PREFIX, FormerRoot, ListedData
from blixard.replication.index import ROOT_DISK_KEY
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import is_shared
from blixard.state.pools.orphans import is_restoring, is_unscanned
from blixard.state.vm.retention import vm_of

_ID_DIGITS = 12


class UnrecordedData(Value, frozen=True):
    """A root disk, a volume or a replica without a record.

    :param path: a directory, a file or an RBD image, which is renamed or deleted as a whole.
    :param uuid: '' if the path does not tell.
    :param vm_directory: the VM's directory in the data directory, if the root disk is in a pool.
    :param former_root: the former directory that holds the data, or ''.
    :param disk: '' for a leftover domain without a root disk.
    :param trash_id: the trash entry that lists the data, or ''.
    :param member: see `FormerRoot`, which also explains `is_current_drive`.
    :param label: set for one disk of a replica, an old disk or a staged restore: a volume's former
        UUID or name, or `ROOT_DISK_KEY`. Such a disk has no `uuid`, because it needs a new one.
    """

    id: str
    kind: DataKind
    pool: str
    path: str
    disk: str
    uuid: str = ""
    size_bytes: int = 0
    vm_directory: str = ""
    former_root: str = ""
    trash_id: str = ""
    member: str = ""
    is_current_drive: bool = False
    label: str = ""

    @property
    def ref(self) -> DataRef:
        """The place of the description, unless the data is in a former directory or the trash."""
        return DataRef(self.kind, self.uuid, self.pool)

    @property
    def paths(self) -> tuple[str, ...]:
        """All paths of the data."""
        return tuple(filter(None, (self.path, self.vm_directory)))


class Finder:
    """Has no state of its own. `find_orphans` lists the orphaned disks of a pool."""

    def __init__(
        self, gate: DeletionGate, find_orphans: Callable[[PoolRecord], Awaitable[list[ListedDisk]]]
    ) -> None:
        self._trash = gate.trash
        self._ports = gate.ports
        self._find_orphans = find_orphans

    async def find(self, pool: str | None = None) -> tuple[list[UnrecordedData], list[str]]:
        """Return the data in one place or in all places, and a warning for each omission."""
        state, node = self._ports.state(), self._ports.node
        own = ("", *sorted(name for name, each in state.pools.items() if each.spec.includes(node)))
        found: dict[str, UnrecordedData] = {}
        warnings = []
        for name in own if pool is None else {pool}.intersection(own):
            try:
                found = {data.id: data for data in await self._find_in(name)} | found
            except BlixardError as error:
                warnings.append(f"{describe_pool(name)} on {node} is omitted: {error.message}")
        if pool is None and not warnings:  # Otherwise a domain may belong to an omitted disk.
            found |= {data.id: data for data in await self._domains(found.values())}
        if _hides_volumes(state):
            warnings.append("volumes are omitted while a restore, a drill or a live copy runs")
        return sorted(found.values(), key=lambda data: (data.pool, data.path)), warnings

    async def find_in_entry(self, entry: Entry) -> list[UnrecordedData]:
        """Return the root disk and the volumes of a trash entry, with the root disk first."""
        if entry.is_recorded or entry.is_purging or entry.data.kind is TrashKind.IMAGE:
            return []
        paths = entry.view(self._ports.node).paths
        parts = [
            replace(part, path=path) for part, path in zip(entry.data.parts, paths, strict=True)
        ]
        if entry.data.kind not in {TrashKind.VM, TrashKind.DISK}:
            return [replace(data, trash_id=entry.id) for data in await self.unpack(entry.id, parts)]
        existing = await find_disks(self._ports, self._trash.reachable(parts))
        found, vm_directory = [], ""
        for part, disks in existing.items():
            if part.ref is None or part.ref.kind not in {DataKind.VM, DataKind.VOLUME}:
                continue
            if disk := _disk_of(part, disks):
                data = UnrecordedData(entry.id, part.ref.kind, part.pool, part.path, disk)
                found.append(replace(data, uuid=part.ref.key, trash_id=entry.id))
            elif part.ref.kind is DataKind.VM and not part.pool and not disks:
                vm_directory = part.path
        return [
            replace(data, vm_directory=vm_directory) if data.kind is DataKind.VM else data
            for data in sorted(found, key=lambda data: data.kind is not DataKind.VM)
        ]

    async def unpack(self, entry_id: str, parts: Iterable[Part]) -> list[UnrecordedData]:
        """Return the disks of a replica, an old disk or a staged restore, the root disk first."""
        found = []
        for part, disks in (await find_disks(self._ports, self._trash.reachable(parts))).items():
            for disk, label in (await self._labels(part, disks)).items():
                kind = DataKind.VM if label == ROOT_DISK_KEY else DataKind.VOLUME
                found.append(
                    UnrecordedData(entry_id, kind, part.pool, str(disk), str(disk), label=label)
                )
        return sorted(found, key=lambda data: (data.kind is not DataKind.VM, data.path))

    async def _labels(self, part: Part, disks: list[Path]) -> dict[Path, str]:
        path, run = Path(part.path), partial(self._ports.examine, part.pool)
        if not is_file(path):
            name = rbd_names.parse(part.path.partition(f".{TRASH_PREFIX}")[0])
            return {path: name.key if name and name.kind != rbd_names.ROOT_DISK else ROOT_DISK_KEY}
        disks = [disk for disk in disks if disk.suffixes == [".qcow2"]]
        if path.parent.name == self._ports.data.vms.name:
            return {disk: ROOT_DISK_KEY for disk in disks if disk == VmFiles(path).disk}
        if path.parent.name != self._ports.data.replicas.name:
            return {disk: disk.stem for disk in disks}
        if keys := await run(f"index {path}", partial(files.replica_disks, path)):
            return {disk: keys[disk.name] for disk in disks if disk.name in keys}
        labels, storage = {}, self._ports.storage().backend.storage(part.path)
        for disk in disks:  # Only a root disk has a base image.
            _, image = await storage.size_and_image(str(disk), partial(run, f"header {disk}"))
            labels[disk] = ROOT_DISK_KEY if image else disk.stem
        return labels

    async def describe(self, data: UnrecordedData) -> Description | None:
        """Return the description. That of a former directory is unverified, and untrusted input."""
        if not data.uuid or data.kind is DataKind.REPLICA:
            return None
        if data.former_root:
            load = partial(description_files.load, Layout(Path(data.former_root)), data.ref.name)
            stored = await self._ports.examine(data.pool, f"description {data.path}", load)
            return decode(stored.partition(b"\n")[2])
        entry = self._trash.entries.get(data.trash_id)
        if entry is not None and entry.state is TrashState.TRASHED:
            return decode(dict(entry.descriptions).get(data.ref, b""))
        return await self._ports.storage().descriptions.store.read(data.ref)

    async def _domains(self, found: Collection[UnrecordedData]) -> list[UnrecordedData]:
        """Return the leftover domains whose root disk is gone, or is a VM's disk in a pool."""
        ports, before = self._ports, self._ports.state()
        listed = {str(Path(data.disk).parent) for data in found if data.disk} | {
            data.vm_directory for data in found
        }
        domains = await ports.storage().backend.list_foreign(
            partial(is_left_over, before, ports.node, ports.data)
        )
        if not (uuids := {domain.uuid for domain in domains if domain.left_over}):
            return []
        await ports.read_index()
        for state in (before, ports.state()):
            uuids -= {*await compute(expected_on, state, ports.node, ""), *state.deleted_vms}
        directories = {str(ports.data.vm(uuid).directory): uuid for uuid in uuids}
        return await self._without_claimed(
            replace(self._data("", ListedData(DataKind.VM, path, uuid, 0)), disk="")
            for path, uuid in directories.items()
            if path not in listed
        )

    async def _find_in(self, name: str) -> list[UnrecordedData]:
        ports, before = self._ports, self._ports.state()
        if is_unscanned(before, ports.node, name):
            raise BlixardError(Code.UNAVAILABLE, "the node is comparing its data with the records")
        await ports.require_pool(name)
        pool = before.pools.get(name)
        orphans = await self._find_orphans(pool) if pool else []
        if pool and not pool.spec.capabilities.files:
            return await self._without_claimed([await self._rbd_data(name, d) for d in orphans])
        layout = ports.storage().pools.paths.layout(name)
        expected = await compute(partial(expected_on, before, ports.node, name))
        listed = await ports.examine(name, "all data", partial(files.list_data, layout, expected))
        # Consult the state before and after the listing, for disks that come or go meanwhile.
        await ports.read_index()
        expected = await compute(partial(expected_on, ports.state(), ports.node, name))
        found = [
            await self._with_vm_directory(self._data(name, each))
            for each in listed
            if each.name not in expected and not await self._has_owner(name, each, before)
        ]
        return [*await self._without_claimed(found), *(await self._former(pool) if pool else ())]

    async def _has_owner(self, pool: str, listed: ListedData, before: ClusterState) -> bool:
        """Return whether an old disk, the trash or the cleanup of replicas knows the data."""
        ports, key = self._ports, listed.name.removeprefix(OLD_PREFIX)
        states = (before, ports.state())
        if any(key in state.old_disks for state in states):
            return True
        if listed.name.startswith(TRASH_PREFIX):  # In a shared pool, any node can have the entry.
            return is_shared(before, pool) or listed.name.split("-")[1] in self._trash.entries
        if listed.kind is not DataKind.REPLICA:
            return False
        is_recorded = any(key in state.replicas_by_node.get(ports.node, ()) for state in states)
        index = ports.data.replicas / key
        return is_recorded or await ports.examine("", "replica", index.exists)

    async def _without_claimed(self, found: Iterable[UnrecordedData]) -> list[UnrecordedData]:
        ports = self._ports
        staged = await ports.examine("", "staged", partial(files.list_claimed_uuids, ports.data))
        hides_volumes = _hides_volumes(ports.state())
        listed = {path for e in self._trash.entries.values() for path in e.view(ports.node).paths}
        return [
            data
            for data in found
            if listed.isdisjoint({data.path, data.disk})
            if not (data.kind is DataKind.VOLUME and (hides_volumes or data.uuid in staged))
        ]

    async def _former(self, pool: PoolRecord) -> list[UnrecordedData]:
        state, name = self._ports.state(), pool.spec.name

        def list_all() -> list[tuple[FormerRoot, ListedData]]:
            roots = files.list_former_roots(state, self._ports.node, pool)
            return [(root, each) for root in roots for each in files.list_data(Layout(root.path))]

        return [
            replace(
                self._data(name, each),
                former_root=str(root.path),
                member=root.member,
                is_current_drive=root.is_current,
            )
            for root, each in await self._ports.examine(name, "former directories", list_all)
        ]

    async def _with_vm_directory(self, data: UnrecordedData) -> UnrecordedData:
        ports = self._ports
        vm = vm_of(ports.state(), data.uuid)
        if data.kind is not DataKind.VM or not data.uuid:
            return data
        if vm is not None and (vm.node == ports.node or vm.moving):
            # The directory in the data directory has the files of the VM that is in use.
            return data if data.pool else replace(data, path=data.disk)
        own = ports.data.vm(data.uuid)
        exists = await ports.examine(
            "", "", lambda: own.directory.exists() and not own.disk.exists()
        )
        return replace(data, vm_directory=str(own.directory)) if exists and data.pool else data

    async def _rbd_data(self, pool: str, disk: ListedDisk) -> UnrecordedData:
        size_bytes = await self._ports.storage().backend.storage(disk.path).used_bytes(disk.path)
        kind = DataKind.VOLUME if disk.is_volume else DataKind.VM
        data = self._data(pool, ListedData(kind, disk.path, disk.uuid, size_bytes))
        return await self._with_vm_directory(data)

    def _data(self, pool: str, listed: ListedData) -> UnrecordedData:
        owner = "" if is_shared(self._ports.state(), pool) else self._ports.node
        is_directory = listed.kind is DataKind.VM and is_file(listed.path)
        return UnrecordedData(
            id=hashlib.sha256(f"{owner} {listed.path}".encode()).hexdigest()[:_ID_DIGITS],
            kind=listed.kind,
            pool=pool,
            path=listed.path,
            disk=str(VmFiles(Path(listed.path)).disk) if is_directory else listed.path,
            uuid=listed.uuid,
            size_bytes=listed.size_bytes,
        )


def _hides_volumes(state: ClusterState) -> bool:
    """A restore records its volumes last, and a live copy keeps the volumes that it replaces."""
    return is_restoring(state) or any(vm.live_copy for vm in state.vms.values())


def _disk_of(part: Part, disks: list[Path]) -> str:
    """Return the root disk or volume of a part; '' for another file, such as a live copy's."""
    path = Path(part.path)
    if VmFiles(path).disk in disks:
        return str(VmFiles(path).disk)
    is_disk = path in disks and (not is_file(path) or path.suffixes == [".qcow2"])
    return part.path if is_disk else ""
