"""Creates a daemon's Unix socket in a private directory, and moves it into place atomically.

The server binds at `PublishedSocket.staging`, inside a directory that only the owner can enter.
`publish` sets the socket's mode and group and renames the socket into place. No unauthorized user
can connect in between, and the path is never missing while an old daemon's socket is replaced. A
lock file next to the socket ensures that only one daemon owns the path. The kernel releases the
lock when the daemon exits for any reason.
"""

from __future__ import annotations

import asyncio
import fcntl
import grp
import os
import shutil
import socket
import stat
from contextlib import suppress
from pathlib import Path

from blixard.model.errors import BlixardError, Code
from blixard.transport.listening import bind
from blixard.transport.unreachable import probe

DIRECTORY_MODE = 0o750
SOCKET_MODE = 0o660
MAX_PATH_BYTES = 107
"""unix(7): sun_path holds 108 bytes including the terminating NUL."""


class PublishedSocket:
    """Ownership of the socket at `path`. All methods block briefly, so call them in a thread.

    :param group: the group that may connect. None keeps the process's group.
    """

    def __init__(self, path: str | Path, *, group: str | None = None) -> None:
        self.path = Path(path)
        self._group = group
        self._staging_directory = self.path.parent / f".{self.path.name}.new"
        self._lock_path = self.path.parent / f".{self.path.name}.lock"
        self._lock: int | None = None
        self._inode: int | None = None

    @property
    def staging(self) -> Path:
        """Where to bind between `claim` and `publish`."""
        return self._staging_directory / "s"

    async def listen(self) -> socket.socket:
        """Claim the path, and return a listening socket that is published there."""
        await asyncio.to_thread(self.claim)
        listener = socket.socket(socket.AF_UNIX)
        try:
            bind(listener, str(self.staging), self.path)
            listener.listen()
            await asyncio.to_thread(self.publish)
        except BaseException:
            listener.close()
            self.release()
            raise
        return listener

    def claim(self) -> None:
        """Take ownership of the path and remove what a dead owner left behind.

        :raises BlixardError: FAILED_PRECONDITION if another daemon owns the path, the directory is
            world-writable, or the group does not exist; INVALID_ARGUMENT if the path is too long;
            PERMISSION_DENIED if the directory is not writable.
        """
        if len(os.fsencode(self.staging)) > MAX_PATH_BYTES:
            raise BlixardError(
                Code.INVALID_ARGUMENT,
                f"the socket path {self.path} is too long: at most "
                f"{MAX_PATH_BYTES - len(os.fsencode(self.staging)) + len(os.fsencode(self.path))}"
                " bytes",
            )
        gid = self._gid()
        try:
            self._make_directory(gid)
            self._take_lock()
            self._remove_stale()
        except OSError as error:
            self.release()
            raise _socket_error(self.path, error) from error
        except BlixardError:
            self.release()
            raise

    def publish(self) -> None:
        """Give the bound socket its mode and group, then rename it into place.

        :raises BlixardError: as `claim`.
        """
        try:
            self.staging.chmod(SOCKET_MODE)
            os.chown(self.staging, -1, self._gid())
            self._inode = self.staging.stat().st_ino
            self.staging.rename(self.path)
            self._staging_directory.rmdir()
        except OSError as error:
            self.release()
            raise _socket_error(self.path, error) from error

    def release(self) -> None:
        """Remove the socket and release the path. Idempotent."""
        if self._lock is None:
            return
        shutil.rmtree(self._staging_directory, ignore_errors=True)
        with suppress(FileNotFoundError):
            if self.path.lstat().st_ino == self._inode:
                self.path.unlink()
        # Keep the lock file. If it were deleted, one daemon could lock the old file, which it had
        # already opened, while another daemon creates and locks a new file with the same name.
        os.close(self._lock)
        self._lock = None

    def _gid(self) -> int:
        if self._group is None:
            return -1
        try:
            return grp.getgrnam(self._group).gr_gid
        except KeyError:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"there is no group {self._group!r} to own {self.path}: run groupadd --system "
                f"{self._group}",
            ) from None

    def _make_directory(self, gid: int) -> None:
        folder = self.path.parent
        try:
            folder.mkdir(mode=0o700, parents=True)
        except FileExistsError:
            # An existing directory (from systemd's RuntimeDirectory or an administrator) keeps its
            # owner and mode. The directory is rejected if any user could replace the socket.
            if folder.stat().st_mode & stat.S_IWOTH:
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"{folder} is world-writable, which is not safe for a socket: use a directory "
                    f"with mode {DIRECTORY_MODE:04o}",
                ) from None
        else:
            os.chown(folder, -1, gid)
            folder.chmod(DIRECTORY_MODE)

    def _take_lock(self) -> None:
        lock = os.open(
            self._lock_path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600
        )
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
            raise _in_use_error(self.path) from None
        self._lock = lock

    def _remove_stale(self) -> None:
        shutil.rmtree(self._staging_directory, ignore_errors=True)
        self._staging_directory.mkdir(mode=0o700)
        with suppress(FileNotFoundError):
            if not stat.S_ISSOCK(self.path.lstat().st_mode):
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"{self.path} exists and is not a socket: move it away",
                )
            # Another process may be listening on the socket without holding the lock. That
            # process's socket must not be replaced. Only a refused connection proves that the
            # listener is dead. A timeout may just mean that the listener is slow.
            if not isinstance(probe(str(self.path)), ConnectionRefusedError | FileNotFoundError):
                raise _in_use_error(self.path)
        # A dead daemon's socket stays until the rename replaces it.


def _in_use_error(path: Path) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"another daemon is listening on {path}: stop it, or use another path",
    )


def _socket_error(path: Path, error: OSError) -> BlixardError:
    code = (
        Code.PERMISSION_DENIED if isinstance(error, PermissionError) else Code.FAILED_PRECONDITION
    )
    return BlixardError(code, f"cannot create the socket {path}: {error}")
