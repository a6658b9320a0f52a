"""The files of the fake backend: one record a domain, and the guests' console logs."""

from __future__ import annotations

from pathlib import Path

import msgspec

from blixard.model.errors import BlixardError, Code
from blixard.vm.backend import Domain, DomainState
from blixard.vm.files import fsync_path, make_directory, translate_os_error, write_private

_SUFFIX = ".json"


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """One domain as it is kept.

    :param booted: the definition the current boot was made from.
    :param boots: number of starts so far; names the current boot.
    :param boot_revision: the revision the current boot was made from.
    :param disk_bytes: size of the root disk; 0 in a record of an older version.
    :param reverting: the order that a revert is noted with.
    :param checkpoints: by their names, how far each disk had been written, by its file's name.
    """

    domain: Domain
    booted: Domain | None = None
    state: DomainState = DomainState.STOPPED
    reason: str = ""
    boots: int = 0
    disk_bytes: int = 0
    boot_revision: int = 0
    reverting: int = 0
    checkpoints: dict[str, dict[str, tuple[int, int]]] = {}


class FakeStore:
    """Records as JSON files in one directory. Every method blocks."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def load(self) -> dict[str, Record]:
        """All records by uuid; raises INTERNAL naming a file that is not a record."""
        try:
            make_directory(self._root)
            files = sorted(self._root.glob("*" + _SUFFIX))
            records = [_decode(file) for file in files]
        except OSError as error:
            raise translate_os_error(error, "reading the fake domains") from error
        return {record.domain.uuid: record for record in records}

    def save(self, record: Record) -> None:
        """Replace the domain's record as a whole; it holds user-data, so it is private."""
        try:
            write_private(self._path(record.domain.uuid), msgspec.json.encode(record))
        except OSError as error:
            raise translate_os_error(error, "saving a fake domain") from error

    def remove(self, uuid: str) -> None:
        """Forget the domain, durably."""
        try:
            self._path(uuid).unlink(missing_ok=True)
            fsync_path(self._root)
        except OSError as error:
            raise translate_os_error(error, "removing a fake domain") from error

    def log_output(self, domain: Domain, data: bytes) -> None:
        """Append to the console log what a guest printed."""
        try:
            with Path(domain.console_log).open("ab") as log:
                log.write(data)
        except OSError as error:
            raise translate_os_error(error, f"logging the console of {domain.name}") from error

    def log_boot(self, domain: Domain) -> None:
        """Append to the console log what a guest would print; nothing of the seed is executed."""
        lines = [f"fake guest {domain.name} booted"]
        if domain.seed is not None:
            size = len(domain.seed.user_data.encode())
            lines.append(f"user-data of {size} bytes present, not executed")
        try:
            with Path(domain.console_log).open("a", encoding="utf-8") as log:
                log.writelines(line + "\n" for line in lines)
        except OSError as error:
            raise translate_os_error(error, f"starting {domain.name}") from error

    def _path(self, uuid: str) -> Path:
        return self._root / (uuid + _SUFFIX)


def _decode(file: Path) -> Record:
    try:
        return msgspec.json.decode(file.read_bytes(), type=Record)
    except msgspec.MsgspecError as error:
        raise BlixardError(Code.INTERNAL, f"{file} is not a fake domain: {error}") from error
