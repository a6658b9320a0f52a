"""Stores this host's run permits in files for libvirt's hook (packaging/libvirt/hooks).

A run permit is a node's exclusive right to run a VM. The permit's epoch is a fencing token that
increases each time the permit moves. The hook refuses to start a guest that has no permit on this
host.

::

    <run>/permits/           outlives blixardd, because virsh can start guests without blixardd
      <uuid>                 a VM's run permit: boot ID, cluster, node, epoch
      <uuid>.<operation>     a ticket that admits the guest during an incoming migration
    <data>/permits           a symlink to <run>/permits

A domain's metadata tells the hook where the data directory is, but not where the run directory is.
The hook therefore finds the permits through the symlink. Without the symlink, the hook does not
check the VMs in that data directory.

Each file contains the host's boot ID and is valid only during that boot, even on a persistent file
system. The reason is that a permit may have moved to another node while the host was down.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from blixard.model.errors import BlixardError, Code

_UUID_CHARACTERS = 36
_INVALID_EPOCH = -1  # an epoch that is never granted


class PermitFiles:
    """The permit files of one node.

    All calls are idempotent. They block only for microseconds, on an in-memory file system, and
    raise BlixardError (UNAVAILABLE) if a file cannot be written.

    :param boot: the kernel's boot ID.
    :param issuer: the text ``CLUSTER_ID.INCARNATION NODE``, which is written into each file.
    """

    def __init__(self, run: Path, data: Path, *, boot: str, issuer: str) -> None:
        self._directory = run / "permits"
        self._symlink = data / "permits"
        self._boot_id = boot
        self._issuer = issuer
        self._epochs: dict[str, int] = {}

    @property
    def epochs(self) -> Mapping[str, int]:
        """The epoch of each VM that may run here, by its UUID."""
        return self._epochs

    def open(self) -> None:
        """Load the permits from this boot. Delete all other files, including migration tickets."""
        with _translate_write_errors(self._directory):
            self._directory.mkdir(mode=0o755, parents=True, exist_ok=True)
            for path in self._directory.iterdir():
                epoch = self._read_epoch(path) if len(path.name) == _UUID_CHARACTERS else None
                if epoch is None:
                    path.unlink()
                else:
                    self._epochs[path.name] = epoch

    def enforce(self) -> None:
        """Enable the hook's checks. Call this once all of the node's permits are written."""
        with suppress(OSError):
            if self._symlink.samefile(self._directory):
                return
        with _translate_write_errors(self._symlink):
            new = self._symlink.with_name(".permits.new")
            new.unlink(missing_ok=True)
            new.symlink_to(self._directory)
            new.replace(self._symlink)

    def grant(self, uuid: str, epoch: int) -> None:
        """Let this host run a VM."""
        if self._epochs.get(uuid) != epoch:
            self._write(uuid, epoch)
            self._epochs[uuid] = epoch

    def revoke(self, uuid: str) -> None:
        """Forbid this host to start a VM. A running guest is not affected."""
        self._remove(uuid)
        self._epochs.pop(uuid, None)

    def add_migration_ticket(self, uuid: str, operation: str) -> None:
        """Allow an incoming migration of the guest for the duration of the operation."""
        self._write(f"{uuid}.{operation}", 0)

    def remove_migration_ticket(self, uuid: str, operation: str) -> None:
        """Remove the ticket of an operation that has ended."""
        self._remove(f"{uuid}.{operation}")

    def _write(self, name: str, epoch: int) -> None:
        """Write a file atomically, so that the hook never reads a partial file."""
        new = self._directory / ".new"
        with _translate_write_errors(new):
            new.write_text(f"{self._boot_id} {self._issuer} {epoch}\n")
            new.replace(self._directory / name)

    def _remove(self, name: str) -> None:
        path = self._directory / name
        with _translate_write_errors(path):
            path.unlink(missing_ok=True)

    def _read_epoch(self, path: Path) -> int | None:
        """Return the epoch of a permit from this boot; None for any other file.

        A permit from another issuer, such as an earlier incarnation of the cluster, stays valid
        until `grant` replaces it. The old permit's epoch is reported as `_INVALID_EPOCH`, so that
        `grant` always rewrites the file.
        """
        with suppress(OSError, ValueError):
            prefix, epoch = path.read_text().rsplit(maxsplit=1)
            if prefix.partition(" ")[0] == self._boot_id:
                return int(epoch) if prefix == f"{self._boot_id} {self._issuer}" else _INVALID_EPOCH
        return None


@contextmanager
def _translate_write_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        reason = error.strerror or os.strerror(error.errno or 0)
        raise BlixardError(
            Code.UNAVAILABLE, f"cannot write the VM run permits in {path}: {reason}"
        ) from error
