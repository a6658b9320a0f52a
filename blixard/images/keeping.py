"""What has arrived of an import, kept for a later one to go on with. Blocking; raises OSError.

The partial file gets a second name in `arriving/`, which outlives the first. There it ages, and
gives way where room is needed, like what comes from other nodes: see `resuming`. A note beside it
says how much of it is durable, and the hash of that.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
from contextlib import suppress
from pathlib import Path

import msgspec

from blixard.images import resuming
from blixard.images.layout import Layout, sync_directory

EVERY_BYTES = 256 << 20
"""So much is lost at most where the daemon is killed, or the host fails."""


class Kept(msgspec.Struct, frozen=True, kw_only=True):
    """The beginning of a file.

    :param sha256: of the `size_bytes` that are here.
    :param total_bytes: the whole file's length, where that is known.
    :param etag: by which its server knows the file, or ''.
    """

    size_bytes: int
    sha256: str
    total_bytes: int | None = None
    etag: str = ""


class Keeping:
    """The place of one import.

    :param key: says whose import of what it is.
    """

    def __init__(self, layout: Layout, key: str) -> None:
        self._layout = layout
        digest = hashlib.sha256(key.encode(errors="replace")).hexdigest()
        self._path = layout.arriving / f"import-{digest}"
        self._note = self._path.with_suffix(".map")

    def look(self) -> Kept | None:
        """What is there to go on with."""
        with suppress(FileNotFoundError, msgspec.MsgspecError):
            kept = msgspec.json.decode(self._note.read_bytes(), type=Kept)
            facts = self._path.stat()
            if facts.st_nlink == 1 and facts.st_size >= kept.size_bytes:
                return kept
        return None

    def take(self, kept: Kept, partial: Path) -> int | None:
        """Make it a partial file again, as long as `kept` says; None where it is not to be had."""
        try:
            fd = os.open(self._path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
        except (FileNotFoundError, PermissionError):
            return None
        try:
            with suppress(BlockingIOError, FileNotFoundError):  # somebody else was first
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                if self.look() == kept and self._is(fd):
                    partial.hardlink_to(self._path)
                    fcntl.flock(fd, fcntl.LOCK_SH)
                    os.ftruncate(fd, kept.size_bytes)
                    return os.dup(fd)
            return None
        finally:
            os.close(fd)

    def keep(self, partial: Path, fd: int, kept: Kept) -> None:
        """Make the beginning of a partial file durable, unless another import has the place."""
        os.fchmod(fd, 0o600)
        os.fdatasync(fd)
        with suppress(FileExistsError):
            self._path.hardlink_to(partial)
        if self._is(fd):
            written = self._path.with_suffix(".new")
            written.write_bytes(msgspec.json.encode(kept))  # one that is torn is not believed
            written.replace(self._note)
            sync_directory(self._path.parent)

    def drop(self, fd: int | None = None) -> None:
        """Keep nothing; with an open file, only if that is what is kept."""
        if fd is None or self._is(fd):
            resuming.remove(self._layout, self._path.name)

    def _is(self, fd: int) -> bool:
        return resuming.is_at(self._path, fd)
