"""Defines a session with a QEMU guest agent, and the agent's replies and errors.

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
"""Maximum size of a message to an agent.

libvirt corrupts a message that does not fit into the Unix socket buffer (208 KiB): when the buffer
is full, it resends the message from the start (seen with 9.0).
"""

PIECE_BYTES = 48 * 1024
"""The number of a file's bytes in one message. Base64 makes the message a third larger."""

THAW_SECONDS = 30.0
"""How long a command waits while the guest's file systems are frozen, such as for a backup."""
_FROZEN_TEXT = "the agent is in frozen state"


class AgentSession(Protocol):
    """Sends commands to one guest agent, one at a time."""

    @property
    def name(self) -> str:
        """The VM's name, for messages."""

    async def execute(self, command: str, arguments: Mapping[str, Any], reply_type: type[T]) -> T:
        """Send a command and return the reply, validated as type `reply_type`.

        Raises AgentRefusedError if the agent returns an error, FAILED_PRECONDITION if the agent is
        unreachable or the reply is malformed, and UNAVAILABLE on a timeout. After one timeout, all
        further commands in the session fail immediately in the same way.
        """


class AgentRefusedError(BlixardError):
    """The agent returned an error. `agent_message` is the agent's sanitized message."""

    def __init__(self, name: str, command: str, agent_message: str) -> None:
        self.agent_message = sanitize(agent_message)
        hint = ""
        if _FROZEN_TEXT in agent_message:
            hint = "; the guest's file systems were frozen and have not been thawed"
        elif "has not been found" in agent_message or "disabled" in agent_message:
            hint = (
                "; the guest's qemu-ga configuration may not allow the command: see block-rpcs "
                "and allow-rpcs in the guest's /etc/qemu/qemu-ga.conf or /etc/sysconfig/qemu-ga"
            )
        super().__init__(
            Code.FAILED_PRECONDITION,
            f"the guest agent of {name} refused {command}: {self.agent_message}{hint}",
        )


async def retry_while_frozen(call: Callable[[], Awaitable[T]]) -> T:
    """Call `call`, retrying while the agent rejects commands during a file system freeze."""
    now = asyncio.get_running_loop().time
    deadline = now() + THAW_SECONDS
    while True:
        try:
            return await call()
        except AgentRefusedError as refused:
            if _FROZEN_TEXT not in refused.agent_message or now() >= deadline:
                raise
        await asyncio.sleep(0.1)  # the agent sends no event on thaw


def not_connected_error(name: str) -> BlixardError:
    """Return the error for a guest in which no agent has opened the channel."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"no guest agent is connected in VM {name}: install the package qemu-guest-agent in the "
        "guest and start its service; if the guest is still booting, wait for the agent to connect",
        field="agent",
    )


def not_running_error(name: str) -> BlixardError:
    """Return the error for a guest that is off or paused."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"VM {name} is stopped or paused: the guest agent is available only while the VM is "
        "running",
        field="name",
    )


def timeout_error(name: str, command: str) -> BlixardError:
    """Return the error for an agent timeout, after which the command's outcome is unknown."""
    return BlixardError(
        Code.UNAVAILABLE,
        f"the guest agent of {name} did not respond to {command}: the agent or the guest is "
        "unresponsive or has stopped; the command may have been executed",
        field="agent",
    )


def malformed_reply_error(name: str, command: str) -> BlixardError:
    """Return the error for a malformed reply."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"the guest agent of {name} returned a malformed reply to {command}",
        field="agent",
    )


def parse_reply(name: str, command: str, text: str, reply_type: type[T]) -> T:
    """Return the value in an agent's reply. Raises FAILED_PRECONDITION if it is malformed."""
    try:
        reply = msgspec.json.decode(text, type=dict[str, msgspec.Raw])
        return msgspec.json.decode(reply["return"], type=reply_type)
    except (msgspec.DecodeError, KeyError, RecursionError) as error:
        raise malformed_reply_error(name, command) from error


def sanitize(text: str) -> str:
    """Sanitize text from a guest for a message: printable, on one line, and truncated."""
    cleaned = "".join(character if character.isprintable() else " " for character in text[:2000])
    return " ".join(cleaned.split())[:REASON_CHARACTERS_MAX]


class ExecReply(msgspec.Struct, frozen=True):
    """The answer to guest-exec."""

    pid: int


class ExecStatusReply(msgspec.Struct, frozen=True, rename="kebab"):
    """The answer to guest-exec-status; the captured output is base64."""

    exited: bool
    exitcode: int = 0
    signal: int = 0
    out_data: str = ""
    err_data: str = ""


class FileReadReply(msgspec.Struct, frozen=True, rename="kebab"):
    """The answer to guest-file-read."""

    count: int
    buf_b64: str
    eof: bool


class FileWriteReply(msgspec.Struct, frozen=True):
    """The answer to guest-file-write."""

    count: int


def decode_base64(session: AgentSession, command: str, text: str, limit: int) -> bytes:
    """Decode base64 from the agent.

    Raises FAILED_PRECONDITION if the text is invalid or decodes to more than `limit` bytes.
    """
    try:
        data = base64.b64decode(text, validate=True)
    except (binascii.Error, ValueError) as error:
        raise malformed_reply_error(session.name, command) from error
    if len(data) > limit:
        raise malformed_reply_error(session.name, command)
    return data


def encode_base64(data: bytes) -> str:
    """Encode bytes as base64 for the agent."""
    return base64.b64encode(data).decode()
