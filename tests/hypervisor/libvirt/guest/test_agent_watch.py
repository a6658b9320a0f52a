"""What is known of guests' agents: never waited for, never a stream of changes."""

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
SILENT = BlixardError(Code.UNAVAILABLE, "no answer")


class Guest:
    """What the watch finds."""

    def __init__(self) -> None:
        self.connected = False
        self.addresses: tuple[str, ...] | BlixardError = ()
        self.looks = 0
        self.hold: asyncio.Event | None = None
        self.changes = asyncio.Queue[str]()
        self.asked = asyncio.Event()

    async def is_connected(self, uuid: str) -> bool:
        self.looks += 1
        return self.connected

    async def tell(self, uuid: str) -> tuple[str, ...]:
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
        connected=guest.is_connected, addresses=guest.tell, on_change=guest.changes.put_nowait
    )
    yield watch
    await watch.close()


async def changed(guest: Guest) -> None:
    async with asyncio.timeout(SECONDS):
        assert await guest.changes.get() == UUID


async def test_an_agent_that_comes_is_told_of(guest: Guest, watch: AgentWatch) -> None:
    assert watch.state(UUID, active=True) == NO_AGENT
    guest.connected, guest.addresses = True, ("192.0.2.1",)
    watch.wake(UUID)
    await changed(guest)
    assert watch.state(UUID, active=True) == AgentState(True, ("192.0.2.1",))
    guest.connected = False
    watch.wake(UUID)
    await changed(guest)
    assert watch.state(UUID, active=True) == NO_AGENT


async def test_a_new_address_is_found_without_an_event(guest: Guest, watch: AgentWatch) -> None:
    guest.connected = True
    watch.state(UUID, active=True)
    await changed(guest)
    for address in ("192.0.2.1", "192.0.2.2"):
        guest.addresses = (address,)
        await changed(guest)
        assert watch.state(UUID, active=True).addresses == (address,)


async def test_an_agent_that_hangs_holds_nobody_up(guest: Guest, watch: AgentWatch) -> None:
    guest.connected, guest.hold = True, asyncio.Event()
    watch.state(UUID, active=True)
    async with asyncio.timeout(SECONDS):
        await guest.asked.wait()
    assert watch.state(UUID, active=True) == NO_AGENT
    guest.addresses = SILENT
    guest.hold.set()
    await changed(guest)
    assert watch.state(UUID, active=True) == AgentState(True, ())


async def test_what_an_agent_said_last_outlasts_its_silence(
    guest: Guest, watch: AgentWatch
) -> None:
    guest.connected, guest.addresses = True, ("192.0.2.1",)
    watch.state(UUID, active=True)
    await changed(guest)
    guest.addresses = SILENT
    looks = guest.looks
    async with asyncio.timeout(SECONDS):
        while guest.looks < looks + 3:
            await asyncio.sleep(0.01)
    assert watch.state(UUID, active=True) == AgentState(True, ("192.0.2.1",))
    assert guest.changes.empty()


async def test_a_guest_that_is_off_is_not_watched(guest: Guest, watch: AgentWatch) -> None:
    guest.connected = True
    watch.state(UUID, active=True)
    await changed(guest)
    assert watch.state(UUID, active=False) == NO_AGENT
    looks = guest.looks
    watch.wake(UUID)
    watch.wake_all()
    await asyncio.sleep(0.1)
    assert guest.looks == looks


async def test_a_guest_that_comes_and_goes_without_end_is_looked_at_ever_less(
    guest: Guest, watch: AgentWatch, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(agent_watch, "REFRESH_SECONDS", 60.0)
    loop = asyncio.get_running_loop()
    began = loop.time()
    watch.state(UUID, active=True)
    for _ in range(60):
        guest.connected = not guest.connected
        watch.wake(UUID)
        await asyncio.sleep(0.01)
    # Each change doubles the pause: 0.6 s have room for 0.02 + 0.04 + ... + 0.32 s of them.
    pauses = math.log2(1 + (loop.time() - began) / 0.02)
    assert guest.changes.qsize() <= 2 + pauses
