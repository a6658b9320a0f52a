"""Where things are within the image store's directory.

::

    <root>/                    0711
      sha256/                  0711
        ab/                    0711
          abcd...              0444   an image; its name is the SHA-256 of its content
      partial/                 0700   imports under way
      arriving/                0700   from other nodes and interrupted imports, to be gone on with
      manifests/               0700   the digests of each image's chunks: abcd..., abcd....blake3
      damaged/                 0700   an empty file for each image whose content is another now
      verified/                0700   an empty file for each image, as old as its last verification

QEMU runs under another uid: it may pass through the directories to a path it was given, but not
list them.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from blixard.images.manifest import Kind
from blixard.model.errors import invalid

_SHA256 = re.compile(r"[0-9a-f]{64}", re.ASCII)

DIRECTORY_MODE = 0o711
PRIVATE_MODE = 0o700
IMAGE_MODE = 0o444


def check_sha256(sha256: str) -> str:
    """The argument, which is safe as a file name.

    :raises BlixardError: INVALID_ARGUMENT, field ``sha256``, unless it is 64 lowercase hex digits.
    """
    if not _SHA256.fullmatch(sha256):
        raise invalid("sha256", f"{sha256[:80]!r} is not 64 lowercase hexadecimal digits")
    return sha256


class Layout:
    """Paths beneath one root; only `make` and `find_images` touch the disk."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.images = root / "sha256"
        self.partial = root / "partial"
        self.arriving = root / "arriving"
        self.manifests = root / "manifests"
        self.damaged = root / "damaged"
        self.verified = root / "verified"

    def image(self, sha256: str) -> Path:
        """The path of an image, whether it is there or not.

        :raises BlixardError: INVALID_ARGUMENT, field ``sha256``.
        """
        name = check_sha256(sha256)
        return self.images / name[:2] / name

    def manifest(self, sha256: str, kind: Kind = Kind.SHA256) -> Path:
        """The path of an image's manifest, whether it is there or not.

        :raises BlixardError: INVALID_ARGUMENT, field ``sha256``.
        """
        name = check_sha256(sha256)
        return self.manifests / (name if kind is Kind.SHA256 else f"{name}.{kind}")

    def damage_mark(self, sha256: str) -> Path:
        """What exists while an image is known to be damaged.

        :raises BlixardError: INVALID_ARGUMENT, field ``sha256``.
        """
        return self.damaged / check_sha256(sha256)

    def verified_stamp(self, sha256: str) -> Path:
        """What is as old as the last time that an image was read again.

        :raises BlixardError: INVALID_ARGUMENT, field ``sha256``.
        """
        return self.verified / check_sha256(sha256)

    def find_images(self) -> list[Path]:
        """The paths of all images, ordered by hash. Blocking; raises OSError."""
        return sorted(path for path in self.images.glob("??/*") if _SHA256.fullmatch(path.name))

    def make(self) -> None:
        """Create the directories and set their modes, whatever the umask. Raises OSError."""
        make_passable(self.root)
        make_directory(self.images, DIRECTORY_MODE)
        for directory in (
            self.partial, self.arriving, self.manifests, self.damaged, self.verified,
        ):  # fmt: skip
            make_directory(directory, PRIVATE_MODE)


def make_passable(directory: Path) -> None:
    """Create a directory that the hypervisor's user can pass, whatever the umask.

    So are parents that are not there yet; those that are stay as they are. Raises OSError.
    """
    missing = [one for one in directory.parents if not one.exists()]
    directory.mkdir(parents=True, exist_ok=True)
    for one in (*missing, directory):
        one.chmod(DIRECTORY_MODE)


def set_mark(mark: Path, exists: bool) -> None:
    """Create or remove an empty file, durably. Raises OSError."""
    if mark.exists() == exists:
        return
    if exists:
        mark.touch(mode=0o600)
    else:
        mark.unlink(missing_ok=True)
    sync_directory(mark.parent)


def make_directory(directory: Path, mode: int) -> None:
    """Create ``directory`` unless it is there, durably, and set its mode. Raises OSError."""
    directory.mkdir(exist_ok=True)
    directory.chmod(mode)
    sync_directory(directory.parent)


def sync_directory(directory: Path) -> None:
    """Make the names in ``directory`` survive a crash. Raises OSError."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
