"""Defines the paths of a node's VM files. No other module builds these paths.

::

    <data>/
      vms/                     0711: QEMU runs under another uid and must traverse it
        <uuid>/                a VM's directory, removed with the VM or when its retention ends
          root.qcow2           the root disk: an overlay on the image
          root.qcow2.age       its capture marker; each disk that is a file has one beside it
          streaming.qcow2      the root disk while the node is still fetching its base image
          streaming.note       that file is in a storage pool, beside the root disk
          switch.*             exist while that disk switches to the fetched image;
                               see blixard.hypervisor.host.streaming_disk
          root.live.qcow2      during a live copy, the guest's writes and the source's data; a
          root.copy            volume has the same pair; see blixard.hypervisor.host.live_disks
          copy-<number>.note   how far that copy has written a disk
          copied.note          all data of that copy has arrived
          pivot.note           the guest is paused to switch a disk to its merged file
          overlay-<disk>       a running guest's changed blocks, during a migration to a node that
                               has a replica of the disk; see blixard.hypervisor.contract.changes
          changes-<disk>       the same for a guest that is off
          merge.note           exists while those overlays are merged back into the disks
          rollback.note        the disks may still have internal snapshots to undo such a migration
          snapshot-<name>.state  the UEFI variables and the TPM state of a snapshot
          snapshots.note       the snapshots' metadata, moved out of libvirt for a live migration
                               or while the VM is deleted
          claim.note           the snapshot that is being taken of disks in an RBD pool
          move.note            the guest is paused to switch a disk to another storage pool
          base.note            the name of the base image, if the root disk is in a storage pool
          verify.note          the disks that have yet to be verified after a failover, with their
          verify-<disk>.sums   block checksums; see blixard.replication.unverified
          seed.iso             the cloud-init seed
          ignition.json        the user-data if it is for Ignition; otherwise empty
          console.log          the serial log, rotated to ``console.log.0`` and so on;
                               see blixard.hypervisor.host.console_log
          console.log-result*.json  see blixard.reconcile.vm.cloud_init_results
          nvram.fd             the UEFI variables; nvram-secure.fd with secure boot and its keys
          tpm.state            the initial TPM state, until the hypervisor has taken it over
        old-<id>/              an old disk: the VM's directory before a failover or a restore
      volumes/
        <uuid>.qcow2           a volume, which outlives the VMs that it was attached to
        old-<id>/<name>.qcow2  the volumes of an old disk
      incoming/<uuid>          a migration's ID; see blixard.reconcile.migration.leftovers
      trash/<id>.json          an entry of the trash, whose data is renamed to trash-<id>-<name>
      standby/
        <uuid>/                the replica of another node's VM; see blixard.replication.index
      descriptions/
        <kind>-<id>.json       the records of the data above; see blixard.reconcile.descriptions
      captures/<kind>-<id>     a capture marker of version 0.19.0, until it is moved to its disk

    <pool>/blixard-shared-<id>/ or blixard-local-<id>-<node>/
      vms/<uuid>/
        root.qcow2             a root disk; the VM's other files stay in <data>/vms/<uuid>/
        boot-<epoch>.state     copies of the files that a host needs in order to take over the
        snapshots-<epoch>.state  disk; see blixard.reconcile.vm.takeover
      volumes/<uuid>.qcow2     a volume
      images/<sha256>          a copy of an image; see blixard.reconcile.vm.image_copies
      standby/<uuid>/          a replica, in a local pool; see blixard.replication.locations
      descriptions/            the records of the pool's root disks and volumes
      captures/                the same files as in <data>, for the pool's disks
      nodes/<node>.<token>     lets other nodes verify that they mount the same file system
      nodes/<node>.lock        lets other nodes verify that they see this node's file locks
      images.note              the image directory that the disks of a shared pool refer to

A disk in an RBD pool is not a file; see blixard.hypervisor.host.rbd_names.

"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import NamedTuple

from blixard.hypervisor.ceph.connection import pool_spec
from blixard.hypervisor.host import rbd_names
from blixard.hypervisor.host.rbd_names import RbdName
from blixard.model.errors import invalid
from blixard.model.pool import PoolRecord
from blixard.model.pool_drivers import CAPABILITIES, PoolDriver

_OVERLAY_PREFIX, _CHANGES_PREFIX = "overlay-", "changes-"
_MERGE_NOTE, _ROLLBACK_NOTE, _SNAPSHOT_NOTE = "merge.note", "rollback.note", "snapshots.note"
_SPLIT_PREFIXES = (_OVERLAY_PREFIX, _CHANGES_PREFIX, _MERGE_NOTE)
_POOL_ROOT = re.compile(r"blixard-(?:shared|local)-([0-9a-f]{16})(?:-(.+))?")
_FILE = re.compile(r"/(?!dev/(?!shm/))")
"""The start of an absolute path that does not name a device."""
TRASH_PREFIX = "trash-"
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def driver_of(path: Path | str, field: str = "path") -> PoolDriver:
    """Return the driver of a disk. Raise INVALID_ARGUMENT for a name that no driver knows."""
    if rbd_names.is_rbd(path):
        return PoolDriver.RBD
    if _FILE.match(str(path)):
        return PoolDriver.DIRECTORY
    message = f"{str(path)!r} must be an absolute path of a file, or an RBD image of Blixard"
    raise invalid(field, message)


def is_file(path: Path | str) -> bool:
    """Return whether a disk is stored as a file. Raises like `driver_of`."""
    return CAPABILITIES[driver_of(path)].files


def network_pool_id(path: str) -> str:
    """Return the ID of the pool of a disk that is not a file; otherwise ''."""
    name = rbd_names.parse(path)
    return "" if name is None else name.pool_id


def pool_root(path: str, pool_id: str, node: str, *, shared: bool) -> Path:
    """Return the directory in which a node keeps the files of a storage pool.

    A local pool has a directory for each node, so that nodes never overwrite each other's disks,
    even if the pool is on a shared file system by mistake.
    """
    return Path(path, f"blixard-shared-{pool_id}" if shared else f"blixard-local-{pool_id}-{node}")


def root_of(pool: PoolRecord, node: str) -> Path:
    """Return the `pool_root` of a directory pool."""
    return pool_root(pool.spec.path, pool.id, node, shared=pool.spec.shared)


def parse_pool_root(path: Path) -> tuple[str, str]:
    """Return the pool's ID and the node in the name of a `pool_root`. Each is '' if absent."""
    match = _POOL_ROOT.fullmatch(path.name)
    return (match[1], match[2] or "") if match else ("", "")


