"""What Raft and images ask of a transport: lines to other members, which carry frames both ways and
go on."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Protocol

MESSAGES = "Messages"
PROPOSE = "Propose"
SNAPSHOT = "Snapshot"
FOLLOW = "Follow"
READ_INDEX = "ReadIndex"
IMAGE = "Image"
STANDBY = "Standby"
PURPOSES = (MESSAGES, PROPOSE, SNAPSHOT, FOLLOW, READ_INDEX, IMAGE, STANDBY)
"""What a line is for. A member has one of each kind to another one, but any number for images
and standby copies."""

ACCEPTED = b""
"""An answer's first frame: the caller is let in, and what it sent on an earlier line is dealt with.
Also the last one to messages: all of them are handed on."""


class Line(Protocol):
    """One line. Close it in any case."""

    @property
    def target(self) -> str:
        """Where it leads, for people."""
        ...

    @property
    def old(self) -> bool:
        """Whether there is a better way now: finish, and open another line."""
        ...

    async def accepted(self) -> None:
        """Wait until the other side lets this node in. :raises BlixardError: why it does not."""
        ...

    async def read(self) -> bytes:
        """The next frame. :raises BlixardError: why there is none."""
        ...

    async def write(self, frame: bytes) -> None:
        """Send a frame; returns when there is room for another. :raises BlixardError: if not."""
        ...

    def check(self) -> None:
        """:raises BlixardError: why the line has ended, if it has."""
        ...

    async def finish(self) -> None:
        """Send no more, and wait until the other side has read everything."""
        ...

    def close(self) -> None:
        """End it."""
        ...


class Lines(Protocol):
    """Lines to members, by their numbers."""

    def open(self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None) -> Line:
        """A line, on which nothing has been sent yet.

        :param on_end: called when it has ended, by whichever side.
        :raises BlixardError: UNAVAILABLE where the member's address is not known.
        """
        ...

    def revive(self, member: int, purpose: str) -> None:
        """Try a way that has failed again next time, not when its own time has come."""
        ...


Answers = Callable[[int, AsyncIterator[bytes]], AsyncGenerator[bytes, None]]
"""From the number of a member, and what it sends, to what it is answered."""

Write = Callable[[bytes], Awaitable[None]]
Answer = Callable[[int, str, str, AsyncIterator[bytes], Write], Awaitable[None]]
"""The other end of a line, until it ends: gets the member's number, the purpose, the member's
address, what it sends, and what sends it the answers, ACCEPTED first.

:raises BlixardError: why it ends.
"""
