"""Accesses the files of a backup store. Every function blocks and may raise OSError.

::

    blixard-store.json       marks the directory as a store; holds its format, ID and key ID
    backups/NAME.UUID.ID     a manifest, written after all packs that it needs
    packs/ab/ab12...-000000  a pack
    hints/, moves/           the packs of each backup; see `blixard.backups.hints`
    findings/                the results of checks; see `blixard.backups.findings`
    incarnations/            the claims of recovered clusters; see `blixard.backups.claims`
    work/                    leases, marks and scrub progress; a copy of the store may omit it

A manifest describes one backup, and a pack holds chunks of backup data. Files outside `work` and
`hints` are immutable. Files whose names do not follow this layout are ignored.
"""

from __future__ import annotations

import errno
import io
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Annotated, TypeVar

import msgspec

from blixard.backups import manifest, packs
from blixard.backups.cipher import AGE_HEADER, PLAIN, Cipher, KeyedCipher
from blixard.backups.manifest import BackupLabel, Manifest, ManifestHead
from blixard.backups.packs import CorruptDataError, PackEntry
from blixard.backups.store_io.path import StoreFile, StorePath
from blixard.backups.store_io.pipeline import Pipeline
from blixard.model.errors import BlixardError, Code, Reason

T = TypeVar("T")

MARKER = "blixard-store.json"
MOUNT_ADVICE = "mount the store"
PACK_NAME = re.compile(r"[0-9a-f]{16}-[0-9a-f]{6}")
_MARKER_BYTES_MAX = 4096
_INITIAL_READ_BYTES = 8192
_MANIFEST_BYTES_MAX = 65 + manifest.HEAD_BYTES_MAX + manifest.BODY_BYTES_MAX
_SIZES_BATCH = 256
_HEADS_BATCH = 64


class _Marker(msgspec.Struct, omit_defaults=True):
    format: int
    id: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{12}\Z")]
    key_id: Annotated[str, msgspec.Meta(pattern=r"^([0-9a-f]{16})?\Z")] = ""


