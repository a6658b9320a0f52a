"""Stores the fake backend's domain records and writes the guests' console logs."""

from __future__ import annotations

from pathlib import Path

import msgspec

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.contract.backend import ACTIVE_STATES, Domain, DomainState
from blixard.hypervisor.host.files import file_errors, make_directory, write_private
from blixard.model.errors import BlixardError, Code

_SUFFIX = ".json"
Checkpoints = dict[str, dict[str, tuple[int, int]]]


class DomainRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The stored state of one domain.

    :param booted: the definition that the current boot was started from.
    :param boots: the number of starts so far, which identifies the current boot.
    :param boot_revision: the revision that the current boot was started from.
    :param disk_bytes: the size of the root disk, or 0 in a record written by an older version.
    :param reverting: the number of the revert request recorded by `record_revert`, or 0.
    :param checkpoints: for each checkpoint name, the `content.LogPosition` that each disk had at
        that checkpoint, by the disk's file name.
    """

    domain: Domain
    booted: Domain | None = None
    state: DomainState = DomainState.STOPPED
    reason: str = ""
    boots: int = 0
    disk_bytes: int = 0
    boot_revision: int = 0
    reverting: int = 0
    checkpoints: Checkpoints = {}


class FakeStore:
    """Stores records as JSON files in one directory. Every method blocks."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def load(self) -> dict[str, DomainRecord]:
        """Return all records by UUID. Raise INTERNAL, naming the file, if a record is invalid."""
        with file_errors("reading the fake domains"):
            make_directory(self._root)
            files = sorted(self._root.glob("*" + _SUFFIX))
            records = [_decode(file) for file in files]
        return {record.domain.uuid: record for record in records}

    def is_active(self, uuid: str) -> bool:
        """Return whether a domain exists, and would have a process on a real host."""
        try:
            return _decode(self._path(uuid)).state in ACTIVE_STATES
        except FileNotFoundError:
            return False

    def save(self, record: DomainRecord) -> None:
        """Replace a domain's record atomically. The file is private because it holds user-data."""
        with file_errors("saving a fake domain"):
            write_private(self._path(record.domain.uuid), msgspec.json.encode(record))

    def remove(self, uuid: str) -> None:
        """Delete a domain's record durably."""
        with file_errors("removing a fake domain"):
            self._path(uuid).unlink(missing_ok=True)
            self._checkpoints_path(uuid).unlink(missing_ok=True)
            sync_directory(self._root)

    def save_initial_checkpoints(self, uuid: str, checkpoints: Checkpoints) -> None:
        """Store the checkpoints that a domain has when it is defined."""
        with file_errors("saving fake checkpoints"):
            write_private(self._checkpoints_path(uuid), msgspec.json.encode(checkpoints))

    def new_record(self, domain: Domain) -> DomainRecord:
        """Return the record of a domain that is defined for the first time."""
        path = self._checkpoints_path(domain.uuid)
        with file_errors("reading fake checkpoints"):
            saved = path.read_bytes() if path.exists() else b"{}"
        return DomainRecord(domain=domain, checkpoints=msgspec.json.decode(saved, type=Checkpoints))

    def log_output(self, domain: Domain, data: bytes) -> None:
        """Append a guest's output to its console log."""
        with (
            file_errors(f"logging the console of {domain.name}"),
            Path(domain.console_log).open("ab") as log,
        ):
            log.write(data)

    def log_boot(self, domain: Domain) -> None:
        """Append simulated boot messages to the console log. The user-data is not executed."""
        lines = [f"fake guest {domain.name} booted"]
        if domain.seed is not None:
            size = len(domain.seed.user_data.encode())
            lines.append(f"user-data of {size} bytes present, not executed")
        with (
            file_errors(f"starting {domain.name}"),
            Path(domain.console_log).open("a", encoding="utf-8") as log,
        ):
            log.writelines(line + "\n" for line in lines)

    def _checkpoints_path(self, uuid: str) -> Path:
        return self._root / f"{uuid}.checkpoints"

    def _path(self, uuid: str) -> Path:
        return self._root / (uuid + _SUFFIX)


def _decode(file: Path) -> DomainRecord:
    try:
        return msgspec.json.decode(file.read_bytes(), type=DomainRecord)
    except msgspec.MsgspecError as error:
        raise BlixardError(Code.INTERNAL, f"{file} is not a fake domain: {error}") from error
