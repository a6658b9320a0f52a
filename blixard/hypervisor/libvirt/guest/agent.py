"""Calls guest agents through libvirt, with timeouts, concurrency limits and isolation.

A call to an unresponsive agent occupies a libvirtd worker until it times out. Agent calls therefore
never use the backend's main connection. Each session has its own connection and thread, and only a
few sessions may wait for a reply at once.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, TypeVar
from weakref import WeakValueDictionary

import libvirt
import libvirt_qemu
import structlog

from blixard.aiokit.call_threads import CallThreads
from blixard.hypervisor.libvirt.connection.errors import RETRY_AFTER_SECONDS, translate
from blixard.hypervisor.libvirt.connection.event_loop import ensure_event_loop
from blixard.hypervisor.libvirt.connection.main import KEEPALIVE_COUNT, KEEPALIVE_SECONDS
from blixard.hypervisor.libvirt.connection.timeouts import await_call
from blixard.hypervisor.libvirt.definitions import is_qemu_busy
from blixard.hypervisor.libvirt.domain.lookup import require_managed
from blixard.hypervisor.libvirt.xml.domain import agent_state, read_definition
from blixard.hypervisor.networks.agent_addresses import valid_addresses
from blixard.hypervisor.qga.interfaces import INTERFACES_COMMAND, Interface, nic_addresses
from blixard.hypervisor.qga.session import (
    MESSAGE_BYTES_MAX,
    AgentRefusedError,
    not_connected_error,
    not_running_error,
    parse_reply,
    retry_while_frozen,
    timeout_error,
)
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

REPLY_TIMEOUT_SECONDS = 10
"""Timeout for one agent reply. A program that the agent has started may run for longer."""

ADDRESSES_TIMEOUT_SECONDS = 5
CONCURRENT_CALLS_MAX = 6
"""Maximum concurrent agent calls, because libvirtd has 20 workers for all of its clients."""

SESSIONS_MAX = 32
SESSIONS_PER_GUEST_MAX = 8

# Error codes from virterror.h of libvirt 11. They are defined here because libvirt 9.0 lacks them.
AGENT_COMMAND_TIMEOUT = 112
AGENT_COMMAND_FAILED = 113

UNRESPONSIVE_CODES = {
    libvirt.VIR_ERR_AGENT_UNRESPONSIVE,
    libvirt.VIR_ERR_OPERATION_TIMEOUT,
    AGENT_COMMAND_TIMEOUT,
}
"""Error codes for an agent that timed out or disconnected before replying."""

_log = structlog.get_logger(__name__)


def encode_command(command: str, arguments: Mapping[str, Any]) -> str:
    """Encode an agent command as JSON. No I/O. Raises INVALID_ARGUMENT if it is too long.

    Non-ASCII characters are escaped, because libvirt 11.3 rejects them otherwise. Escaping can
    triple their size. A message that is too long when escaped is sent unescaped, which works with
    older versions of libvirt.
    """
    request = {"execute": command} | ({"arguments": dict(arguments)} if arguments else {})
    text = json.dumps(request)
    if len(text) > MESSAGE_BYTES_MAX:
        text = json.dumps(request, ensure_ascii=False)
    if len(text.encode()) > MESSAGE_BYTES_MAX:
        raise BlixardError(
            Code.INVALID_ARGUMENT,
            f"the guest agent message is too long ({len(text)} characters)",
            field="command",
        )
    return text


def rejection_message(error: libvirt.libvirtError, command: str) -> str | None:
    """Return the agent's message if the agent rejected the command; None for other errors.

    libvirt 9.0 has no error code for this, only the localized text "unable to execute QEMU agent
    command 'guest-exec': ...". Every translation has the command and a colon before the agent's
    message.
    """
    if error.get_error_code() not in {libvirt.VIR_ERR_INTERNAL_ERROR, AGENT_COMMAND_FAILED}:
        return None
    text = str(error)
    match = re.search(rf"\W{re.escape(command)}\W[^:\uff1a]*[:\uff1a] ?(.*)", text, re.DOTALL)
    if match is not None:
        return match[1]
    return text if error.get_error_code() == AGENT_COMMAND_FAILED else None


class AgentLimiter:
    """Limits concurrent agent calls: a few in total, and one per guest.

    Without the per-guest limit, libvirt would queue a guest's calls itself, and each queued call
    would occupy a libvirtd worker.
    """

    def __init__(self) -> None:
        self._call_slots = asyncio.Semaphore(CONCURRENT_CALLS_MAX)
        # A lock is kept only while a task holds it or waits for it.
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._session_counts: Counter[str] = Counter()

    @asynccontextmanager
    async def call_slot(self, uuid: str) -> AsyncIterator[None]:
        """Acquire the right to send one command to the guest's agent."""
        lock = self._locks.setdefault(uuid, asyncio.Lock())
        async with lock, self._call_slots:
            yield

    @asynccontextmanager
    async def session_slot(self, uuid: str) -> AsyncIterator[None]:
        """Reserve a session slot. Raises RESOURCE_EXHAUSTED if there are too many sessions."""
        if (
            self._session_counts.total() >= SESSIONS_MAX
            or self._session_counts[uuid] >= SESSIONS_PER_GUEST_MAX
        ):
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                "too many guest commands and file copies are running: the limit is "
                f"{SESSIONS_PER_GUEST_MAX} per guest and {SESSIONS_MAX} per node",
                retry_after=RETRY_AFTER_SECONDS,
            )
        self._session_counts[uuid] += 1
        try:
            yield
        finally:
            self._session_counts[uuid] -= 1
            if not self._session_counts[uuid]:
                del self._session_counts[uuid]


