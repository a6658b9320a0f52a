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

from blixard.hypervisor.libvirt.connection.errors import RETRY_AFTER_SECONDS, translate
from blixard.hypervisor.libvirt.connection.event_loop import ensure_event_loop
from blixard.hypervisor.libvirt.connection.main import KEEPALIVE_COUNT, KEEPALIVE_SECONDS
from blixard.hypervisor.libvirt.connection.threads import CallThreads
from blixard.hypervisor.libvirt.connection.timeouts import answer_of
from blixard.hypervisor.libvirt.definitions import is_held_up
from blixard.hypervisor.libvirt.domain.lookup import our_domain
from blixard.hypervisor.libvirt.xml.domain import agent_state, read_definition
from blixard.hypervisor.networks.agent_addresses import told_addresses
from blixard.hypervisor.qga.interfaces import INTERFACES, Interface, of_cards
from blixard.hypervisor.qga.link import (
    MESSAGE_BYTES_MAX,
    Refused,
    not_connected,
    not_running,
    once_thawed,
    parsed,
    silent,
)
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

ANSWER_SECONDS = 10
"""Timeout for one agent reply. Programs that the agent has started are not limited by it."""

ADDRESSES_SECONDS = 5
WAITING_MAX = 6
"""Maximum concurrent agent calls, because libvirtd has 20 workers for all of its clients."""

LINKS_MAX = 32
LINKS_PER_GUEST_MAX = 8

# virterror.h of libvirt 11; 9.0 has neither the codes nor their names.
AGENT_COMMAND_TIMEOUT = 112
AGENT_COMMAND_FAILED = 113

AWAY = {
    libvirt.VIR_ERR_AGENT_UNRESPONSIVE,
    libvirt.VIR_ERR_OPERATION_TIMEOUT,
    AGENT_COMMAND_TIMEOUT,
}
"""Error codes for an agent that timed out or disconnected before replying."""

_log = structlog.get_logger(__name__)


def message(command: str, arguments: Mapping[str, Any]) -> str:
    """Encode an agent command as JSON. No I/O. Raises INVALID_ARGUMENT if it is too long.

    Non-ASCII characters are escaped, because libvirt 11.3 rejects them otherwise. Escaping can
    triple their size, so a message that only fits unescaped is sent unescaped, which older versions
    accept.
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


def refusal(error: libvirt.libvirtError, command: str) -> str | None:
    """Return the agent's message if the agent rejected the command; None for other errors.

    libvirt 9.0 has no error code for this, only the localized text "unable to execute QEMU agent
    command 'guest-exec': ...". Every translation has the command and a colon before the agent's
    message.
    """
    if error.get_error_code() not in {libvirt.VIR_ERR_INTERNAL_ERROR, AGENT_COMMAND_FAILED}:
        return None
    text = str(error)
    found = re.search(rf"\W{re.escape(command)}\W[^:\uff1a]*[:\uff1a] ?(.*)", text, re.DOTALL)
    if found is not None:
        return found[1]
    return text if error.get_error_code() == AGENT_COMMAND_FAILED else None


class Turns:
    """Limits concurrent agent calls: a few in total, and one per guest.

    libvirt would also queue the calls for one guest, but each would occupy a libvirtd worker.
    """

    def __init__(self) -> None:
        self._all = asyncio.Semaphore(WAITING_MAX)
        # A lock is kept only while a task holds it or waits for it.
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._links: Counter[str] = Counter()

    @asynccontextmanager
    async def turn(self, uuid: str) -> AsyncIterator[None]:
        """Acquire the right to send one command to the guest's agent."""
        lock = self._locks.setdefault(uuid, asyncio.Lock())
        async with lock, self._all:
            yield

    @asynccontextmanager
    async def link(self, uuid: str) -> AsyncIterator[None]:
        """Reserve a session slot. Raises RESOURCE_EXHAUSTED if there are too many sessions."""
        if self._links.total() >= LINKS_MAX or self._links[uuid] >= LINKS_PER_GUEST_MAX:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                "too many guest commands and file copies are running: the limit is "
                f"{LINKS_PER_GUEST_MAX} per guest and {LINKS_MAX} per node",
                retry_after=RETRY_AFTER_SECONDS,
            )
        self._links[uuid] += 1
        try:
            yield
        finally:
            self._links[uuid] -= 1
            if not self._links[uuid]:
                del self._links[uuid]