class StoreDirectory:
    """An existing store directory.

    :param heartbeat: called between the steps of a long operation, and may raise to abort it.
    :param cipher: built from this node's encryption key for the store.
    :param advice: what the operator should do if the store is missing.
    :raises BlixardError: FAILED_PRECONDITION if the store is missing, has an unusable marker file
        (blixard-store.json), or does not match the key.
    """

    def __init__(
        self,
        name: str,
        path: StorePath,
        heartbeat: Callable[[], None],
        cipher: Cipher,
        advice: str = MOUNT_ADVICE,
        *,
        threads: int = 1,
    ) -> None:
        self.name, self.path, self.heartbeat, self.cipher = name, path, heartbeat, cipher
        self.work, self._backups, self._packs = path / "work", path / "backups", path / "packs"
        try:
            marker = msgspec.json.decode((path / MARKER).read(_MARKER_BYTES_MAX), type=_Marker)
        except FileNotFoundError:
            raise self._unusable_error(
                f"has no {MARKER}: {advice} or, if it is new, run 'blixard vm backup init {name}'"
            ) from None
        except (CorruptDataError, msgspec.MsgspecError, UnicodeError, RecursionError) as error:
            raise self._unusable_error(
                f"has a damaged {MARKER}: remove that file, then run 'blixard vm backup init "
                f"{name}' to recreate it"
            ) from error
        if marker.format not in {Cipher.store_format, KeyedCipher.store_format}:
            raise self._unusable_error(
                f"has format {marker.format}, but this version supports only formats 1 and 2"
            )
        if problem := _key_problem(marker, cipher):
            raise self._unusable_error(problem, Reason.STORE_KEY_MISMATCH)
        self.id = marker.id
        self.pipeline = Pipeline(path, cipher, threads, heartbeat)

    def free_bytes(self) -> int | None:
        """Return the free space, or None if the file system does not report it."""
        return self.path.free_bytes()

    def manifest_names(self) -> list[str]:
        """Return the names of the files in `backups`, which may include foreign files."""
        return self._backups.list_names()

    def labels(self, uuid: str = "") -> list[BackupLabel]:
        """Return the labels of the backups of one VM or all VMs, ordered by backup ID."""
        parsed = (manifest.read_label(name) for name in self.manifest_names() if uuid in name)
        labels = (label for label in parsed if label and uuid in {"", label.uuid})
        return sorted(labels, key=lambda label: (label.id, label.uuid))

    def manifest_path(self, label: BackupLabel) -> StorePath:
        """Return the path of a backup's manifest, whether or not it exists."""
        return self._backups / label.file_name

    def manifest_stamps(self, labels: Iterable[BackupLabel]) -> dict[BackupLabel, str]:
        """Return a text for each existing manifest that changes if the file is modified."""
        stamps: dict[BackupLabel, str] = {}
        for batch in self._batches(list(labels), _SIZES_BATCH):
            found = self._backups.stamps([label.file_name for label in batch])
            stamps |= {label: stamp for label, stamp in zip(batch, found, strict=True) if stamp}
        return stamps

    def read_heads(
        self, labels: Sequence[BackupLabel]
    ) -> Iterator[dict[BackupLabel, ManifestHead | CorruptDataError]]:
        """Yield the heads of the existing manifests in batches. A bucket reads them in parallel."""
        length = self.cipher.stored_manifest_bytes(_INITIAL_READ_BYTES)
        for batch in self._batches(labels, _HEADS_BATCH):
            heads: dict[BackupLabel, ManifestHead | CorruptDataError] = {}
            starts = self._backups.read_starts([label.file_name for label in batch], length)
            for label, (size, stored) in zip(batch, starts, strict=True):
                with suppress(CorruptDataError):
                    start = self.cipher.decrypt_manifest_start(stored)
                    heads[label] = _decode_head(label, self.cipher, start, size)
                    continue
                try:  # a long head, or an error whose cause is still unknown
                    heads[label] = self.read_head(label)
                except CorruptDataError as error:
                    heads[label] = error
                except FileNotFoundError:
                    continue
            yield heads

    def read_head(self, label: BackupLabel) -> ManifestHead:
        """Read a manifest's head, which is the summary of the backup.

        :raises CorruptDataError: if the stored data is missing or damaged.
        """
        return self._read(self.manifest_path(label), partial(_parse_head, label, self.cipher))

    def read_manifest(self, label: BackupLabel) -> Manifest:
        """Read a complete manifest.

        :raises CorruptDataError: if the stored data is missing or damaged.
        """
        return self._read(self.manifest_path(label), partial(_parse_manifest, label, self.cipher))

    def pack_path(self, pack: str) -> StorePath:
        """Return the path of a pack, whether or not it exists."""
        return self._packs / pack[:2] / pack

    def pack_names(self) -> list[str]:
        """Return the names of all packs, sorted."""
        names: list[str] = []
        for prefix in self._packs.list_names():
            if re.fullmatch("[0-9a-f]{2}", prefix):
                self.heartbeat()
                found = filter(PACK_NAME.fullmatch, (self._packs / prefix).list_names())
                # A TiB has 32,768 packs, so concurrent jobs share the strings.
                names += map(sys.intern, found)
        return sorted(names)

    def packs(self) -> dict[str, int]:
        """Return the size of every pack, by name."""
        return self.pack_sizes(self.pack_names())

    def pack_sizes(self, pack_names: Iterable[str]) -> dict[str, int]:
        """Return the sizes of the given packs. Missing packs are omitted."""
        sizes: dict[str, int] = {}
        for batch in self._batches(sorted(pack_names), _SIZES_BATCH):
            names = {f"{pack[:2]}/{pack}": pack for pack in batch}
            sizes |= {names[name]: size for name, size in self._packs.sizes(list(names)).items()}
        return sizes

    def read_pack_table(self, pack: str) -> list[PackEntry]:
        """Read a pack's table of chunks.

        :raises CorruptDataError: if the stored data is missing or damaged.
        """
        return self._read(self.pack_path(pack), partial(_parse_pack_table, pack, self.cipher))

    def retry_on_eio(self, read: Callable[[], T]) -> T:
        """Call `read`, and call it again if it fails with EIO.

        EIO can mean a bad sector, but a soft NFS mount also reports a timeout that way. So EIO
        counts as damage only if it occurs twice and the store responds to other requests after each
        failure.

        :raises CorruptDataError: if the EIO counts as damage.
        """
        for _ in range(2):
            self.heartbeat()
            try:
                return read()
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
            self.heartbeat()
            # Check that the store responds. Ask for the free space, because NFS never answers that
            # request from its cache.
            self.path.free_bytes()
            (self.path / MARKER).read(_MARKER_BYTES_MAX)
        raise CorruptDataError(f"cannot be read: {os.strerror(errno.EIO)}")

    def _batches(self, items: Sequence[T], size: int) -> Iterator[Sequence[T]]:
        for start in range(0, len(items), size):
            self.heartbeat()
            yield items[start : start + size]

    def _read(self, path: StorePath, parse: Callable[[StoreFile], T]) -> T:
        def read() -> T:
            with path.open() as file:
                return parse(file)

        return self.retry_on_eio(read)

    def _unusable_error(self, problem: str, reason: str = "") -> BlixardError:
        message = f"backup store {self.name} ({self.path}) {problem}"
        return BlixardError(Code.FAILED_PRECONDITION, message, field="store", reason=reason)