def enclosing_pool(path: Path) -> Path | None:
    """Return the `pool_root` that contains a path, or None."""
    return next((parent for parent in path.parents if _POOL_ROOT.fullmatch(parent.name)), None)


def is_in_pool(path: Path | str) -> bool:
    """Return whether a disk is in a storage pool, and not in the data directory."""
    return rbd_names.is_rbd(path) or enclosing_pool(Path(path)) is not None


def volume_uuid(path: str) -> str:
    """Return the UUID of the volume at a path."""
    name = rbd_names.parse(path)
    return Path(path).stem if name is None else name.key


def is_shared(path: Path | str) -> bool:
    """Return whether a disk is in a shared pool, so that another host may be using the disk."""
    return rbd_names.is_rbd(path) or is_shared_file(path)


def is_shared_file(path: Path | str) -> bool:
    """Return whether a path is in a shared directory pool."""
    root = enclosing_pool(Path(path))
    return root is not None and root.name.startswith("blixard-shared-")


def draft_path(path: str) -> str:
    """Return the path under which a disk is written until it is complete."""
    return f"{path}.draft"


def marker_path(disk: Path) -> Path:
    """Return the path of the capture marker of a disk that is a file."""
    return disk.with_name(f"{disk.name}.age")


def trash_path(path: str, entry_id: str) -> str:
    """Return the path that a disk or a directory has while it is in the trash."""
    if not is_file(path):
        return f"{path}.{TRASH_PREFIX}{entry_id}"
    return str(Path(path).with_name(f"{TRASH_PREFIX}{entry_id}-{Path(path).name}"))


