"""Defines the directory layout of the image store.

::

    <root>/                    0711
      sha256/                  0711
        ab/                    0711
          abcd...              0444   an image; its name is the SHA-256 of its content
      partial/                 0700   imports in progress
      arriving/                0700   resumable transfers from other nodes and interrupted imports
      manifests/               0700   the digests of each image's chunks: abcd..., abcd....blake3
      damaged/                 0700   an empty marker file for each damaged image
      verified/                0700   an empty file per image; its mtime is the last verification

QEMU runs under another uid. These modes let QEMU open an image whose path it knows, but not list
the directories.
"""

from __future__ import annotations

import re
from pathlib import Path

from blixard.fileio.sync import sync_directory
from blixard.images.formats.manifest import HashKind
from blixard.model.errors import invalid
from blixard.model.image import EMPTY_BASE_SHA256

_SHA256 = re.compile(r"[0-9a-f]{64}", re.ASCII)

DIRECTORY_MODE = 0o711
PRIVATE_MODE = 0o700
IMAGE_MODE = 0o444


def check_sha256(sha256: str) -> str:
    """Return `sha256` after checking that it is safe to use as a file name.

    :raises BlixardError: INVALID_ARGUMENT, field ``sha256``, unless it is 64 lowercase hex digits.
    """
    if not _SHA256.fullmatch(sha256):
        raise invalid("sha256", f"{sha256[:80]!r} is not 64 lowercase hexadecimal digits")
    return sha256


class Layout:
    """Builds the paths beneath one store's root directory.

    Only `create_directories` and `find_images` access the disk.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self.images = root / "sha256"
        self.partial = root / "partial"
        self.incoming = root / "arriving"
        self.manifests = root / "manifests"
        self.damaged = root / "damaged"
        self.verified = root / "verified"

    def image(self, sha256: str) -> Path:
        """Return the path of an image. The file need not exist.

        :raises BlixardError: INVALID_ARGUMENT, field ``sha256``.
        """
        name = check_sha256(sha256)
        return self.images / name[:2] / name

    def manifest(self, sha256: str, kind: HashKind = HashKind.SHA256) -> Path:
        """Return the path of an image's manifest. The file need not exist.

        :raises BlixardError: INVALID_ARGUMENT, field ``sha256``.
        """
        name = check_sha256(sha256)
        return self.manifests / (name if kind is HashKind.SHA256 else f"{name}.{kind}")

    def damage_marker(self, sha256: str) -> Path:
        """Return the path of the marker that exists while an image is known to be damaged.

        :raises BlixardError: INVALID_ARGUMENT, field ``sha256``.
        """
        return self.damaged / check_sha256(sha256)

    def verified_stamp(self, sha256: str) -> Path:
        """Return the path of the file whose mtime records an image's last verification.

        :raises BlixardError: INVALID_ARGUMENT, field ``sha256``.
        """
        return self.verified / check_sha256(sha256)

    def find_images(self) -> list[Path]:
        """Return the paths of all images, ordered by hash. Blocking; raises OSError."""
        files = (path for path in self.images.glob("??/*") if _SHA256.fullmatch(path.name))
        return sorted(path for path in files if path.name != EMPTY_BASE_SHA256)

    def create_directories(self) -> None:
        """Create the directories and set their modes, whatever the umask. Raises OSError."""
        make_traversable(self.root)
        make_directory(self.images, DIRECTORY_MODE)
        for directory in (
            self.partial, self.incoming, self.manifests, self.damaged, self.verified,
        ):  # fmt: skip
            make_directory(directory, PRIVATE_MODE)


def make_traversable(directory: Path) -> None:
    """Create a directory that the hypervisor's user can traverse, regardless of the umask.

    Missing parents are created with the same mode; existing parents are unchanged. Raises OSError.
    """
    missing = [parent for parent in directory.parents if not parent.exists()]
    directory.mkdir(parents=True, exist_ok=True)
    for created in (*missing, directory):
        created.chmod(DIRECTORY_MODE)


def set_marker(marker: Path, exists: bool) -> None:
    """Create or remove an empty file, durably. Raises OSError."""
    if marker.exists() == exists:
        return
    if exists:
        marker.touch(mode=0o600)
    else:
        marker.unlink(missing_ok=True)
    sync_directory(marker.parent)


def make_directory(directory: Path, mode: int) -> None:
    """Create ``directory`` if missing, set its mode, and sync its parent. Raises OSError."""
    directory.mkdir(exist_ok=True)
    directory.chmod(mode)
    sync_directory(directory.parent)