class LibvirtLink:
    """A blixard.hypervisor.qga.link.Link to one domain's agent. Call `close` even if `open` failed.

    :param timeout_seconds: the timeout for calls to libvirtd itself.
    """

    def __init__(self, uri: str, uuid: str, turns: Turns, *, timeout_seconds: float) -> None:
        self._uri = uri
        self._uuid = uuid
        self._turns = turns
        self._timeout_seconds = timeout_seconds
        self._thread = CallThreads("libvirt-agent", 1)
        self._lost: BlixardError | None = None
        self._answered = False
        # Accessed only from the link's thread.
        self._connect: Any = None
        self._domain: Any = None
        self.name = uuid

    async def open(self, owner: str) -> None:
        """Connect. Raises NOT_FOUND, or UNAVAILABLE if libvirtd does not respond."""
        self.name = await self._call("reach the guest agent", partial(self._open, owner), 0)

    async def ask(self, command: str, arguments: Mapping[str, Any], answer: type[T]) -> T:
        """Implement Link.ask."""
        if self._lost is not None:
            raise self._lost
        text = message(command, arguments)

        async def in_turn() -> T:
            async with self._turns.turn(self._uuid):
                work = partial(self._ask, command, text, answer)
                return await self._call(command, work, ANSWER_SECONDS)

        try:
            return await once_thawed(in_turn)
        except BlixardError as error:
            if error.code is Code.UNAVAILABLE:
                self._lost = error
            raise

    async def addresses(self) -> tuple[str, ...]:
        """Return the guest's IP addresses. Raises as `ask` does."""
        async with self._turns.turn(self._uuid):
            return await self._call("query the IP addresses", self._addresses, ADDRESSES_SECONDS)

    async def close(self) -> None:
        """Close the connection and stop the thread."""
        try:
            await self._call("close the guest agent connection", self._hang_up, 0)
        except BlixardError as error:
            _log.warning("failed to close the guest agent connection of %s: %s", self.name, error)
        finally:
            self._thread.stop()

    async def _call(self, operation: str, function: Callable[[], T], seconds: float) -> T:
        """Run `function` in the link's thread. `seconds` is the extra time for the guest."""
        return await answer_of(
            self._thread.submit(function),
            uri=self._uri,
            operation=f"{operation} of domain {self._uuid}",
            seconds=self._timeout_seconds + seconds,
        )

    def _open(self, owner: str) -> str:
        ensure_event_loop()
        self._connect = libvirt.open(self._uri)
        self._connect.setKeepAlive(KEEPALIVE_SECONDS, KEEPALIVE_COUNT)
        self._domain = our_domain(self._connect, uuid=self._uuid, owner=owner)
        name: str = self._domain.name()
        return name

    def _ask(self, command: str, text: str, answer: type[T]) -> T:
        try:
            reply = libvirt_qemu.qemuAgentCommand(self._domain, text, ANSWER_SECONDS, 0)
        except libvirt.libvirtError as error:
            raise self._explained(error, command) from error
        self._answered = True
        return parsed(self.name, command, reply, answer)

    def _addresses(self) -> tuple[str, ...]:
        # Use a per-call timeout. The domain's agent timeout applies to all clients, and lowering it
        # could time out a backup program's thaw and leave the guest frozen.
        try:
            reply = libvirt_qemu.qemuAgentCommand(
                self._domain, f'{{"execute": "{INTERFACES}"}}', ADDRESSES_SECONDS, 0
            )
            definition = read_definition(self._domain.XMLDesc())
        except libvirt.libvirtError as error:
            raise self._explained(error, INTERFACES) from error
        macs = {card.mac for card in definition.cards} if definition else set()
        found = parsed(self.name, INTERFACES, reply, list[Interface])
        return told_addresses(of_cards(found, macs))

    def _explained(self, error: libvirt.libvirtError, command: str) -> BlixardError:
        code = error.get_error_code()
        if (reason := refusal(error, command)) is not None:
            return Refused(self.name, command, reason)
        if code == libvirt.VIR_ERR_OPERATION_INVALID:
            return not_running(self.name)
        if code in AWAY:
            return silent(self.name, command) if self._was_there() else not_connected(self.name)
        return translate(error, f"send {command} to the guest agent of {self.name}")

    def _was_there(self) -> bool:
        """Return whether an agent was connected when the command was sent."""
        # An earlier reply or a hung QEMU means that the agent was lost during the command.
        return (
            self._answered
            or is_held_up(self._domain)
            or agent_state(self._domain.XMLDesc()) == "connected"
        )

    def _hang_up(self) -> None:
        connect, self._connect, self._domain = self._connect, None, None
        if connect is not None:
            connect.close()
