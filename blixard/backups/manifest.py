"""Encodes and decodes the manifest, the file that describes one backup. Does no I/O.

A manifest has three lines: the BLAKE3 (hex) of the second line, a `ManifestHead` as JSON, and a
`ManifestBody` as JSON. Listing backups reads only the first two lines. In an encrypted store, the
digests are keyed and the file is encrypted (`blixard.backups.cipher`).

The data itself is stored in chunks of up to 64 KiB, each named by its digest. A block list is a
chunk that holds the digests of consecutive blocks of a disk or file.
"""

from __future__ import annotations

import hmac
import re
from collections.abc import Iterator
from typing import Annotated, Any, NamedTuple, TypeVar

import msgspec
from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from blixard.backups.cipher import Cipher
from blixard.backups.packs import CHUNK_BYTES, CorruptDataError
from blixard.model.base import Value
from blixard.model.data_version import DataVersion
from blixard.model.errors import BlixardError
from blixard.model.formats.boot_state import STATE_MAX
from blixard.model.image import ImageFormat
from blixard.model.machine_layout import MachineLayout
from blixard.model.replicated.rollbacks import Ages
from blixard.model.replicated.secret import Sealed
from blixard.model.syntax import validate
from blixard.model.vm_backup import ID_PATTERN, VmBackup
from blixard.model.volume import MIB, SIZE_MIB_MAX

T = TypeVar("T")

HEAD_BYTES_MAX = 1 << 20
BODY_BYTES_MAX = 512 << 20
LIST_BLOCKS = 256
"""Number of consecutive blocks whose digests make up one block list."""
LIST_SPAN_BYTES = LIST_BLOCKS * CHUNK_BYTES
UNWRITTEN = bytes(32)
"""Block list entry: the block comes from the base image, or is zeros if there is no image."""
ZEROS = b"\xff" * 32
"""Block list entry: the block is all zeros."""
LAYOUT_KEY = "layout"
"""The key of the machine layout in `ManifestBody.spec`.

An older version that shares the store would treat a body with an unknown field as damaged.
"""

_UUID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_FILE = re.compile(rf"([a-z0-9-]{{1,63}})\.({_UUID})\.({ID_PATTERN})")
_VERSION = re.compile(r"version:([0-9]{1,18})\.([0-9]{1,18})")
_AGES = " ages:"
_AGE = re.compile(rf"({_UUID})=([0-9]{{1,18}})")
_YEAR_9999_MS = 253_370_764_800_000
_Hex = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]


class BackupLabel(NamedTuple):
    """The fields of a manifest's file name: the VM's name and UUID, and the backup's ID."""

    name: str
    uuid: str
    id: str

    @property
    def file_name(self) -> str:
        """The manifest's file name."""
        return ".".join(self)


class StoredContent(Value, frozen=True):
    """A stored disk or file.

    `lists` maps the index of each block list to its digest. All blocks of an omitted list are
    UNWRITTEN.
    """

    size_bytes: Annotated[int, Meta(ge=0, le=SIZE_MIB_MAX * MIB)] = 0
    lists: dict[int, _Hex] = {}


class Image(Value, frozen=True):
    """The base image of the root disk; `content` is the image file."""

    name: str
    version: str
    sha256: _Hex
    format: ImageFormat
    virtual_size_bytes: Annotated[int, Meta(ge=0, le=SIZE_MIB_MAX * MIB)]
    metadata: dict[str, str]
    content: StoredContent


class Volume(Value, frozen=True):
    """An additional disk."""

    name: str
    uuid: str
    content: StoredContent


def blank_volume(size_mib: int) -> Volume:
    """Return what a restore writes for a volume that was left out of the backup."""
    return Volume("", "", StoredContent(size_mib * MIB))


class ManifestBody(Value, frozen=True):
    """The complete description of a VM. `spec` is a VmSpec, which is decoded only for a restore.

    A volume that was left out of the backup is only in `spec`.

    `discs` maps each CD-ROM field of the spec to the SHA-256 of the inserted image. `checkpoint` is
    the point in time (tracked by a dirty bitmap) at which the disks were read, followed by
    the disks' ages: see `join_checkpoint`.

    `user_data` is the cloud-init user-data, encrypted with the cluster's key. In an encrypted
    store, the manifest holds the plaintext in `user_data_text` instead, so that a restore needs no
    key other than the store's.
    """

    spec: dict[str, Any]
    user_data: Sealed | None
    discs: dict[str, _Hex]
    checkpoint: str
    image: Image
    root: StoredContent
    volumes: tuple[Volume, ...]
    variables: StoredContent
    tpm: StoredContent
    user_data_text: str | UnsetType = UNSET

    def spec_fields(self) -> dict[str, Any]:
        """Return the fields of the VmSpec."""
        return {name: value for name, value in self.spec.items() if name != LAYOUT_KEY}

    def layout(self) -> MachineLayout | None:
        """Return the VM's machine layout, or None if the backup has none.

        :raises msgspec.ValidationError: if a newer version has extended the layout.
        """
        saved = self.spec.get(LAYOUT_KEY)
        return None if saved is None else msgspec.convert(saved, MachineLayout)

    @property
    def checkpoint_name(self) -> str:
        """The name of the checkpoint at which the disks were read."""
        return self.checkpoint.partition(_AGES)[0]

    def ages(self) -> Ages | UnsetType:
        """Return the ages of the disks; UNSET for a backup that has none."""
        _, separator, text = self.checkpoint.partition(_AGES)
        return {uuid: int(age_ms) for uuid, age_ms in _AGE.findall(text)} if separator else UNSET

    def contents(self) -> Iterator[tuple[str, StoredContent]]:
        """Yield each stored disk or file with a description for messages."""
        yield "its image", self.image.content
        yield "its root disk", self.root
        yield from ((f"volume {volume.name}", volume.content) for volume in self.volumes)
        yield "its firmware variables", self.variables
        yield "its TPM state", self.tpm


