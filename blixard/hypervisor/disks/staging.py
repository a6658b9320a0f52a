"""Stages the files of a VM that is being restored. Every function blocks.

The staging directory is next to the VM directories, so one rename turns it into the VM's directory.
Volumes may be on another file system, so they are written next to their final paths. They are
renamed into place before the VM is added to the cluster state, so that no control loop finds a
volume without its file. The staging directory has a marker file for each volume, so that the
volumes can be removed if the VM is never created. A root disk in a storage pool has a marker too,
and a second staging directory in that pool. A marker holds the directory of the disk's pool, and is
empty for the data directory.

A disk in an RBD pool has a marker with the disk's path. The caller renames or removes that disk
through its storage driver, before it calls `hand_over` or `discard`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.disks.volume_files import remove_volume
from blixard.hypervisor.host.files import (
    PARTIAL_SUFFIX,
    commit_partial,
    make_directory,
    partial_path,
    remove_directory,
    write_private,
)
from blixard.hypervisor.host.layout import UUID, Layout, RbdLayout, VmFiles, draft_path

STALE_SECONDS = 600.0
"""The age at which a complete staging directory counts as stale.

Once the directory is complete, the node proposes the Raft command that creates the restored VM. The
files must be kept while that command may still be applied, which is no longer than this time.
"""
_PREFIX, _VOLUME, _COMPLETE_MARKER = "restoring-", "volume-", "restored"
_ROOT_MARKER, _KEEP_MARKER = "root.pool", "keep"
_FORMER_MARKER = "former"
_IMAGE_SUFFIX, _ROOT_IMAGE = ".image", "root"


class Staging:
    """The staging directory of one restore, which need not exist.

    :param vms: the parent of all VM directories.
    """

    def __init__(self, vms: Path, id_: str) -> None:
        self.id = id_
        self.files = VmFiles(vms / f"{_PREFIX}{id_}")
        self._layout = Layout(vms.parent)

    def add_root_disk(self, pool: Layout | RbdLayout) -> Path:
        """Record the root disk's pool or data directory, and return the path to write it to."""
        if isinstance(pool, RbdLayout):
            return self._add_image(_ROOT_IMAGE, pool.root_disk(self.files.directory.name))
        if pool.vms != self._layout.vms:
            self._write_marker(self.files.directory / _ROOT_MARKER, pool)
        files = pool.vm(self.files.directory.name)
        make_directory(files.directory)
        return files.disk

    def add_volume(self, uuid: str, pool: Layout | RbdLayout | None = None) -> Path:
        """Record a volume, and return the path to write it to."""
        if isinstance(pool, RbdLayout):
            # Under its final name, an incomplete volume could be adopted as an orphaned disk.
            return Path(draft_path(str(self._add_image(uuid, pool.volume(uuid)))))
        self._write_marker(self._volume_marker(uuid), pool or self._layout)
        make_directory(self._volume_path(uuid).parent)
        return partial_path(self._volume_path(uuid))

    def root_image(self) -> str:
        """Return the path of the staged root disk if it is in an RBD pool; otherwise ''."""
        return self._images().get(_ROOT_IMAGE, "")

    def volume_images(self) -> dict[str, str]:
        """Return the final paths of the staged volumes in RBD pools, by UUID."""
        return {key: path for key, path in self._images().items() if key != _ROOT_IMAGE}

    def uses(self, pool: Layout) -> bool:
        """Return whether a disk is staged in a pool. Does not touch the pool."""
        volumes = map(self._volume_marker, self._volumes(self.files))
        pools = map(self._read_marker, (self.files.directory / _ROOT_MARKER, *volumes))
        return any(used is not None and used.vms == pool.vms for used in pools)

    def create(self) -> None:
        """Create the staging directory."""
        make_directory(self.files.directory)

    def finish(self) -> None:
        """Rename the volumes into place and mark the staging directory as complete."""
        for uuid in self._volumes(self.files):
            commit_partial(self._volume_path(uuid))
        write_private(self.files.directory / _COMPLETE_MARKER, self.id.encode())

    def paths(self, keep_uuids: Collection[str] = ()) -> list[Path]:
        """Return what a complete restore has staged, except the volumes in `keep_uuids`."""
        volumes = [uuid for uuid in self._volumes(self.files) if uuid not in keep_uuids]
        images = [Path(path) for key, path in self._images().items() if key not in keep_uuids]
        # The directory with the markers comes last, so that an interrupted move finds the rest.
        directories = filter(None, (self._pool_directory(), self.files.directory))
        return [*map(self._volume_path, volumes), *images, *directories]

    def discard(self, keep_uuids: Collection[str] = ()) -> None:
        """Remove all staged files, except the volumes whose UUIDs are in `keep_uuids`."""
        for uuid in self._volumes(self.files):
            if uuid not in keep_uuids:
                remove_volume(self._volume_path(uuid))
        if (in_pool := self._pool_directory()) is not None:
            remove_directory(in_pool)
        remove_directory(self.files.directory)

    def is_awaiting_handover(self) -> bool:
        """Return whether the files are complete but not yet handed over to the VM."""
        return (self.files.directory / _COMPLETE_MARKER).exists()

    def hand_over(self, vm_files: VmFiles) -> None:
        """Rename the staging directory to the directory of a VM that has no files yet.

        A root disk in a pool replaces the VM's earlier files in that pool.
        """
        if (in_pool := self._pool_directory()) is not None:
            destination = in_pool.with_name(vm_files.directory.name)
            if in_pool.exists():
                remove_directory(destination)
                in_pool.rename(destination)
            sync_directory(destination.parent)
            (self.files.directory / _ROOT_MARKER).unlink()
        for uuid in self._volumes(self.files):
            self._volume_marker(uuid).unlink()
        for key in self._images():
            (self.files.directory / f"{key}{_IMAGE_SUFFIX}").unlink()
        self.files.directory.rename(vm_files.directory)
        sync_directory(vm_files.directory.parent)
        (vm_files.directory / _KEEP_MARKER).unlink(missing_ok=True)

    def take_over(self, vm_files: VmFiles, pool: Layout, volumes: Mapping[str, Layout]) -> None:
        """Turn a VM's files into this staging directory, as the reverse of `hand_over`.

        The files never count as stale until `allow_cleanup`. They may be the VM's only complete
        disks, even if a restored cluster state does not refer to them.

        :param pool: where the root disk is.
        :param volumes: where each volume is, by UUID. The volumes keep their paths.
        """
        directory = vm_files.directory
        if pool.vms != self._layout.vms:
            self._write_marker(directory / _ROOT_MARKER, pool)
            in_pool, staged = pool.vms / directory.name, pool.vms / self.files.directory.name
            if in_pool.exists():
                in_pool.rename(staged)
            make_directory(staged)
        for uuid, layout in volumes.items():
            self._write_marker(directory / self._volume_marker(uuid).name, layout)
        write_private(directory / _KEEP_MARKER, b"")
        write_private(directory / _COMPLETE_MARKER, self.id.encode())
        directory.rename(self.files.directory)
        sync_directory(directory.parent)

    def allow_cleanup(self) -> None:
        """Let the files from `take_over` be removed once no record refers to them."""
        (self.files.directory / _KEEP_MARKER).unlink(missing_ok=True)

    def forget_disks(self) -> None:
        """Remove the markers from `take_over`, so that no cleanup follows them to the disks."""
        volumes = map(self._volume_marker, self._volumes(self.files))
        for marker in (self.files.directory / _ROOT_MARKER, *volumes):
            marker.unlink(missing_ok=True)

    def has_kept_former_disks(self) -> bool:
        """Return whether `note_former_disks_kept` was called."""
        return (self.files.directory / _FORMER_MARKER).exists()

    def note_former_disks_kept(self) -> None:
        """Record that any disk at the VM's paths now comes from this restore."""
        write_private(self.files.directory / _FORMER_MARKER, b"")

    def was_handed_over(self, vm_files: VmFiles) -> bool:
        """Return whether the VM's directory came from this restore."""
        marker = vm_files.directory / _COMPLETE_MARKER
        return marker.exists() and marker.read_bytes() == self.id.encode()

    def _add_image(self, key: str, path: Path) -> Path:
        write_private(self.files.directory / f"{key}{_IMAGE_SUFFIX}", bytes(path))
        return path

    def _images(self) -> dict[str, str]:
        markers = self.files.directory.glob(f"*{_IMAGE_SUFFIX}")
        return {marker.stem: marker.read_text() for marker in markers}

    def _pool_directory(self) -> Path | None:
        pool = self._read_marker(self.files.directory / _ROOT_MARKER)
        return None if pool is None else pool.vms / self.files.directory.name

    def _volume_path(self, uuid: str) -> Path:
        return (self._read_marker(self._volume_marker(uuid)) or self._layout).volume(uuid)

    def _write_marker(self, marker: Path, pool: Layout) -> None:
        write_private(marker, b"" if pool.vms == self._layout.vms else bytes(pool.vms.parent))

    @staticmethod
    def _read_marker(marker: Path) -> Layout | None:
        content = marker.read_bytes() if marker.exists() else b""
        return Layout(Path(os.fsdecode(content))) if content else None

    def _volume_marker(self, uuid: str) -> Path:
        return self.files.directory / f"{_VOLUME}{uuid}.qcow2"

    @staticmethod
    def _volumes(files: VmFiles) -> list[str]:
        markers = files.directory.glob(f"{_VOLUME}*.qcow2")
        return [path.stem.removeprefix(_VOLUME) for path in markers]


