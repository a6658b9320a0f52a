"""Defines the VM archive format: an uncompressed tar file.

``tar`` can unpack an archive, and ``sha256sum -c`` can verify its files.

An archive has exactly three regular files, in this order:

``SHA256SUMS``
    the checksums of the other two files, in the format of sha256sum(1);
``vm.json``
    a :class:`Manifest`: the VM's spec without its image, CD-ROM images and user-data, plus the UEFI
    variables, the TPM state and the machine layout, if the VM has them;
``disk.qcow2`` or ``disk.raw``
    the root disk, as an image without a backing file.

Headers are POSIX ustar. Sizes of 8 GiB and more use GNU tar's base-256 encoding.
"""

from __future__ import annotations

import re
import tarfile

import msgspec

from blixard.model.base import Value
from blixard.model.errors import BlixardError, invalid
from blixard.model.formats.boot_state import BootState, tpm_in
from blixard.model.image import ImageFormat
from blixard.model.machine_layout import MachineLayout
from blixard.model.syntax.validate import shown
from blixard.model.vm import VmSpec

KIND = "blixard-vm"
VERSION = 1
SUMS, MANIFEST = "SHA256SUMS", "vm.json"
DISKS = {f"disk.{format_.value}": format_ for format_ in ImageFormat}
"""Maps the name of the disk member to its format."""

BLOCK_BYTES = tarfile.BLOCKSIZE
END = bytes(2 * BLOCK_BYTES)
"""Two blocks of zeros end an archive."""

SUMS_MAX = 4096
MANIFEST_MAX = 4 << 20

_SUMS_LINE = re.compile(r"([0-9a-f]{64}) [ *]([A-Za-z0-9.]{1,32})")


class Manifest(Value, frozen=True):
    """The content of ``vm.json``. `created_at_ms` is when the archive was created (Unix ms)."""

    kind: str
    version: int
    spec: VmSpec
    created_at_ms: int = 0
    boot_state: BootState | msgspec.UnsetType = msgspec.UNSET
    layout: MachineLayout | msgspec.UnsetType = msgspec.UNSET


def header(name: str, size: int, at_ms: int) -> bytes:
    """Return the tar header block of a member."""
    member = tarfile.TarInfo(name)
    member.size, member.mtime = size, at_ms // 1000
    return member.tobuf(tarfile.GNU_FORMAT)


def padding(size: int) -> int:
    """Return the number of zero bytes that follow a member's content."""
    return -size % BLOCK_BYTES


def read_header(block: bytes) -> tuple[str, int]:
    """Parse a tar header block into the member's name and its size in bytes.

    :raises BlixardError: INVALID_ARGUMENT unless the member is a regular file with a plain header.
    """
    try:
        member = tarfile.TarInfo.frombuf(block, "utf-8", "surrogateescape")
    except tarfile.HeaderError as error:
        raise refused(f"is not a tar archive, or is damaged ({error})") from error
    name = shown(member.name.encode("utf-8", "replace").decode())
    if not member.isreg() or member.issparse() or member.linkname:
        raise refused(
            f"contains {name}, which is not a regular file: only {_member_names()} are allowed"
        )
    if member.size < 0:
        raise refused(f"contains {name} with a negative size")
    return member.name, member.size


def sums_text(manifest: str, disk_name: str, disk: str) -> bytes:
    """Return the content of ``SHA256SUMS``, given the checksums (hex) of the other members."""
    return f"{manifest}  {MANIFEST}\n{disk}  {disk_name}\n".encode()


def read_sums(data: bytes) -> dict[str, str]:
    """Parse ``SHA256SUMS`` into a map from name to checksum, or raise INVALID_ARGUMENT."""
    checksums: dict[str, str] = {}
    for line in data.decode("ascii", "replace").splitlines():
        match = _SUMS_LINE.fullmatch(line)
        if match is None or match[2] in checksums:
            raise refused(f"has a {SUMS} that is not in the format of sha256sum: {shown(line)}")
        checksums[match[2]] = match[1]
    if len(checksums) != 2 or MANIFEST not in checksums:
        raise refused(f"has a {SUMS} that does not list exactly {MANIFEST} and one disk")
    return checksums


def read_manifest(data: bytes) -> Manifest:
    """Parse ``vm.json`` and check its structure, or raise INVALID_ARGUMENT."""
    try:
        manifest = msgspec.json.decode(data, type=Manifest)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise refused(f"has an invalid {MANIFEST}: {shown(str(error))}") from error
    if manifest.kind != KIND:
        raise refused(f"is of kind {shown(manifest.kind)}, not {KIND}")
    if manifest.version != VERSION:
        raise refused(f"has version {manifest.version}; this node reads version {VERSION}")
    if manifest.spec.image or manifest.spec.user_data:
        raise refused(f"has a {MANIFEST} that contains an image or user-data, which is not allowed")
    if manifest.boot_state and tpm_in(manifest.boot_state.tpm) != manifest.boot_state.tpm:
        raise refused(f"has a {MANIFEST} whose TPM state is not in the format of swtpm")
    return manifest


def refused(problem: str) -> BlixardError:
    """Return the INVALID_ARGUMENT error that rejects an archive."""
    return invalid("", f"the VM archive {problem}")


def _member_names() -> str:
    return ", ".join((SUMS, MANIFEST, " or ".join(DISKS)))