def is_overlay(path: Path) -> bool:
    """Return whether a path is that of a temporary overlay; see `VmFiles.overlay`."""
    return path.name.startswith(_OVERLAY_PREFIX)


class _File:
    """A path in a VM's directory. Built on access, because most callers need only one path."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, files: VmFiles, owner: type[VmFiles]) -> Path:
        return files.directory / self._name


class VmFiles:
    """The paths of one VM's files, which need not exist.

    :param disk: the root disk, if it is in a storage pool.
    """

    base_note = _File("base.note")
    claim_note = _File("claim.note")
    copied_note = _File("copied.note")
    pivot_note = _File("pivot.note")
    move_note = _File("move.note")
    streaming_note = _File("streaming.note")
    switch_note = _File("switch.note")
    switch_scratch = _File("switch.scratch")
    merge_note = _File(_MERGE_NOTE)
    rollback_note = _File(_ROLLBACK_NOTE)
    snapshot_note = _File(_SNAPSHOT_NOTE)
    verify_note = _File("verify.note")
    seed = _File("seed.iso")
    ignition = _File("ignition.json")
    console_log = _File("console.log")
    nvram = _File("nvram.fd")
    tpm_state = _File("tpm.state")

    def __init__(self, directory: Path, disk: Path | None = None) -> None:
        self.directory = directory
        self.disk = disk or directory / "root.qcow2"

    @property
    def streaming_disk(self) -> Path:
        """The root disk while its base image is streamed. A hard link needs one file system."""
        return self.disk.with_name("streaming.qcow2")

    def overlay(self, disk: Path) -> Path:
        """Return the path of the temporary overlay on a running guest's root disk or volume."""
        return self.directory / f"{_OVERLAY_PREFIX}{disk.name}"

    def changes(self, disk: Path) -> Path:
        """Return the path of the copy of the changed blocks of a stopped guest's disk."""
        return self.directory / f"{_CHANGES_PREFIX}{disk.name}"

    def copy_checkpoint(self, disk: int) -> Path:
        """Return the path of the position up to which a live copy has written a disk."""
        return self.directory / f"copy-{disk}.note"

    def checksums(self, disk_key: str) -> Path:
        """Return the path of the block checksums of a disk that was promoted from a replica."""
        return self.directory / f"verify-{disk_key}.sums"

    def overlays(self) -> list[Path]:
        """Return the temporary overlays that exist. This call blocks."""
        return list(filter(is_overlay, self.split_files()))

    def split_files(self) -> list[Path]:
        """Return the existing files that `ChangesBackend.merge_changes` removes.

        This call blocks.
        """
        names = sorted(self._existing_names())
        return [self.directory / name for name in names if name.startswith(_SPLIT_PREFIXES)]

    def has_migration_files(self) -> bool:
        """Return whether a migration has left overlays, changed blocks or notes.

        This call blocks.
        """
        return any(
            name.startswith(_SPLIT_PREFIXES) or name in {_ROLLBACK_NOTE, _SNAPSHOT_NOTE}
            for name in self._existing_names()
        )

    def _existing_names(self) -> list[str]:
        try:
            return os.listdir(self.directory)  # noqa: PTH208 - runs after each change of a VM
        except (FileNotFoundError, NotADirectoryError):
            return []

    def snapshot_state(self, name: str) -> Path:
        """Return the path of the UEFI variables and the TPM state of a snapshot."""
        return self.directory / f"snapshot-{name}.state"

    def snapshot_states(self) -> list[Path]:
        """Return the `snapshot_state` files that exist. This call blocks."""
        return sorted(self.directory.glob(self.snapshot_state("*").name))

    def uefi_variables(self, *, secure_boot: bool) -> Path:
        """Return the path of the UEFI variables.

        Secure boot uses a separate file. Variables that were created without secure boot have no
        enrolled keys, so firmware that used them would boot unsigned code.
        """
        return self.directory / "nvram-secure.fd" if secure_boot else self.nvram


