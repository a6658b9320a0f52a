"""Defines the backend calls that run commands and copy files inside a guest.

These calls need a guest agent. The agent's replies are untrusted: a broken or hostile guest may
make a call to that guest fail, but must not be able to block other calls or exhaust the host's
resources.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from typing import Protocol

import msgspec

from blixard.model.errors import BlixardError, invalid

MIB = 1 << 20

STDIN_BYTES_MAX = MIB
"""Maximum size of a command's input, which is sent as part of the request."""

ARGUMENTS_BYTES_MAX = 64 * 1024
"""Maximum size of the arguments plus environment, which the agent receives in one message."""

OUTPUT_BYTES_MAX = 64 * MIB
"""Maximum size of a command's standard output, and separately of its standard error.

The output is stored in the guest until it is read, and must not fill the guest's disk.
"""


class GuestCommand(msgspec.Struct, frozen=True, kw_only=True):
    """A command to run as the guest agent's user, which is root.

    :param argv: the program, looked up in PATH, and its arguments; no shell interprets them.
    :param stdin: the standard input; empty means /dev/null.
    :param environment: additional environment variables. PATH and HOME have default values, which
        these variables can override.
    :param timeout_seconds: the time after which the command is killed.
    """

    argv: tuple[str, ...]
    stdin: bytes = b""
    environment: Mapping[str, str] = {}
    timeout_seconds: float = 60.0


class GuestOutput(msgspec.Struct, frozen=True, kw_only=True):
    """The next bytes of a command's standard output and standard error."""

    stdout: bytes = b""
    stderr: bytes = b""


class GuestExit(msgspec.Struct, frozen=True, kw_only=True):
    """The exit status of a command.

    :param exit_code: the exit code; 0 if a signal ended the command.
    :param signal: the number of the signal that ended the command, or 0.
    :param truncated: the command was killed because its output exceeded the limit.
    """

    exit_code: int = 0
    signal: int = 0
    truncated: bool = False


class GuestFile(msgspec.Struct, frozen=True, kw_only=True):
    """A regular file in a guest.

    :param mode: permission bits.
    :param sha256: hex digest of the content; empty if the content has not been read yet.
    :param verified: the guest computed the same hash from its own file.
    """

    size_bytes: int
    mode: int
    sha256: str = ""
    verified: bool = False


def not_a_directory_error(path: str, name: str) -> BlixardError:
    """Return the error for a path in VM `name` that exists but is not a directory."""
    return invalid("directory", f"{path} in VM {name} is not a directory")


class GuestAgentBackend(Protocol):
    """The part of ``Backend`` that uses the guest agent.

    A backend never retries these calls. Every method raises BlixardError: NOT_FOUND for an unknown
    uuid; FAILED_PRECONDITION if the guest is off or paused, no agent is connected, or the agent
    rejects the command; UNAVAILABLE if the agent times out, in which case the outcome is unknown;
    RESOURCE_EXHAUSTED if too many agent calls are in progress.

    Closing a generator early or cancelling a call cleans up as far as possible: the command is
    killed and the incomplete file is removed.
    """

    def run_in_guest(
        self, uuid: str, command: GuestCommand
    ) -> AsyncGenerator[GuestOutput | GuestExit, None]:
        """Run a command. Yield its output as it arrives, then its exit status once.

        Raises NOT_FOUND with field ``command`` if the guest has no such program, and
        DEADLINE_EXCEEDED if the command was killed at its timeout.
        """

    async def write_to_guest(
        self, uuid: str, path: str, mode: int, body: AsyncIterator[bytes]
    ) -> GuestFile:
        """Write a file in the guest atomically, replacing any existing file.

        Raises FAILED_PRECONDITION with field ``path`` if the guest cannot write to the path.
        Exceptions from ``body`` propagate.
        """

    def read_from_guest(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """Read a regular file: yield its metadata, its bytes, then the metadata with the hash.

        Data appended during the read is omitted. Raises NOT_FOUND with field ``path`` if the file
        does not exist, and FAILED_PRECONDITION if it is not a regular file or its content changed.
        """

    async def write_directory(self, uuid: str, path: str, body: AsyncIterator[bytes]) -> GuestFile:
        """Upload a complete tar archive, unpack it at `path`, and return the archive's metadata.

        A missing directory is created. Files in the archive replace existing files of the same
        name, and all other existing files are kept.

        Raises INVALID_ARGUMENT if the path is not a directory, and FAILED_PRECONDITION if unpacking
        is impossible. Also raises FAILED_PRECONDITION, without changing anything, if a directory
        would replace an existing non-directory, or vice versa. These errors have the field
        ``directory``. Exceptions from ``body`` propagate.
        """

    def read_directory(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """Read a directory as a tar archive, like read_from_guest. Member names are untrusted.

        Raises NOT_FOUND if the path does not exist, and INVALID_ARGUMENT if the path is not a
        directory. Both errors have the field ``directory``.
        """

    async def read_ssh_keys(self, uuid: str, user: str) -> tuple[str, ...]:
        """Return the lines of a user's authorized_keys file; none without the file or user."""

    async def change_ssh_keys(
        self, uuid: str, user: str, *, add: Sequence[str] = (), remove: Sequence[str] = ()
    ) -> None:
        """Add lines to a user's authorized_keys file, and then remove lines. Others are kept."""

    async def set_password(self, uuid: str, user: str, password: str, *, is_hash: bool) -> None:
        """Set a user's password, or its hash in the format of /etc/shadow."""
