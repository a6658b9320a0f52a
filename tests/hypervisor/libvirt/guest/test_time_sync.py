"""Synchronizing a guest's clock after a pause, a managed save or a snapshot revert."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterator

import pytest

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.libvirt.guest import time_sync
from blixard.hypervisor.libvirt.guest.time_sync import GuestClockSync
from blixard.hypervisor.qga.session import AgentRefusedError
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.agent_guests import AgentGuest, RealGuest
from tests.hypervisor.hosts import virsh

SECONDS = 180
UUID = "11111111-1111-4111-8111-111111111111"
NOT_CONNECTED = BlixardError(Code.FAILED_PRECONDITION, "no agent is connected", field="agent")


class Guest:
    """A guest whose agent returns or raises each of `answers` in turn."""

    def __init__(self, *answers: BlixardError | float) -> None:
        self.answers = list(answers)
        self.asked = asyncio.Queue[None]()
        self.host_clock_is_right = True
        self.clocks = GuestClockSync(self.sync, lambda: self.host_clock_is_right)

    async def sync(self, uuid: str) -> float:
        self.asked.put_nowait(None)
        answer = self.answers.pop(0)
        if isinstance(answer, BlixardError):
            raise answer
        return answer

    async def was_asked(self) -> None:
        async with asyncio.timeout(SECONDS):
            await self.asked.get()


async def test_sync_is_retried_when_the_agent_connects():
    guest = Guest(NOT_CONNECTED, NOT_CONNECTED, 60.0)
    guest.clocks.wake(UUID)  # no sync is pending yet
    guest.clocks.on_running(UUID, restored=True)
    await guest.was_asked()
    for _ in range(2):
        guest.clocks.wake(UUID)
        await guest.was_asked()
    guest.clocks.wake(UUID)
    guest.answers.append(0.0)
    guest.clocks.on_running(UUID, restored=True)
    await guest.was_asked()
    await guest.clocks.close()
    assert guest.asked.empty()


async def test_rejection_is_final_and_waiting_for_the_agent_times_out(
    monkeypatch: pytest.MonkeyPatch,
):
    monkeypatch.setattr(time_sync, "AGENT_TIMEOUT_SECONDS", 0.01)
    guest = Guest(AgentRefusedError("web1", "guest-set-time", "no"), NOT_CONNECTED, NOT_CONNECTED)
    guest.clocks.on_running(UUID, restored=True)
    await guest.was_asked()
    guest.clocks.on_running(UUID, restored=True)
    await guest.was_asked()
    async with asyncio.timeout(SECONDS):
        while guest.clocks._tasks:
            await asyncio.sleep(0)
    assert len(guest.answers) == 1


async def test_clock_is_synced_after_a_pause_but_not_after_a_boot():
    guest = Guest(0.0)
    guest.clocks.on_running(UUID, restored=False)
    guest.clocks.on_paused(UUID)
    guest.clocks.on_running(UUID, restored=False)
    await guest.was_asked()
    guest.clocks.on_running(UUID, restored=False)
    await guest.clocks.close()
    assert guest.asked.empty()


async def test_a_host_with_a_wrong_clock_sets_no_guest_clock():
    guest = Guest(21_600.0)
    guest.host_clock_is_right = False
    guest.clocks.on_running(UUID, restored=True)
    await asyncio.gather(*guest.clocks._tasks.values())
    assert guest.asked.empty()


@pytest.fixture(scope="module")
def real_guest() -> Iterator[RealGuest]:
    guest = RealGuest()
    try:
        asyncio.run(guest.boot())
        yield guest
    finally:
        asyncio.run(guest.remove())


@pytest.fixture
async def agent_guest(real_guest: RealGuest) -> AsyncIterator[AgentGuest]:
    async with real_guest.connect() as agent_guest:
        yield agent_guest


async def pause(agent_guest: AgentGuest) -> None:
    await agent_guest.backend.pause(agent_guest.uuid)
    await agent_guest.backend.observe(agent_guest.uuid)  # the node observes the pause event
    await agent_guest.backend.resume(agent_guest.uuid)


async def managed_save(agent_guest: AgentGuest) -> None:
    await asyncio.to_thread(virsh, "managedsave", agent_guest.uuid)
    await agent_guest.backend.start(agent_guest.uuid)


async def snapshot(agent_guest: AgentGuest) -> None:
    await agent_guest.backend.snapshot_create(agent_guest.uuid, "before", "")
    await agent_guest.backend.snapshot_revert(agent_guest.uuid, "before")


@pytest.mark.libvirt
@pytest.mark.slow
@pytest.mark.parametrize("suspend", [pause, managed_save, snapshot])
async def test_resumed_guest_has_the_correct_time(agent_guest: AgentGuest, suspend):
    """The clock is set back by an hour, as if the guest had been suspended that long."""
    assert (await agent_guest.run("date", "-u", "-s", f"@{int(time.time()) - 3600}")).code == 0
    await suspend(agent_guest)
    async with asyncio.timeout(SECONDS):
        while abs(await clock(agent_guest) - time.time()) > 1800:
            await asyncio.sleep(0.2)  # setting the clock causes no event, so poll


async def clock(agent_guest: AgentGuest) -> float:
    """Return the guest's time, or 0 while its agent is not connected."""
    try:
        return float((await agent_guest.run("date", "+%s")).stdout)
    except BlixardError:
        return 0.0