class LibvirtAgentSession:
    """An `AgentSession` with one domain's guest agent. Call `close` even if `open` failed.

    :param timeout_seconds: the timeout for calls to libvirtd itself.
    """

    def __init__(
        self, uri: str, uuid: str, limiter: AgentLimiter, *, timeout_seconds: float
    ) -> None:
        self._uri = uri
        self._uuid = uuid
        self._limiter = limiter
        self._timeout_seconds = timeout_seconds
        self._thread = CallThreads("libvirt-agent", 1)
        self._lost_error: BlixardError | None = None
        self._has_replied = False
        # Accessed only from the session's thread.
        self._connect: Any = None
        self._domain: Any = None
        self.name = uuid

    async def open(self, owner: str) -> None:
        """Connect. Raises NOT_FOUND, or UNAVAILABLE if libvirtd does not respond."""
        self.name = await self._call("reach the guest agent", partial(self._open, owner), 0)

    async def execute(self, command: str, arguments: Mapping[str, Any], reply_type: type[T]) -> T:
        """Implement AgentSession.execute."""
        if self._lost_error is not None:
            raise self._lost_error
        text = encode_command(command, arguments)

        async def call_in_slot() -> T:
            async with self._limiter.call_slot(self._uuid):
                work = partial(self._execute, command, text, reply_type)
                return await self._call(command, work, REPLY_TIMEOUT_SECONDS)

        try:
            return await retry_while_frozen(call_in_slot)
        except BlixardError as error:
            if error.code is Code.UNAVAILABLE:
                self._lost_error = error
            raise

    async def addresses(self) -> tuple[str, ...]:
        """Return the guest's IP addresses. Raises as `execute` does."""
        async with self._limiter.call_slot(self._uuid):
            return await self._call(
                "query the IP addresses", self._query_addresses, ADDRESSES_TIMEOUT_SECONDS
            )

    async def close(self) -> None:
        """Close the connection and stop the thread."""
        try:
            await self._call("close the guest agent connection", self._disconnect, 0)
        except BlixardError as error:
            _log.warning("failed to close the guest agent connection of %s: %s", self.name, error)
        finally:
            self._thread.stop()

    async def _call(self, operation: str, function: Callable[[], T], seconds: float) -> T:
        """Run `function` in the session's thread.

        `seconds` is added to the session's timeout, to allow for the guest's reply.
        """
        return await await_call(
            self._thread.submit(function),
            uri=self._uri,
            operation=f"{operation} of domain {self._uuid}",
            timeout_seconds=self._timeout_seconds + seconds,
        )

    def _open(self, owner: str) -> str:
        ensure_event_loop()
        self._connect = libvirt.open(self._uri)
        self._connect.setKeepAlive(KEEPALIVE_SECONDS, KEEPALIVE_COUNT)
        self._domain = require_managed(self._connect, uuid=self._uuid, owner=owner)
        name: str = self._domain.name()
        return name

    def _execute(self, command: str, text: str, reply_type: type[T]) -> T:
        try:
            reply = libvirt_qemu.qemuAgentCommand(self._domain, text, REPLY_TIMEOUT_SECONDS, 0)
        except libvirt.libvirtError as error:
            raise self._translate_error(error, command) from error
        self._has_replied = True
        return parse_reply(self.name, command, reply, reply_type)

    def _query_addresses(self) -> tuple[str, ...]:
        # Pass a timeout with this call instead of lowering the domain's agent timeout, which
        # applies to all clients. If that timeout were lowered, a backup program's thaw command
        # could time out and leave the guest's file systems frozen.
        try:
            reply = libvirt_qemu.qemuAgentCommand(
                self._domain, f'{{"execute": "{INTERFACES_COMMAND}"}}', ADDRESSES_TIMEOUT_SECONDS, 0
            )
            definition = read_definition(self._domain.XMLDesc())
        except libvirt.libvirtError as error:
            raise self._translate_error(error, INTERFACES_COMMAND) from error
        macs = {nic.mac for nic in definition.nics} if definition else set()
        interfaces = parse_reply(self.name, INTERFACES_COMMAND, reply, list[Interface])
        return valid_addresses(nic_addresses(interfaces, macs))

    def _translate_error(self, error: libvirt.libvirtError, command: str) -> BlixardError:
        code = error.get_error_code()
        if (reason := rejection_message(error, command)) is not None:
            return AgentRefusedError(self.name, command, reason)
        if code == libvirt.VIR_ERR_OPERATION_INVALID:
            return not_running_error(self.name)
        if code in UNRESPONSIVE_CODES:
            return (
                timeout_error(self.name, command)
                if self._was_agent_connected()
                else not_connected_error(self.name)
            )
        return translate(error, f"send {command} to the guest agent of {self.name}")

    def _was_agent_connected(self) -> bool:
        """Return whether an agent was connected when the command was sent."""
        # If the agent has replied earlier in this session, or if QEMU hangs, assume that the agent
        # was connected and stopped responding during the command.
        return (
            self._has_replied
            or is_qemu_busy(self._domain)
            or agent_state(self._domain.XMLDesc()) == "connected"
        )

    def _disconnect(self) -> None:
        connect, self._connect, self._domain = self._connect, None, None
        if connect is not None:
            connect.close()
