"""Writes a downloaded file atomically, after verifying its hash."""

from __future__ import annotations

import hashlib
import os
import secrets
from pathlib import Path

from blixard.fileio.sync import sync_directory
from blixard.model.errors import BlixardError, Code, invalid

_ZEROS = bytes(1 << 20)


class FileTarget:
    """A download target. Data goes to a temporary file next to `path` until `finish`. Blocking I/O.

    Runs of zeros become holes. The caller must end with `finish` or `discard`.

    :param overwrite: whether an existing file may be replaced.
    :param mode: the file's permission bits, before the umask is applied.
    :raises BlixardError: for field ``path``: INVALID_ARGUMENT if the file cannot be created,
        ALREADY_EXISTS if it exists.
    """

    def __init__(self, path: Path, *, overwrite: bool = False, mode: int = 0o666) -> None:
        self._path = path
        self._overwrite = overwrite
        if os.path.isdir(path):  # noqa: PTH112 - Path.is_dir raises if access is denied
            raise invalid("path", f"{path} is a directory: give the name of the file to write")
        if not overwrite and os.path.lexists(path):
            raise self._exists_error()
        self._temporary = path.with_name(f".{path.name[:100]}.{secrets.token_hex(8)}")
        try:
            self._fd = os.open(
                self._temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode
            )
        except OSError as error:
            raise self._write_error(error) from error
        self._sha256 = hashlib.sha256()
        self.size = 0

    def write(self, zeros: int, data: bytes) -> None:
        """Append ``zeros`` zero bytes, then ``data``."""
        self.size += zeros
        while zeros > 0:
            count = min(zeros, len(_ZEROS))
            self._sha256.update(memoryview(_ZEROS)[:count])
            zeros -= count
        self._sha256.update(data)
        rest = memoryview(data)
        while rest:
            try:
                count = os.pwrite(self._fd, rest, self.size)
            except OSError as error:
                raise self._write_error(error) from error
            self.size += count
            rest = rest[count:]

    def finish(self, sha256: str, *, doubt: str = "verify the image") -> None:
        """Verify the content against `sha256`, then make the file durable under its final name.

        :param doubt: the remedy that the error message suggests if the hash differs.
        :raises BlixardError: INTERNAL if the hash differs. Also raises the same errors as the
            constructor.
        """
        if (actual := self._sha256.hexdigest()) != sha256:
            raise BlixardError(
                Code.INTERNAL,
                f"checksum mismatch: the received data has SHA-256 {actual}, but the sender "
                f"reported {sha256}: {doubt}",
            )
        try:
            os.ftruncate(self._fd, self.size)
            os.fsync(self._fd)
            if self._overwrite:
                self._temporary.replace(self._path)
            else:
                self._path.hardlink_to(self._temporary)
            sync_directory(self._path.parent)
        except FileExistsError as error:
            raise self._exists_error() from error
        except OSError as error:
            raise self._write_error(error) from error
        self.discard()

    def discard(self) -> None:
        """Close and remove the temporary file. Safe to call twice."""
        if self._fd >= 0:
            self._temporary.unlink(missing_ok=True)
            os.close(self._fd)
            self._fd = -1

    def _exists_error(self) -> BlixardError:
        return BlixardError(Code.ALREADY_EXISTS, f"{self._path} already exists", field="path")

    def _write_error(self, error: OSError) -> BlixardError:
        return invalid("path", f"cannot write {self._path}: {error.strerror}")
