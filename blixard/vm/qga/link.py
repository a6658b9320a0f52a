"""One conversation with a QEMU guest agent, and what its commands look like.

Source: qga/qapi-schema.json of QEMU (guest-exec, guest-exec-status, guest-file-*).
"""

from __future__ import annotations

import asyncio
import base64
import binascii
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Protocol, TypeVar

import msgspec

from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

REASON_CHARACTERS_MAX = 300

MESSAGE_BYTES_MAX = 128 * 1024
"""Longest message to an agent. libvirt corrupts one that does not fit into the buffer of a Unix
socket (208 KiB) at once: it begins it anew where the buffer was full (seen with 9.0)."""

PIECE_BYTES = 48 * 1024
"""How much of a file goes into one message; base64 makes it a third longer."""

THAW_SECONDS = 30.0
"""How long a question waits for a guest whose file systems are frozen, as for a checkpoint."""
_FROZEN = "the agent is in frozen state"


class Link(Protocol):
    """Asks one guest's agent, one question at a time."""

    @property
    def name(self) -> str:
        """The VM's name, for messages."""
        ...

    async def ask(self, command: str, arguments: Mapping[str, Any], answer: type[T]) -> T:
        """The agent's answer to one of its commands, checked to be an `answer`.

        Raises Refused where the agent answers with an error, FAILED_PRECONDITION where it cannot
        be asked or answers nonsense, UNAVAILABLE where it does not answer in time. A link whose
        agent did not answer once says so of every further question, at once.
        """
        ...


class Refused(BlixardError):
    """The agent answered that it will not, or cannot; `reason` is what it said."""

    def __init__(self, name: str, command: str, reason: str) -> None:
        self.reason = told(reason)
        hint = ""
        if _FROZEN in reason:
            hint = "; whoever has frozen the guest's file systems has not thawed them"
        elif "has not been found" in reason or "disabled" in reason:
            hint = (
                "; the guest's configuration of qemu-ga may not allow it: see block-rpcs and "
                "allow-rpcs in its /etc/qemu/qemu-ga.conf or /etc/sysconfig/qemu-ga"
            )
        super().__init__(
            Code.FAILED_PRECONDITION,
            f"the guest agent of {name} refused {command}: {self.reason}{hint}",
        )


async def once_thawed(ask: Callable[[], Awaitable[T]]) -> T:
    """The answer, asked for again while the guest is frozen: its agent does nothing meanwhile."""
    now = asyncio.get_running_loop().time
    until = now() + THAW_SECONDS
    while True:
        try:
            return await ask()
        except Refused as refused:
            if _FROZEN not in refused.reason or now() >= until:
                raise
        await asyncio.sleep(0.1)  # an agent announces no thaw


def not_connected(name: str) -> BlixardError:
    """Nobody in the guest has opened the agent's channel."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"no guest agent is connected in VM {name}: install the package qemu-guest-agent in the "
        "guest and start its service; a guest that still boots connects a little later",
        field="agent",
    )


def not_running(name: str) -> BlixardError:
    """The guest executes nothing."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"VM {name} is off or paused: its guest agent answers while it runs",
        field="name",
    )


def silent(name: str, command: str) -> BlixardError:
    """The agent did not answer; whether it will do what it was asked is not known."""
    return BlixardError(
        Code.UNAVAILABLE,
        f"the guest agent of {name} did not answer {command}: it, or the guest, hangs or went "
        "away; what it was asked to do may have been done",
        field="agent",
    )


def nonsense(name: str, command: str) -> BlixardError:
    """The agent answered what no agent would."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"the guest agent of {name} gave an answer to {command} that is none",
        field="agent",
    )


def parsed(name: str, command: str, text: str, answer: type[T]) -> T:
    """The value in an agent's reply; raises FAILED_PRECONDITION where it is no such thing."""
    try:
        reply = msgspec.json.decode(text, type=dict[str, msgspec.Raw])
        return msgspec.json.decode(reply["return"], type=answer)
    except (msgspec.DecodeError, KeyError, RecursionError) as error:
        raise nonsense(name, command) from error


def told(text: str) -> str:
    """What a guest said, fit for a message: printable, on one line, and cut where it is long."""
    cleaned = "".join(letter if letter.isprintable() else " " for letter in text[:2000])
    return " ".join(cleaned.split())[:REASON_CHARACTERS_MAX]


class Started(msgspec.Struct, frozen=True):
    """The answer to guest-exec."""

    pid: int


class Status(msgspec.Struct, frozen=True, rename="kebab"):
    """The answer to guest-exec-status; the captured output is base64."""

    exited: bool
    exitcode: int = 0
    signal: int = 0
    out_data: str = ""
    err_data: str = ""


class Read(msgspec.Struct, frozen=True, rename="kebab"):
    """The answer to guest-file-read."""

    count: int
    buf_b64: str
    eof: bool


class Written(msgspec.Struct, frozen=True):
    """The answer to guest-file-write."""

    count: int


def decoded(link: Link, command: str, text: str, limit: int) -> bytes:
    """The bytes of a base64 text; nonsense where it is none, or longer than `limit` bytes."""
    try:
        data = base64.b64decode(text, validate=True)
    except (binascii.Error, ValueError) as error:
        raise nonsense(link.name, command) from error
    if len(data) > limit:
        raise nonsense(link.name, command)
    return data


def encoded(data: bytes) -> str:
    """Bytes as the agent takes them."""
    return base64.b64encode(data).decode()
