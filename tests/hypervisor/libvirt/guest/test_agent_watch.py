"""The guest agent watch never blocks its callers and limits the rate of change events."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator

import pytest

from blixard.model.errors import BlixardError, Code

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.libvirt.guest import agent_watch
from blixard.hypervisor.libvirt.guest.agent_watch import NO_AGENT, AgentState, AgentWatch

UUID = "11111111-1111-4111-8111-111111111111"
SECONDS = 60
NO_RESPONSE = BlixardError(Code.UNAVAILABLE, "no answer")


class Guest:
    """A simulated guest for the watch to poll."""

    def __init__(self) -> None:
        self.connected = False
        self.addresses: tuple[str, ...] | BlixardError = ()
        self.polls = 0
        self.hold: asyncio.Event | None = None
        self.changes = asyncio.Queue[str]()
        self.asked = asyncio.Event()

    async def is_connected(self, uuid: str) -> bool:
        self.polls += 1
        return self.connected

    async def get_addresses(self, uuid: str) -> tuple[str, ...]:
        self.asked.set()
        if self.hold is not None:
            await self.hold.wait()
        if isinstance(self.addresses, BlixardError):
            raise self.addresses
        return self.addresses


@pytest.fixture
def guest() -> Guest:
    return Guest()


@pytest.fixture
async def watch(guest: Guest, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[AgentWatch]:
    monkeypatch.setattr(agent_watch, "POLL_SECONDS_MIN", 0.01)
    monkeypatch.setattr(agent_watch, "REFRESH_SECONDS", 0.05)
    monkeypatch.setattr(agent_watch, "INITIAL_POLL_SECONDS", (0.01,))
    watch = AgentWatch(
        connected=guest.is_connected,
        addresses=guest.get_addresses,
        on_change=guest.changes.put_nowait,
    )
    yield watch
    await watch.close()


async def wait_for_change(guest: Guest) -> None:
    async with asyncio.timeout(SECONDS):
        assert await guest.changes.get() == UUID


async def test_agent_connect_and_disconnect_are_reported(guest: Guest, watch: AgentWatch) -> None:
    assert watch.state(UUID, active=True) == NO_AGENT
    guest.connected, guest.addresses = True, ("192.0.2.1",)
    watch.wake(UUID)
    await wait_for_change(guest)
    assert watch.state(UUID, active=True) == AgentState(True, ("192.0.2.1",))
    guest.connected = False
    watch.wake(UUID)
    await wait_for_change(guest)
    assert watch.state(UUID, active=True) == NO_AGENT


async def test_a_new_address_is_found_without_an_event(guest: Guest, watch: AgentWatch) -> None:
    guest.connected = True
    watch.state(UUID, active=True)
    await wait_for_change(guest)
    for address in ("192.0.2.1", "192.0.2.2"):
        guest.addresses = (address,)
        await wait_for_change(guest)
        assert watch.state(UUID, active=True).addresses == (address,)


async def test_an_expected_address_is_found_before_the_next_refresh(
    guest: Guest, watch: AgentWatch, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(agent_watch, "REFRESH_SECONDS", 10 * SECONDS)
    guest.connected, guest.addresses = True, ("192.0.2.1",)
    watch.state(UUID, active=True)
    await wait_for_change(guest)
    guest.asked.clear()
    watch.expect_change(UUID)
    await guest.asked.wait()
    guest.addresses = ("192.0.2.2",)  # The lease arrives after the first poll.
    await wait_for_change(guest)
    assert watch.state(UUID, active=True).addresses == guest.addresses


async def test_hung_agent_does_not_block_callers(guest: Guest, watch: AgentWatch) -> None:
    guest.connected, guest.hold = True, asyncio.Event()
    watch.state(UUID, active=True)
    async with asyncio.timeout(SECONDS):
        await guest.asked.wait()
    assert watch.state(UUID, active=True) == NO_AGENT
    guest.addresses = NO_RESPONSE
    guest.hold.set()
    await wait_for_change(guest)
    assert watch.state(UUID, active=True) == AgentState(True, ())


async def test_last_addresses_are_kept_while_the_agent_is_unresponsive(
    guest: Guest, watch: AgentWatch
) -> None:
    guest.connected, guest.addresses = True, ("192.0.2.1",)
    watch.state(UUID, active=True)
    await wait_for_change(guest)
    guest.addresses = NO_RESPONSE
    polls = guest.polls
    async with asyncio.timeout(SECONDS):
        while guest.polls < polls + 3:
            await asyncio.sleep(0.01)
    assert watch.state(UUID, active=True) == AgentState(True, ("192.0.2.1",))
    assert guest.changes.empty()


async def test_stopped_guest_is_not_watched(guest: Guest, watch: AgentWatch) -> None:
    guest.connected = True
    watch.state(UUID, active=True)
    await wait_for_change(guest)
    assert watch.state(UUID, active=False) == NO_AGENT
    polls = guest.polls
    watch.wake(UUID)
    watch.wake_all()
    await asyncio.sleep(0.1)
    assert guest.polls == polls


async def test_flapping_agent_is_polled_with_backoff(
    guest: Guest, watch: AgentWatch, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(agent_watch, "REFRESH_SECONDS", 60.0)
    loop = asyncio.get_running_loop()
    started = loop.time()
    watch.state(UUID, active=True)
    for _ in range(60):
        guest.connected = not guest.connected
        watch.wake(UUID)
        await asyncio.sleep(0.01)
    # Each change doubles the delay, so 0.6 s covers delays of 0.02 + 0.04 + ... + 0.32 s.
    pauses = math.log2(1 + (loop.time() - started) / 0.02)
    assert guest.changes.qsize() <= 2 + pauses