def initialise(path: StorePath, cipher: Cipher) -> bool:
    """Make a directory a store; return False if it already is one. The parent must exist.

    :raises BlixardError: if the directory has backups that do not match the cipher's key.
    """
    ensure_directory(path)
    if (path / MARKER).exists():
        return False
    marker = new_marker(path, cipher)
    draft = path / f".{os.urandom(6).hex()}"
    try:
        draft.create([marker])
        draft.rename(path / MARKER)
    finally:
        draft.unlink(missing_ok=True)
    path.sync()
    return True


def new_marker(path: StorePath, cipher: Cipher) -> bytes:
    """Return the content of the marker file for a new store.

    :raises BlixardError: if the store has backups that do not match the cipher's key.
    """
    _check_existing_backups(path, cipher)
    marker = _Marker(cipher.store_format, os.urandom(6).hex(), cipher.key_id)
    return msgspec.json.encode(marker) + b"\n"


def ensure_directory(directory: StorePath) -> None:
    """Durably create a directory if it is missing, but never its parents."""
    with suppress(FileExistsError):
        directory.mkdir()
        directory.parent.sync()


def _key_problem(marker: _Marker, cipher: Cipher) -> str:
    """Return why a store cannot be used with a cipher, or ''.

    The node's settings decide whether data is encrypted. If that depended on the store's marker
    file, anyone who can write to the store could turn the encryption off.
    """
    if (marker.format, marker.key_id) == (cipher.store_format, cipher.key_id):
        return ""
    if marker.format == Cipher.store_format:
        return (
            "is not encrypted, but a key is given for it. An existing store cannot be encrypted: "
            "remove its entry from the setting backup.keys, and create a new store with the key. "
            f"If the store was encrypted before, someone has replaced its {MARKER}"
        )
    if cipher is PLAIN:
        return f"is encrypted with key {marker.key_id}: name that key's file in backup.keys"
    return (
        f"is encrypted with key {marker.key_id}, but the given key is {cipher.key_id}: use the "
        "key with which the store was initialized"
    )


def _check_existing_backups(path: StorePath, cipher: Cipher) -> None:
    """Check the key against the existing backups before a lost marker file is recreated.

    The new marker must not name a different key, or declare an encrypted store unencrypted.
    """
    mismatch = False
    for label in filter(None, map(manifest.read_label, (path / "backups").list_names())):
        with suppress(CorruptDataError), (path / "backups" / label.file_name).open() as file:
            mismatch |= cipher is not PLAIN or file.read(0, len(AGE_HEADER)) == AGE_HEADER
            _parse_head(label, cipher, file)
            return
    if mismatch:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{path} contains backups that do not match this node's setting backup.keys: give the "
            "store the key with which they were written, or no key if they are not encrypted",
            field="store",
            reason=Reason.STORE_KEY_MISMATCH,
        )


def _parse_pack_table(pack: str, cipher: Cipher, file: StoreFile) -> list[PackEntry]:
    end = max(0, file.size - packs.TRAILER.size)
    trailer = file.read(end, packs.TRAILER.size)
    length = packs.table_bytes(trailer, file.size, cipher)
    return packs.decode_table(pack, file.read(end - length, length), trailer, file.size, cipher)


def _parse_manifest(label: BackupLabel, cipher: Cipher, file: StoreFile) -> Manifest:
    # Check the head first, so that a large file that is not a manifest is not read into memory.
    head = _parse_head(label, cipher, file)
    length = min(file.size, cipher.stored_manifest_bytes(_MANIFEST_BYTES_MAX))
    body = cipher.decrypt_manifest(file.read(0, length)).split(b"\n", 2)[-1]
    return Manifest(head.backup, manifest.read_body(head, body, cipher))


def _parse_head(label: BackupLabel, cipher: Cipher, file: StoreFile) -> ManifestHead:
    def read_start(length: int) -> bytes:
        return cipher.decrypt_manifest_start(file.read(0, cipher.stored_manifest_bytes(length)))

    start = read_start(_INITIAL_READ_BYTES)
    if start.count(b"\n") < 2:
        start = read_start(65 + manifest.HEAD_BYTES_MAX)
    return _decode_head(label, cipher, start, file.size)


def _decode_head(label: BackupLabel, cipher: Cipher, start: bytes, size: int) -> ManifestHead:
    lines = io.BytesIO(start)
    first, second = lines.readline(65), lines.readline(manifest.HEAD_BYTES_MAX)
    return manifest.read_head(label, first, second, size if cipher is PLAIN else None, cipher)
