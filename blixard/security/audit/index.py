"""Finds audit records by their attributes, without reading the whole log. Blocking.

Each file of a chain has an index that groups its records by caller, method, tenant and result. The
index of a complete file is stored in the directory ``index``. It is only a cache: it is rebuilt if
it is missing or damaged, or if its file has changed.
"""

from __future__ import annotations

import threading
from array import array
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from blixard.model.audit import AuditEvent
from blixard.model.audit_actions import possible_actions_of
from blixard.security import keyfiles
from blixard.security.audit.chain import BrokenChain, ChainCursor, decode
from blixard.security.audit.files import chain_paths

_FORMAT = 1
"""Increase this when `Attributes` or the derivation of actions changes."""
_DIRECTORY = "index"
_NEVER_MS = 2**63 - 1


class Attributes(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What the records of a group have in common. `tenant_fields` are the ``tenant=`` fields."""

    principal: str
    method: str
    actions: tuple[str, ...]
    tenant: str
    tenant_fields: tuple[str, ...]
    code: str

    @classmethod
    def of(cls, event: AuditEvent) -> Attributes:
        """Return the attributes of a record."""
        tenant_fields = tuple(field for field in event.fields if field.startswith("tenant="))
        actions = possible_actions_of(event)
        return cls(event.principal, event.method, actions, event.tenant, tenant_fields, event.code)


class Query(NamedTuple):
    """Selects records. `resources` None stands for any resource, and `until_ms` 0 for any time."""

    accepts: Callable[[Attributes], bool]
    resources: Collection[str] | None = None
    since_ms: int = 0
    until_ms: int = 0


class _Group(msgspec.Struct, array_like=True, gc=False):
    """The offsets, times and resources of some records, packed so that an index loads quickly."""

    attributes: Attributes
    offsets: bytearray = msgspec.field(default_factory=bytearray)
    times_ms: bytearray = msgspec.field(default_factory=bytearray)
    resources: bytearray = msgspec.field(default_factory=bytearray)


class _FileIndex(msgspec.Struct, array_like=True):
    stamp: tuple[int, int, int]
    groups: list[_Group]


_decoder = msgspec.msgpack.Decoder(_FileIndex)


class _Indexer:
    """Indexes a file, and continues where it stopped when the file has grown."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._groups: dict[Attributes, _Group] = {}
        self._offset = 0
        self._cursor: ChainCursor | None = None

    def catch_up(self) -> list[_Group]:
        with self.path.open("rb") as file:
            file.seek(self._offset)
            for line in file:
                if not line.endswith(b"\n"):  # still being written
                    break
                try:
                    self._add(self._verify(line[:-1]))
                except BrokenChain as error:
                    raise BrokenChain(f"{self.path.name}: {error}") from error
                self._offset += len(line)
        return list(self._groups.values())

    def _verify(self, line: bytes) -> AuditEvent:
        if self._cursor is not None:
            return self._cursor.verify_next(line)
        event = decode(line)
        self._cursor = ChainCursor(event.sequence, event.hash)
        return event

    def _add(self, event: AuditEvent) -> None:
        attributes = Attributes.of(event)
        if (group := self._groups.get(attributes)) is None:
            group = self._groups[attributes] = _Group(attributes)
        group.offsets += array("q", [self._offset])
        group.times_ms += array("q", [event.at_ms])
        group.resources += _packed(event.resource)


class ChainIndex:
    """The indexes of one chain's files. Any thread may call the methods."""

    def __init__(self, directory: Path, name: str) -> None:
        self._directory, self._name = directory, name
        self._newest: _Indexer | None = None
        self._lock = threading.Lock()

    def search(self, query: Query, *, newest_first: bool) -> Iterator[AuditEvent]:
        """Yield the selected records.

        :raises BrokenChain: if a record that is indexed or read fails verification.
        """
        paths = chain_paths(self._directory, self._name)
        for path in reversed(paths) if newest_first else paths:
            if path != paths[-1]:
                offsets = _select(self._complete_file(path), query)
            else:
                with self._lock:
                    if self._newest is None or self._newest.path != path:
                        self._newest = _Indexer(path)
                    offsets = _select(self._newest.catch_up(), query)
            with path.open("rb") as file:
                for offset in sorted(offsets, reverse=newest_first):
                    file.seek(offset)
                    yield decode(file.readline()[:-1])

    def maintain(self) -> None:
        """Index one more complete file, and remove the indexes of files that are gone."""
        complete = chain_paths(self._directory, self._name)[:-1]
        stored = set((self._directory / _DIRECTORY).glob(f"{self._name}-*"))
        for obsolete in stored - set(map(_index_path, complete)):
            obsolete.unlink(missing_ok=True)
        if missing := [path for path in complete if _index_path(path) not in stored]:
            self._complete_file(missing[-1])

    def _complete_file(self, path: Path) -> list[_Group]:
        status, index_path = path.stat(), _index_path(path)
        stamp = (_FORMAT, status.st_size, status.st_mtime_ns)
        with suppress(OSError, msgspec.DecodeError):
            if (stored := _decoder.decode(index_path.read_bytes())).stamp == stamp:
                return stored.groups
        groups = _Indexer(path).catch_up()
        with suppress(OSError):  # A search must work on a full disk too.
            index_path.parent.mkdir(mode=0o700, exist_ok=True)
            keyfiles.write(index_path, msgspec.msgpack.encode(_FileIndex(stamp, groups)))
        return groups


def _select(groups: list[_Group], query: Query) -> list[int]:
    """Return the offsets of the selected records."""
    wanted = None if query.resources is None else set(map(_packed, query.resources))
    selected: list[int] = []
    for group in groups:
        if not query.accepts(group.attributes):
            continue
        offsets, times_ms = array("q", group.offsets), array("q", group.times_ms)
        rows = range(len(offsets)) if wanted is None else _rows_of(group.resources, wanted)
        if not (query.since_ms or query.until_ms):
            selected += map(offsets.__getitem__, rows)
        elif max(times_ms) >= query.since_ms and min(times_ms) < (query.until_ms or _NEVER_MS):
            period = range(query.since_ms, query.until_ms or _NEVER_MS)
            selected += (offsets[row] for row in rows if times_ms[row] in period)
    return selected


def _rows_of(resources: bytearray, wanted: Collection[bytes]) -> Iterator[int]:
    for resource in wanted:
        row = counted = 0
        found = resources.find(resource)
        while found >= 0:
            row += resources.count(b"\n", counted, found)
            counted, found = found, resources.find(resource, found + 1)
            yield row


def _packed(resource: str) -> bytes:
    """The quotes and escapes of JSON keep a name from matching a part of another name."""
    return msgspec.json.encode(resource) + b"\n"


def _index_path(path: Path) -> Path:
    return path.parent / _DIRECTORY / path.stem
