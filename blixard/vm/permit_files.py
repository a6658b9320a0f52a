"""Which VMs this host may run, in files that libvirt's hook reads (packaging/libvirt/hooks).

::

    <run>/permits/           outlives the daemon: virsh starts guests without it
      <uuid>                 the permit of a VM: boot, cluster, node, epoch
      <uuid>.<operation>     a ticket: an operation brings that guest here
    <data>/permits           leads there, for a domain's mark names the data directory alone;
                             without it the hook minds none of that directory's VMs

A file counts only during the boot of the host that it names, wherever the directories lie: what
was true before a boot need not be true after it.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from blixard.model.errors import BlixardError, Code

_UUID_CHARACTERS = 36
_OTHER = -1  # no epoch that anybody grants


class PermitFiles:
    """Of one node. All calls may be repeated; they block for microseconds, on a file system in
    memory, and raise BlixardError (UNAVAILABLE) where a file cannot be written.

    :param boot: the kernel's id of this boot.
    :param issuer: the cluster, its incarnation and the node, in one word each, for who reads them.
    """

    def __init__(self, run: Path, data: Path, *, boot: str, issuer: str) -> None:
        self._directory = run / "permits"
        self._pointer = data / "permits"
        self._boot = boot
        self._issuer = issuer
        self._epochs: dict[str, int] = {}

    @property
    def epochs(self) -> Mapping[str, int]:
        """The epoch of each VM that may run here, by its UUID."""
        return self._epochs

    def open(self) -> None:
        """Take up the permits that were given since the host has booted; tickets are void."""
        with _writing(self._directory):
            self._directory.mkdir(mode=0o755, parents=True, exist_ok=True)
            for path in self._directory.iterdir():
                epoch = self._epoch_in(path) if len(path.name) == _UUID_CHARACTERS else None
                if epoch is None:
                    path.unlink()
                else:
                    self._epochs[path.name] = epoch

    def enforce(self) -> None:
        """Have the hook mind the permits, now that all are there that the node has."""
        with suppress(OSError):
            if self._pointer.samefile(self._directory):
                return
        with _writing(self._pointer):
            new = self._pointer.with_name(".permits.new")
            new.unlink(missing_ok=True)
            new.symlink_to(self._directory)
            new.replace(self._pointer)

    def grant(self, uuid: str, epoch: int) -> None:
        """Let this host run a VM."""
        if self._epochs.get(uuid) != epoch:
            self._write(uuid, epoch)
            self._epochs[uuid] = epoch

    def withdraw(self, uuid: str) -> None:
        """Let this host start a VM no more. A guest that runs is not touched."""
        self._remove(uuid)
        self._epochs.pop(uuid, None)

    def admit(self, uuid: str, operation: str) -> None:
        """Let a guest come in from another host, as long as the operation takes."""
        self._write(f"{uuid}.{operation}", 0)

    def dismiss(self, uuid: str, operation: str) -> None:
        """The operation has ended."""
        self._remove(f"{uuid}.{operation}")

    def _write(self, name: str, epoch: int) -> None:
        """The hook finds a whole file or none."""
        new = self._directory / ".new"
        with _writing(new):
            new.write_text(f"{self._boot} {self._issuer} {epoch}\n")
            new.replace(self._directory / name)

    def _remove(self, name: str) -> None:
        path = self._directory / name
        with _writing(path):
            path.unlink(missing_ok=True)

    def _epoch_in(self, path: Path) -> int | None:
        """The epoch of a permit of this boot; None for any other file.

        One of an earlier incarnation stands too, until `grant` replaces it.
        """
        with suppress(OSError, ValueError):
            said, epoch = path.read_text().rsplit(maxsplit=1)
            if said.partition(" ")[0] == self._boot:
                return int(epoch) if said == f"{self._boot} {self._issuer}" else _OTHER
        return None


@contextmanager
def _writing(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        reason = error.strerror or os.strerror(error.errno or 0)
        raise BlixardError(
            Code.UNAVAILABLE, f"cannot write the permits of VMs in {path}: {reason}"
        ) from error
