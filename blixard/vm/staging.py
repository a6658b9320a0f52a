"""The files of a VM that is being restored, until they take their places. Every function blocks.

They lie in a directory beside those of VMs, which one rename makes the VM's own. Volumes are put
beside their places, which may be on another file system, and get their names before the VM is
recorded, so that no worker finds one without its file. An empty file in the directory says whose
each is, should the VM never come about.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from pathlib import Path

from blixard.vm.files import (
    commit_partial,
    fsync_path,
    make_directory,
    partial_path,
    remove_directory,
    write_private,
)
from blixard.vm.layout import Layout, VmFiles
from blixard.vm.volume_files import remove_volume

STALE_SECONDS = 600.0
"""A command that was proposed so long ago is not carried out any more."""
_PREFIX, _VOLUME, _MARK = "restoring-", "volume-", "restored"


class Staging:
    """That of one restore, whether it is there or not.

    :param vms: the directory of all VMs' directories.
    """

    def __init__(self, vms: Path, id_: str) -> None:
        self.id = id_
        self.files = VmFiles(vms / f"{_PREFIX}{id_}")
        self._layout = Layout(vms.parent)

    def add_volume(self, uuid: str) -> Path:
        """Take note of a volume; where it is to be written."""
        write_private(self._note(uuid), b"")
        make_directory(self._layout.volumes)
        return partial_path(self._layout.volume(uuid))

    def make(self) -> None:
        """The directory."""
        make_directory(self.files.directory)

    def finish(self) -> None:
        """All files are whole: give the volumes their names."""
        for uuid in self._volumes(self.files):
            commit_partial(self._layout.volume(uuid))
        write_private(self.files.directory / _MARK, self.id.encode())

    def discard(self, known: Collection[str] = ()) -> None:
        """Remove it all, but for the volumes that the state knows, by their UUIDs."""
        for uuid in self._volumes(self.files):
            if uuid not in known:
                remove_volume(self._layout.volume(uuid))
        remove_directory(self.files.directory)

    def is_waiting(self) -> bool:
        """Whether the files are whole, and not the VM's yet."""
        return (self.files.directory / _MARK).exists()

    def hand_over(self, to: VmFiles) -> None:
        """Make them those of a VM that has none."""
        for uuid in self._volumes(self.files):
            self._note(uuid).unlink()
        self.files.directory.rename(to.directory)
        fsync_path(to.directory.parent)

    def was_handed_over(self, to: VmFiles) -> bool:
        """Whether a VM has them."""
        mark = to.directory / _MARK
        return mark.exists() and mark.read_bytes() == self.id.encode()

    def _note(self, uuid: str) -> Path:
        return self.files.directory / f"{_VOLUME}{uuid}.qcow2"

    @staticmethod
    def _volumes(files: VmFiles) -> list[str]:
        found = files.directory.glob(f"{_VOLUME}*.qcow2")
        return [path.stem.removeprefix(_VOLUME) for path in found]


def stale(vms: Path) -> list[Staging]:
    """Those that nothing was added to for long. Of their restores, some may still write."""
    found = []
    for path in vms.glob(f"{_PREFIX}*"):
        try:
            # Without the mark, no command was proposed.
            age = time.time() - (path / _MARK).stat().st_mtime
        except FileNotFoundError:
            age = STALE_SECONDS
        if age >= STALE_SECONDS:
            found.append(Staging(vms, path.name.removeprefix(_PREFIX)))
    return found
