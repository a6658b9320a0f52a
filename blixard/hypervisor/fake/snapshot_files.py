"""Stores the fake backend's snapshots as files that hold a domain's record and disk contents."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

import msgspec

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.fake.store import DomainRecord
from blixard.hypervisor.host.files import file_errors, make_directory, write_private
from blixard.model.vm import Power

POWER_BY_STATE = {
    DomainState.RUNNING: Power.RUNNING,
    DomainState.STOPPING: Power.RUNNING,
    DomainState.PAUSED: Power.PAUSED,
}
"""The power state for each active domain state. A state that is not listed means stopped."""


class StoredSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """A stored snapshot: its creation time (Unix ms), the domain's record and the disk contents.

    :param volumes: the contents of the writable volumes, by path.
    """

    name: str
    description: str
    created_at_ms: int
    record: DomainRecord
    overlay: bytes
    volumes: dict[str, bytes] = {}

    @property
    def power(self) -> Power:
        """The guest's power state when the snapshot was taken."""
        return POWER_BY_STATE.get(self.record.state, Power.STOPPED)


class SnapshotFiles:
    """Stores each domain's snapshots as JSON files in a directory next to its record. Blocking."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def load(self, uuid: str) -> dict[str, StoredSnapshot]:
        """Return a domain's snapshots by name, skipping any that are removed concurrently."""
        snapshots = []
        # The domain's directory is missing while the domain is being removed.
        with file_errors("reading fake snapshots"), suppress(FileNotFoundError):
            for file in sorted(self._directory(uuid).glob("*.json")):
                with suppress(FileNotFoundError):
                    snapshots.append(msgspec.json.decode(file.read_bytes(), type=StoredSnapshot))
        return {snapshot.name: snapshot for snapshot in snapshots}

    def save(self, uuid: str, snapshot: StoredSnapshot) -> None:
        """Save a snapshot atomically."""
        with file_errors("saving a fake snapshot"):
            make_directory(self._directory(uuid))
            write_private(self._path(uuid, snapshot.name), msgspec.json.encode(snapshot))

    def remove(self, uuid: str, name: str) -> None:
        """Delete a snapshot durably, if it exists."""
        with file_errors("removing a fake snapshot"):
            if self._path(uuid, name).exists():
                self._path(uuid, name).unlink()
                sync_directory(self._directory(uuid))

    def remove_all(self, uuid: str) -> None:
        """Delete all snapshots of a domain."""
        with file_errors("removing fake snapshots"):
            if self._directory(uuid).exists():
                shutil.rmtree(self._directory(uuid))

    def _directory(self, uuid: str) -> Path:
        return self._root / f"{uuid}.snapshots"

    def _path(self, uuid: str, name: str) -> Path:
        return self._directory(uuid) / f"{name}.json"
