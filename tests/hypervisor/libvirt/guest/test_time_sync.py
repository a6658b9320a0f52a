"""The clock of a real guest that stood still, however it came to go on."""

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
from tests.hypervisor.agent_guests import Place, RealGuest
from tests.hypervisor.hosts import virsh

SECONDS = 180
UUID = "11111111-1111-4111-8111-111111111111"
AWAY = BlixardError(Code.FAILED_PRECONDITION, "no agent is connected", field="agent")


class Guest:
    """Its agent answers what `answers` says, one after the other."""

    def __init__(self, *answers: BlixardError | float) -> None:
        self.answers = list(answers)
        self.asked = asyncio.Queue[None]()
        self.host_clock_is_right = True
        self.clocks = GuestClockSync(self.catch_up, lambda: self.host_clock_is_right)

    async def catch_up(self, uuid: str) -> float:
        self.asked.put_nowait(None)
        answer = self.answers.pop(0)
        if isinstance(answer, BlixardError):
            raise answer
        return answer

    async def was_asked(self) -> None:
        async with asyncio.timeout(SECONDS):
            await self.asked.get()


async def test_an_agent_that_is_not_back_yet_is_asked_when_it_comes():
    guest = Guest(AWAY, AWAY, 60.0)
    guest.clocks.wake(UUID)  # nobody waits for it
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


async def test_a_refusal_is_final_and_silence_has_an_end(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(time_sync, "AGENT_TIMEOUT_SECONDS", 0.01)
    guest = Guest(AgentRefusedError("web1", "guest-set-time", "no"), AWAY, AWAY)
    guest.clocks.on_running(UUID, restored=True)
    await guest.was_asked()
    guest.clocks.on_running(UUID, restored=True)
    await guest.was_asked()
    async with asyncio.timeout(SECONDS):
        while guest.clocks._tasks:
            await asyncio.sleep(0)
    assert len(guest.answers) == 1


async def test_a_guest_that_boots_is_left_alone_and_one_that_was_halted_is_not():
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
async def place(real_guest: RealGuest) -> AsyncIterator[Place]:
    async with real_guest.place() as place:
        yield place


async def pause(place: Place) -> None:
    await place.backend.pause(place.uuid)
    await place.backend.observe(place.uuid)  # as its node does, which hears of it
    await place.backend.resume(place.uuid)


async def managed_save(place: Place) -> None:
    await asyncio.to_thread(virsh, "managedsave", place.uuid)
    await place.backend.start(place.uuid)


async def snapshot(place: Place) -> None:
    await place.backend.snapshot_create(place.uuid, "before", "")
    await place.backend.snapshot_revert(place.uuid, "before")


@pytest.mark.libvirt
@pytest.mark.slow
@pytest.mark.parametrize("stand_still", [pause, managed_save, snapshot])
async def test_a_guest_that_goes_on_has_the_time(place: Place, stand_still):
    """An hour behind, as after an hour of standing still."""
    assert (await place.run("date", "-u", "-s", f"@{int(time.time()) - 3600}")).code == 0
    await stand_still(place)
    async with asyncio.timeout(SECONDS):
        while abs(await clock(place) - time.time()) > 1800:
            await asyncio.sleep(0.2)  # nothing tells that a guest's clock was set


async def clock(place: Place) -> float:
    """The guest's time; 0 while its agent is not back."""
    try:
        return float((await place.run("date", "+%s")).stdout)
    except BlixardError:
        return 0.0