class ManifestHead(Value, frozen=True):
    """The summary shown in listings, and the length and checksum of the body."""

    backup: VmBackup
    body_bytes: Annotated[int, Meta(ge=1, le=BODY_BYTES_MAX)]
    body_blake3: _Hex


class Manifest(NamedTuple):
    """A decoded manifest."""

    backup: VmBackup
    body: ManifestBody


def join_checkpoint(name: str, ages: Ages | UnsetType) -> str:
    """Return the value of `ManifestBody.checkpoint`.

    A field for the ages would make older versions refuse the backup. They restore it whatever its
    checkpoint is.
    """
    if ages is UNSET:
        return name
    return name + _AGES + ",".join(f"{uuid}={age_ms}" for uuid, age_ms in ages.items())


def label_of(backup: VmBackup) -> BackupLabel:
    """Return the label under which a backup is stored."""
    return BackupLabel(backup.name, backup.uuid, backup.id)


def read_label(file: str) -> BackupLabel | None:
    """Parse a manifest's file name; return None for any other file name."""
    match = _FILE.fullmatch(file)
    return None if match is None else BackupLabel(*match.groups())


def to_stored(backup: VmBackup) -> VmBackup:
    """Return a backup's summary with its version moved into the field `store`.

    Releases up to 0.17.0 treat a head with an unknown field as damaged. They ignore `store`,
    because each node has its own name for a store.
    """
    if (version := backup.version) is UNSET:
        return backup
    text = f"version:{version.incarnation}.{version.log_index}"
    return replace(backup, store=text, version=UNSET)


def from_stored(backup: VmBackup) -> VmBackup:
    """Reverse `to_stored`."""
    if (match := _VERSION.fullmatch(backup.store)) is None:
        return backup
    return replace(backup, store="", version=DataVersion(int(match[1]), int(match[2])))


def encode_manifest(manifest: Manifest, cipher: Cipher) -> bytes:
    """Return the content of the manifest's file."""
    body = msgspec.json.encode(manifest.body) + b"\n"
    head = ManifestHead(to_stored(manifest.backup), len(body), cipher.digest(body).hex())
    line = msgspec.json.encode(head) + b"\n"
    return cipher.encrypt_manifest(cipher.digest(line).hex().encode() + b"\n" + line + body)


def read_head(
    label: BackupLabel, first: bytes, second: bytes, size: int | None, cipher: Cipher
) -> ManifestHead:
    """Decode the head from the first two lines of a manifest.

    :param size: the length of the complete manifest, if it is known.
    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    if not hmac.compare_digest(first, cipher.digest(second).hex().encode() + b"\n"):
        raise CorruptDataError("has a damaged header")
    head = _decode(second, ManifestHead)
    if size not in {None, len(first) + len(second) + head.body_bytes}:
        raise CorruptDataError("does not have the length that its header specifies")
    backup = head.backup
    if label_of(backup) != label:
        raise CorruptDataError("belongs to another backup")
    try:
        names = (backup.name, backup.tenant, backup.node, *backup.volumes)
        for name in (*names, *filter(None, [backup.schedule])):
            validate.vm_name(name)
        if backup.image:
            validate.image_reference(backup.image)
        validate.text("cluster_id", backup.cluster_id, 64)
        validate.SPEC["labels"].check(backup.labels, "labels")
    except BlixardError as error:
        raise CorruptDataError(f"is invalid: {error.message}") from error
    numbers = (backup.size_bytes, backup.read_bytes, backup.written_bytes)
    if not 0 <= backup.created_at_ms < _YEAR_9999_MS or not all(0 <= n < 1 << 63 for n in numbers):
        raise CorruptDataError("has an invalid time or size")
    return replace(head, backup=from_stored(backup))


def read_body(head: ManifestHead, data: bytes, cipher: Cipher) -> ManifestBody:
    """Decode the body from the third line.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    if cipher.digest(data).hex() != head.body_blake3:
        raise CorruptDataError("is damaged")
    body = _decode(data, ManifestBody)
    if tuple(volume.name for volume in body.volumes) != head.backup.volumes:
        raise CorruptDataError("lists different volumes in its header and its body")
    for description, content in body.contents():
        if not all(
            0 <= list_index * LIST_SPAN_BYTES < content.size_bytes for list_index in content.lists
        ):
            raise CorruptDataError(f"has blocks beyond the end of {description}")
    if max(body.variables.size_bytes, body.tpm.size_bytes) > 4 * STATE_MAX:
        raise CorruptDataError("has firmware variables or a TPM state that exceed the maximum size")
    return body


def split_block_list(chunk: bytes) -> list[bytes]:
    """Split a block list into its entries, one per block.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    if len(chunk) != LIST_BLOCKS * len(ZEROS):
        raise CorruptDataError("has an invalid block list")
    return [chunk[at : at + len(ZEROS)] for at in range(0, len(chunk), len(ZEROS))]


def referenced_chunks(chunk: bytes) -> list[bytes]:
    """Return the digests of the chunks that a block list refers to.

    :raises CorruptDataError: if the stored data is missing or damaged.
    """
    return [name for name in split_block_list(chunk) if name not in {UNWRITTEN, ZEROS}]


def _decode(data: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise CorruptDataError(f"cannot be parsed: {validate.shown(str(error))}") from error
