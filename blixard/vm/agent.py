"""The contract for work inside a guest: running commands and moving files.

It takes an agent in the guest that answers for it. Nothing an agent says is trusted: a guest may
be broken or hostile, and must not be able to hold up or fill up anything but its own call.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from typing import Protocol

import msgspec

from blixard.model.errors import BlixardError, invalid

MIB = 1 << 20

STDIN_BYTES_MAX = MIB
"""Longest input of a command; it comes with the request."""

ARGUMENTS_BYTES_MAX = 64 * 1024
"""Longest argument list with its environment: the agent's protocol has it in one message."""

OUTPUT_BYTES_MAX = 64 * MIB
"""Longest standard output, and longest standard error, of a command: it lies in the guest until
it is read, and must not fill its disk."""


class GuestCommand(msgspec.Struct, frozen=True, kw_only=True):
    """What to run, as the agent's user, which is root.

    :param argv: the program, looked up in PATH, and its arguments; no shell reads them.
    :param stdin: its standard input; empty: /dev/null.
    :param environment: added to PATH and HOME, which it may replace.
    :param timeout_seconds: after which it is killed.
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
    """How a command ended.

    :param exit_code: its exit status; 0 where a signal ended it.
    :param signal: the number of the signal that ended it, or 0.
    :param truncated: it was killed because it printed more than is taken.
    """

    exit_code: int = 0
    signal: int = 0
    truncated: bool = False


class GuestFile(msgspec.Struct, frozen=True, kw_only=True):
    """A regular file in a guest.

    :param mode: permission bits.
    :param sha256: of the content (hex); empty where it was not read yet.
    :param verified: the guest computed the same hash from its own file.
    """

    size_bytes: int
    mode: int
    sha256: str = ""
    verified: bool = False


def no_directory(path: str, name: str) -> BlixardError:
    """The refusal of a path in VM `name` at which there is something else."""
    return invalid("directory", f"{path} in VM {name} is not a directory")


class GuestAgents(Protocol):
    """What an agent in a guest makes possible; a part of ``Backend``.

    None of it is ever repeated by a backend. Every method raises BlixardError: NOT_FOUND for an
    unknown uuid; FAILED_PRECONDITION where the guest is off or paused, no agent is connected, or
    the agent refuses; UNAVAILABLE where it does not answer in time, after which the outcome is
    unknown; RESOURCE_EXHAUSTED where too much of this goes on already.

    Closing a generator early, or cancelling, undoes what can be undone: the command is killed,
    the unfinished file is removed.
    """

    def run_in_guest(
        self, uuid: str, command: GuestCommand
    ) -> AsyncGenerator[GuestOutput | GuestExit, None]:
        """Run a command: its output as it comes, then how it ended, once.

        Raises NOT_FOUND, field ``command``, where the guest has no such program, and
        DEADLINE_EXCEEDED after the timeout, when it was killed.
        """
        ...

    async def write_to_guest(
        self, uuid: str, path: str, mode: int, body: AsyncIterator[bytes]
    ) -> GuestFile:
        """Put a file into the guest, whole under its name or not at all.

        A file that is there is replaced. Raises FAILED_PRECONDITION, field ``path``, where the
        guest cannot write there, and what ``body`` raises.
        """
        ...

    def read_from_guest(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """A regular file of the guest: what it is, its bytes, and what it was with its hash.

        What is appended meanwhile is left out. Raises NOT_FOUND, field ``path``, where there is
        none; FAILED_PRECONDITION where it is no regular file, or its content changed meanwhile.
        """
        ...

    async def write_directory(self, uuid: str, path: str, body: AsyncIterator[bytes]) -> GuestFile:
        """Unpack a tar archive in a directory of the guest, once all of it is there; the archive.

        The directory is made where it is missing. Files that are there are replaced, others stay.
        Raises, with field ``directory``: INVALID_ARGUMENT where something else is at the path;
        FAILED_PRECONDITION where it cannot be done, or a directory would replace something else or
        the reverse, and then nothing is changed. And what ``body`` raises.
        """
        ...

    def read_directory(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        """As read_from_guest, of a tar archive of a directory. Its names are the guest's word.

        Raises, with field ``directory``: NOT_FOUND, and INVALID_ARGUMENT where it is none.
        """
        ...
