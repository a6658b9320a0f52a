"""The stored form of a trash entry: one small file in ``<data>/trash``.

The data itself is only renamed, within its directory or its RBD pool.
"""

from __future__ import annotations

from pathlib import Path

import msgspec
import structlog
from msgspec.structs import replace

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host.files import make_directory, write_private
from blixard.hypervisor.host.layout import trash_path
from blixard.model.replicated.descriptions import DataRef
from blixard.model.trash import TRASH_DAYS, RefusalReason, TrashEntry, TrashState
from blixard.reconcile.deletion.guest_data import GuestData, Part

_log = structlog.get_logger(__name__)

_DAY_MS = 86_400_000
_LISTED, _PURGING = ".json", ".purging"


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """An entry. `data` has the paths outside the trash.

    :param records: the `record_summary` at the time of the entry's last change.
    :param images: the SHA-256 of the disks' base images, which stay while the entry exists.
    """

    id: str
    data: GuestData
    state: TrashState = TrashState.REFUSED
    since_ms: int
    size_bytes: int
    records: str
    tenant: str = ""
    images: tuple[str, ...] = ()
    descriptions: tuple[tuple[DataRef, bytes], ...] = ()
    refusal: RefusalReason = RefusalReason.NONE
    is_recorded: bool = False
    is_purging: bool = False

    @property
    def expires_at_ms(self) -> int:
        """When the data is purged; 0 outside the trash."""
        return self.since_ms + TRASH_DAYS * _DAY_MS if self.state is TrashState.TRASHED else 0

    @property
    def trashed_parts(self) -> tuple[Part, ...]:
        """The parts with the paths that they have in the trash."""
        return tuple(Part(trash_path(part.path, self.id), part.pool) for part in self.data.parts)

    def view(self, node: str) -> TrashEntry:
        """Return the entry as the API shows it."""
        parts = self.trashed_parts if self.state is TrashState.TRASHED else self.data.parts
        return TrashEntry(
            id=self.id,
            node=node,
            kind=self.data.kind,
            key=self.data.key,
            name=self.data.name,
            tenant=self.tenant,
            state=self.state,
            refusal=self.refusal,
            paths=tuple(part.path for part in parts),
            size_bytes=self.size_bytes,
            since_ms=self.since_ms,
            expires_at_ms=self.expires_at_ms,
            is_recorded=self.is_recorded,
        )


def load_all(directory: Path) -> dict[str, Entry]:
    """Return the entries by ID. The data of a damaged entry stays forever. Blocks."""
    entries = {}
    for path in sorted(directory.glob("*")):
        if path.suffix in {_LISTED, _PURGING}:
            try:
                entry = msgspec.json.decode(path.read_bytes(), type=Entry)
            except (msgspec.DecodeError, UnicodeDecodeError, OSError) as error:
                _log.error("failed to read a trash entry", path=str(path), error=str(error))
            else:
                entries[entry.id] = replace(entry, is_purging=path.suffix == _PURGING)
    return entries


def save(directory: Path, entry: Entry) -> None:
    """Write an entry durably. Blocks."""
    make_directory(directory)
    write_private(directory / f"{entry.id}{_LISTED}", msgspec.json.encode(entry))


def mark_purging(directory: Path, entry: Entry) -> None:
    """Record that the data may be incomplete. A rename also works on a full disk. Blocks."""
    if (path := directory / f"{entry.id}{_LISTED}").exists():
        path.rename(path.with_suffix(_PURGING))
        sync_directory(directory)


def forget(directory: Path, entry: Entry) -> None:
    """Remove an entry's file. Blocks."""
    for suffix in (_LISTED, _PURGING):
        (directory / f"{entry.id}{suffix}").unlink(missing_ok=True)
    if directory.exists():
        sync_directory(directory)
