"""A VM in a file: an uncompressed tar archive that ``tar`` and ``sha256sum -c`` understand.

Three regular members in this order, and nothing else:

``SHA256SUMS``
    the sums of the other two, as sha256sum(1) writes them;
``vm.json``
    a :class:`Manifest`: the specification without its image, its discs and its user-data; and the
    variables of its firmware and the state of its TPM, where it has any;
``disk.qcow2`` or ``disk.raw``
    the root disk as an image that needs no other.

Format: POSIX ustar headers; sizes of 8 GiB and more as GNU tar writes them (base 256).
"""

from __future__ import annotations

import re
import tarfile

import msgspec

from blixard.model.base import Value
from blixard.model.boot_state import BootState, tpm_in
from blixard.model.errors import BlixardError, invalid
from blixard.model.image import ImageFormat
from blixard.model.validate import shown
from blixard.model.vm import VmSpec

KIND = "blixard-vm"
VERSION = 1
SUMS, MANIFEST = "SHA256SUMS", "vm.json"
DISKS = {f"disk.{format_.value}": format_ for format_ in ImageFormat}
"""Name of the disk's member -> its format."""

BLOCK_BYTES = tarfile.BLOCKSIZE
END = bytes(2 * BLOCK_BYTES)
"""Two blocks of zeros end an archive."""

SUMS_MAX = 4096
MANIFEST_MAX = 4 << 20

_LINE = re.compile(r"([0-9a-f]{64}) [ *]([A-Za-z0-9.]{1,32})")


class Manifest(Value, frozen=True):
    """What ``vm.json`` says. `created_at_ms` is when the archive was made (Unix ms)."""

    kind: str
    version: int
    spec: VmSpec
    created_at_ms: int = 0
    boot_state: BootState | msgspec.UnsetType = msgspec.UNSET


def header(name: str, size: int, at_ms: int) -> bytes:
    """The block before a member's content."""
    member = tarfile.TarInfo(name)
    member.size, member.mtime = size, at_ms // 1000
    return member.tobuf(tarfile.GNU_FORMAT)


def padding(size: int) -> int:
    """The zero bytes that follow a member's content."""
    return -size % BLOCK_BYTES


def read_header(block: bytes) -> tuple[str, int]:
    """The name of a member and its size in bytes.

    :raises BlixardError: INVALID_ARGUMENT unless it is a regular file with a plain header.
    """
    try:
        member = tarfile.TarInfo.frombuf(block, "utf-8", "surrogateescape")
    except tarfile.HeaderError as error:
        raise refused(f"is no tar archive, or a damaged one ({error})") from error
    name = shown(member.name.encode("utf-8", "replace").decode())
    if not member.isreg() or member.issparse() or member.linkname:
        raise refused(f"holds {name}, which is no plain file: only {_members()} belong in it")
    if member.size < 0:
        raise refused(f"holds {name} with a size below zero")
    return member.name, member.size


def sums_text(manifest: str, disk_name: str, disk: str) -> bytes:
    """The content of ``SHA256SUMS``, from the sums of the other members (hex)."""
    return f"{manifest}  {MANIFEST}\n{disk}  {disk_name}\n".encode()


def read_sums(data: bytes) -> dict[str, str]:
    """Name -> sum. :raises BlixardError: INVALID_ARGUMENT."""
    found: dict[str, str] = {}
    for line in data.decode("ascii", "replace").splitlines():
        match = _LINE.fullmatch(line)
        if match is None or match[2] in found:
            raise refused(f"has a {SUMS} that is not in the form of sha256sum: {shown(line)}")
        found[match[2]] = match[1]
    if len(found) != 2 or MANIFEST not in found:
        raise refused(f"has a {SUMS} without the sums of {MANIFEST} and one disk, or with others")
    return found


def read_manifest(data: bytes) -> Manifest:
    """What ``vm.json`` says, judged as to its form. :raises BlixardError: INVALID_ARGUMENT."""
    try:
        manifest = msgspec.json.decode(data, type=Manifest)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise refused(f"has a {MANIFEST} that is not understood: {shown(str(error))}") from error
    if manifest.kind != KIND:
        raise refused(f"is of kind {shown(manifest.kind)}, not {KIND}")
    if manifest.version != VERSION:
        raise refused(f"has version {manifest.version}; this node reads version {VERSION}")
    if manifest.spec.image or manifest.spec.user_data:
        raise refused(f"has a {MANIFEST} with an image or user-data, which belong elsewhere")
    if manifest.boot_state and tpm_in(manifest.boot_state.tpm) != manifest.boot_state.tpm:
        raise refused(f"has a {MANIFEST} with a TPM's state that swtpm did not write")
    return manifest


def refused(problem: str) -> BlixardError:
    """Why an archive is not taken."""
    return invalid("", f"the VM archive {problem}")


def _members() -> str:
    return ", ".join((SUMS, MANIFEST, " or ".join(DISKS)))