def find_stale(vms: Path) -> list[Staging]:
    """Return the staging directories that are incomplete or older than `STALE_SECONDS`.

    The caller must skip the directories that a running restore or a VM record still refers to.
    """
    stale = []
    for path in vms.glob(f"{_PREFIX}*"):
        try:
            # The marker is written before the command that creates the VM is proposed. A directory
            # without the marker therefore belongs to no VM.
            age = time.time() - (path / _COMPLETE_MARKER).stat().st_mtime
        except FileNotFoundError:
            age = STALE_SECONDS
        # A marker is dated in the future if the clock has been set back since.
        if abs(age) >= STALE_SECONDS and not (path / _KEEP_MARKER).exists():
            stale.append(Staging(vms, path.name.removeprefix(_PREFIX)))
    return stale


def find_staged_in_pool(pool: Layout, unchanged_since: float) -> dict[str, Path]:
    """Return a pool's old staging directories by ID, and its old partial volumes by UUID."""
    found = {}
    for path in (*pool.vms.glob(f"{_PREFIX}*"), *pool.volumes.glob(f"*{PARTIAL_SUFFIX}")):
        key = path.name.removeprefix(_PREFIX).partition(".")[0]
        with suppress(FileNotFoundError):  # The restore has just ended.
            changed_at = max(each.stat().st_mtime for each in (path, *path.glob("*")))
            if UUID.fullmatch(key) and changed_at < unchanged_since:
                found[key] = path
    return found


def find_unmarked_in_pool(pool: Layout, data: Layout, unchanged_since: float) -> dict[str, Path]:
    """Like `find_staged_in_pool`, for a local pool: what no marker in the data directory leads to.

    A restore writes its markers first and removes them last, so a directory needs no minimum age.
    """
    found = find_staged_in_pool(pool, unchanged_since)
    found |= {path.name.removeprefix(_PREFIX): path for path in pool.vms.glob(f"{_PREFIX}*")}
    marked = {path.name.removeprefix(_PREFIX) for path in data.vms.glob(f"{_PREFIX}*")}
    marked |= {path.stem.removeprefix(_VOLUME) for path in data.vms.glob(f"{_PREFIX}*/{_VOLUME}*")}
    return {key: path for key, path in found.items() if key not in marked and path.exists()}
