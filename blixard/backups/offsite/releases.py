"""Marks the backups in a bucket whose object lock is no longer extended. Every function blocks.

A mark is the empty object ``work/released-MANIFEST.TAG``. TAG is keyed with the cluster's key.
Otherwise the bucket's credentials would be enough to let all locks end while the runs succeed.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence

from blixard.backups.directory import StoreDirectory
from blixard.backups.manifest import BackupLabel, read_label
from blixard.backups.store_io.path import StorePath
from blixard.backups.store_io.protocol import Operation, Request
from blixard.security.secretbox import SecretBox

_PREFIX = "released-"


class Releases:
    """The backups of a bucket that this cluster has released, in `labels`."""

    def __init__(self, directory: StoreDirectory, secrets: SecretBox) -> None:
        self._directory, self._secrets = directory, secrets
        self.labels = {
            label
            for name in directory.work.list_names()
            if (label := read_label(name.removeprefix(_PREFIX).rpartition(".")[0]))
            if name == self._mark(label).name
        }

    def add(self, labels: Iterable[BackupLabel]) -> None:
        """Release backups."""
        for label in labels:
            self._directory.heartbeat()
            self._mark(label).create(())
            self.labels.add(label)

    def keep_only(self, existing: Iterable[BackupLabel]) -> None:
        """Remove the marks of the backups that no longer exist."""
        for label in self.labels.difference(existing):
            self._directory.heartbeat()
            self._mark(label).unlink(missing_ok=True)
            self.labels.remove(label)

    def _mark(self, label: BackupLabel) -> StorePath:
        name = f"{_PREFIX}{label.file_name}"
        tag = self._secrets.sign_release(f"{self._directory.id}/{name}")
        return self._directory.work / f"{name}.{tag}"


def locked_backups(
    directory: StoreDirectory, labels: Sequence[BackupLabel]
) -> dict[BackupLabel, int]:
    """Return the backups that a lock in any mode protects, with the Unix time of the lock's end."""
    root = directory.path
    paths = map(directory.manifest_path, labels)
    keys = [bytes(path.location.relative_to(root.location)) for path in paths]
    reply, _ = root.connection.call(Request(Operation.RETENTIONS, bytes(root.location), keys))
    ends = zip(labels, reply.numbers, strict=True)
    return {label: until for label, until in ends if until > time.time()}