class Layout:
    """Paths under a node's data directory, or under a `pool_root`. No I/O."""

    def __init__(self, data: Path) -> None:
        self.trash = data / "trash"
        self.vms = data / "vms"
        self.volumes = data / "volumes"
        self.replicas = data / "standby"
        self.descriptions = data / "descriptions"

    def description(self, name: str) -> Path:
        """Return the path of a description."""
        return self.descriptions / f"{name}.json"

    def capture_marker(self, name: str) -> Path:
        """Return the path of the capture marker of the disk whose description has that name."""
        kind, _, uuid = name.partition("-")
        return marker_path(self.volume(uuid) if kind == "volume" else self.root_disk(uuid))

    def former_capture_marker(self, name: str) -> Path:
        """Return the path that version 0.19.0 uses in place of `capture_marker`."""
        return self.descriptions.with_name("captures") / name

    def vm(self, uuid: str) -> VmFiles:
        """Return the paths of a VM's files."""
        return VmFiles(self.vms / uuid)

    def root_disk(self, uuid: str) -> Path:
        """Return the path of a VM's root disk."""
        return self.vm(uuid).disk

    def volume(self, uuid: str) -> Path:
        """Return the path of a volume's file."""
        return self.volumes / f"{uuid}.qcow2"

    @property
    def images(self) -> Path:
        """The directory of a pool's copies of images."""
        return self.vms.with_name("images")

    def image(self, sha256: str) -> Path:
        """Return the path of a pool's copy of an image."""
        return self.images / sha256

    @property
    def incoming_notes(self) -> Path:
        """The directory that names the migration of each incoming VM."""
        return self.vms.with_name("incoming")

    def old_disk_directories(self, key: str) -> tuple[Path, Path]:
        """Return the directories for the files and the volumes that a failed-over VM left here."""
        return self.vms / f"old-{key}", self.volumes / f"old-{key}"

    def old_disk(self, key: str, volume: str) -> Path:
        """Return the path of a volume of an old disk, or of its root disk if `volume` is ''."""
        vm_directory, volume_directory = self.old_disk_directories(key)
        return volume_directory / f"{volume}.qcow2" if volume else VmFiles(vm_directory).disk


class RbdLayout(NamedTuple):
    """The paths of the disks in an RBD pool. No I/O."""

    ceph_pool: str
    pool_id: str

    def root_disk(self, uuid: str) -> Path:
        """Return the path of a VM's root disk."""
        return Path(RbdName(self.ceph_pool, self.pool_id, rbd_names.ROOT_DISK, uuid).path)

    def volume(self, uuid: str) -> Path:
        """Return the path of a volume."""
        return Path(RbdName(self.ceph_pool, self.pool_id, rbd_names.VOLUME, uuid).path)

    def old_disk(self, key: str, volume: str) -> Path:
        """Return the path of a volume of an old disk, or of its root disk if `volume` is ''."""
        return self.volume(f"old-{key}-{volume}") if volume else self.root_disk(f"old-{key}")


DiskLayout = Layout | RbdLayout


def pool_layout(pool: PoolRecord, node: str) -> DiskLayout:
    """Return the paths of a node's disks in a pool of any driver."""
    if pool.spec.is_rbd:
        ceph_pool, namespace = pool.spec.ceph_pool or "", pool.spec.ceph_namespace or ""
        return RbdLayout(pool_spec(ceph_pool, namespace), pool.id)
    return Layout(root_of(pool, node))
