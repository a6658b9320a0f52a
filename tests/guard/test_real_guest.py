"""The program blixard-guard with a real guest under libvirt, and without a watchdog."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from blixard.daemon.host.facts import boot_id
from blixard.guard.files import GuardFiles, boottime
from blixard.guard.messages import Instructions, Status
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.libvirt.domain.process import is_stopped_by_signal
from blixard.model.errors import BlixardError, Reason
from tests.hypervisor.agent_guests import RealGuest, wait_for_observation
from tests.support.vm.guard import stand_in_guests
from tests.support.waiting import wait_until

SECONDS = 180


class GuardProgram:
    def __init__(self, run_dir: Path) -> None:
        self._files = GuardFiles(run_dir, boot_id())
        self._serial = 0
        self.command = (sys.executable, "-m", "blixard.daemon.ha.guard_main", "--run-dir", run_dir)
        self.process = subprocess.Popen(self.command)

    def instruct(self, lease_seconds: float, **guests: frozenset[str]) -> None:
        """Write instructions, and wait until the guard enforces them."""
        self._serial += 1
        self._files.write_instructions(
            Instructions(serial=self._serial, deadline=boottime() + lease_seconds, **guests)
        )
        self.wait_for(lambda status: status.serial == self._serial)

    def wait_for(self, condition: Callable[[Status], bool]) -> None:
        wait_until(lambda: condition(self._files.read_status() or Status()), seconds=SECONDS)


@pytest.fixture
def guard(tmp_path: Path) -> Iterator[GuardProgram]:
    guard = GuardProgram(tmp_path)
    yield guard
    guard.process.kill()
    guard.process.wait()


def test_stopping_guard_asks_for_disarming_and_a_second_guard_is_refused(
    guard: GuardProgram, tmp_path: Path
) -> None:
    with stand_in_guests(tmp_path) as start_guest:
        guest = start_guest()
        guard.instruct(3600, guarded=frozenset({guest.uuid}))
        second = subprocess.run(guard.command, capture_output=True, text=True, check=False)
        assert "another guard is already using" in second.stderr
        guard.process.terminate()
        guard.wait_for(lambda status: status.stopping)
        assert guard.process.poll() is None
        guard.instruct(3600)
        assert guard.process.wait() == 0
        assert not guest.is_stopped


def test_guard_locks_its_memory(guard: GuardProgram) -> None:
    for _ in range(2):  # the first check precedes the lock
        guard.instruct(3600)
    status = Path(f"/proc/{guard.process.pid}/status").read_text()
    assert int(status.partition("VmLck:")[2].split()[0]) > 0


@pytest.fixture
def real_guest() -> Iterator[RealGuest]:
    pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")
    guest = RealGuest()
    try:
        asyncio.run(guest.boot())
        yield guest
    finally:
        asyncio.run(guest.remove())


@pytest.mark.libvirt
@pytest.mark.slow
@pytest.mark.long
async def test_real_guest_is_thawed_with_its_memory_and_later_killed(
    guard: GuardProgram, real_guest: RealGuest
) -> None:
    async with real_guest.connect() as guest, asyncio.timeout(3 * SECONDS):
        backend, uuids = guest.backend, frozenset({guest.uuid})
        observed = await backend.observe(guest.uuid)
        assert observed is not None and observed.pid is not None
        # The clock is set back by an hour, as if the guest had been frozen that long.
        assert (await guest.run("date", "-s", f"@{int(time.time()) - 3600}")).code == 0
        note = "mkdir /ram && mount -t tmpfs ram /ram && echo kept >/ram/note"
        assert (await guest.run("sh", "-c", note)).code == 0

        await asyncio.to_thread(guard.instruct, -1, guarded=uuids)
        assert is_stopped_by_signal(observed.pid)
        backend.set_fenced(uuids)
        calls = (backend.observe, backend.pause, backend.start, backend.console, backend.display)
        for call in (*calls, lambda uuid: guest.run("true")):
            with pytest.raises(BlixardError) as caught:
                await call(guest.uuid)
            assert caught.value.reason == Reason.GUEST_FENCED

        await asyncio.to_thread(guard.instruct, 3600, guarded=uuids)
        backend.set_fenced(frozenset())
        assert (await guest.run("cat", "/ram/note")).stdout == b"kept\n"
        while abs(float((await guest.run("date", "+%s")).stdout) - time.time()) > 1800:
            await asyncio.sleep(0.2)  # setting the clock causes no event, so poll

        await asyncio.to_thread(guard.instruct, 3600, lost=uuids)
        await wait_for_observation(
            guest, lambda seen: seen is not None and seen.state is DomainState.FAILED
        )
