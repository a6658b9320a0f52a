"""The guard with real processes, a manual clock and a stand-in for the watchdog."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from blixard.guard.decision import ProcessState
from blixard.guard.files import GuardFiles
from blixard.guard.messages import Instructions, WatchdogRequest
from blixard.guard.processes import GuestProcess, QemuProcesses, combined_state
from blixard.guard.service import Guard
from tests.support.storage.fuse_mount import fuse_mount, needs_fuse
from tests.support.vm.guard import RecordingWatchdog, StandInGuest, stand_in_guests
from tests.support.waiting import wait_until

WATCHDOG = WatchdogRequest("/dev/stand-in", 15)
StartGuest = Callable[..., StandInGuest]


class DeafProcesses(QemuProcesses):
    """Processes on which signals have no effect."""

    def send(self, process: GuestProcess, signal_number: signal.Signals) -> None:
        pass


class Host:
    def __init__(self, run_dir: Path) -> None:
        self.now = 100.0
        self.files = GuardFiles(run_dir, "boot-1")
        self.watchdog = RecordingWatchdog()
        self.restart_guard()

    def restart_guard(self, processes: QemuProcesses | None = None) -> None:
        self.guard = Guard(
            self.files, processes or QemuProcesses(), self.watchdog, lambda: self.now
        )

    def instruct(
        self,
        *guarded: StandInGuest,
        lost: tuple[StandInGuest, ...] = (),
        shared: tuple[StandInGuest, ...] = (),
    ) -> None:
        """Give the guard a lease of 30 s."""
        self.files.write_instructions(
            Instructions(
                serial=self.guard.instructions.serial + 1,
                deadline=self.now + 30,
                watchdog=WATCHDOG,
                guarded=frozenset(guest.uuid for guest in guarded),
                lost=frozenset(guest.uuid for guest in lost),
                shared=frozenset(guest.uuid for guest in shared),
            )
        )
        self.guard.check()

    def check_feeds(self) -> bool:
        before = self.watchdog.restarts
        self.guard.check()
        return self.watchdog.restarts > before

    def expire(self) -> None:
        """Let the lease expire, and wait until the guard has frozen all guests."""
        self.now += 30
        wait_until(self.check_feeds)


@pytest.fixture
def start_guest(tmp_path: Path) -> Iterator[StartGuest]:
    with stand_in_guests(tmp_path) as start:
        yield start


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def test_watchdog_stays_closed_until_the_node_needs_fencing(host: Host) -> None:
    host.guard.check()
    assert not host.watchdog.is_open
    host.instruct()
    status = host.files.read_status()
    assert status is not None
    assert (status.serial, status.device, status.timeout_seconds) == (1, "/dev/stand-in", 16)


def test_fifty_guests_freeze_at_the_deadline_and_thaw_with_a_new_lease(
    host: Host, start_guest: StartGuest
) -> None:
    guests, unarmed = [start_guest() for _ in range(50)], start_guest()
    host.instruct(*guests)
    host.now += 29.9
    assert host.check_feeds()
    assert not any(guest.is_stopped for guest in guests)
    host.now += 0.1
    assert not host.check_feeds()
    wait_until(host.check_feeds)
    assert all(guest.is_stopped for guest in guests)
    assert not unarmed.is_stopped
    host.instruct(*guests)
    assert not any(guest.is_stopped for guest in guests)


def test_guest_resumed_or_started_by_hand_is_frozen(host: Host, start_guest: StartGuest) -> None:
    guest = start_guest()
    host.instruct(guest)
    host.expire()
    guest.process.send_signal(signal.SIGCONT)
    assert not host.check_feeds()
    second = start_guest(guest.uuid)
    assert not host.check_feeds()
    wait_until(lambda: guest.is_stopped and second.is_stopped)


def test_watchdog_is_not_touched_while_a_guest_cannot_be_frozen(
    host: Host, start_guest: StartGuest
) -> None:
    host.instruct(start_guest())
    host.now += 30
    host.watchdog.is_open = False  # Opening the device again would restart its timer.
    host.restart_guard(DeafProcesses())
    assert not any(host.check_feeds() for _ in range(3))


def test_restarted_guard_thaws_the_guests_of_its_predecessor(
    host: Host, start_guest: StartGuest
) -> None:
    guest = start_guest()
    host.instruct(guest)
    host.expire()
    host.restart_guard()
    host.instruct()
    assert not guest.is_stopped


def test_guest_stopped_by_an_operator_stays_stopped_while_the_lease_holds(
    host: Host, start_guest: StartGuest
) -> None:
    guest = start_guest()
    guest.process.send_signal(signal.SIGSTOP)
    wait_until(lambda: guest.is_stopped)
    host.instruct(guest)
    host.instruct()
    assert guest.is_stopped


@pytest.mark.parametrize("was_frozen", [True, False])
def test_lost_guest_is_killed(host: Host, start_guest: StartGuest, was_frozen: bool) -> None:
    kept, lost = start_guest(), start_guest()
    host.instruct(kept, lost)
    if was_frozen:
        host.expire()
    host.instruct(kept, lost=(lost,))
    assert lost.process.wait() == -signal.SIGKILL
    host.guard.check()
    assert not kept.is_stopped
    assert host.guard.status.alive == set()
    assert host.guard.status.found_running == (set() if was_frozen else {lost.uuid})


def test_guest_on_a_shared_pool_is_killed_at_the_deadline(
    host: Host, start_guest: StartGuest
) -> None:
    local, shared = start_guest(), start_guest()
    host.instruct(local, shared, shared=(shared,))
    assert shared.process.poll() is None
    host.expire()
    assert shared.process.wait() == -signal.SIGKILL
    assert local.is_stopped


def test_watchdog_is_not_fed_while_a_frozen_guest_on_a_shared_pool_exists(
    host: Host, start_guest: StartGuest
) -> None:
    """A process that survives SIGKILL is waiting for a write, which may still reach the disk."""
    guest = start_guest()
    host.instruct(guest, shared=(guest,))
    guest.process.send_signal(signal.SIGSTOP)
    wait_until(lambda: guest.is_stopped)
    host.now += 30
    host.restart_guard(DeafProcesses())
    assert not any(host.check_feeds() for _ in range(3))


def test_damaged_instructions_release_no_guest(
    host: Host, start_guest: StartGuest, tmp_path: Path
) -> None:
    guest = start_guest()
    host.instruct(guest)
    (tmp_path / "guard/instructions").write_text("deadline soon\n")
    host.expire()
    host.restart_guard()
    host.guard.check()
    assert guest.is_stopped


def test_instructions_from_another_boot_are_ignored(host: Host, tmp_path: Path) -> None:
    GuardFiles(tmp_path, "boot-0").write_instructions(Instructions(7, 1e9, WATCHDOG))
    host.guard.check()
    assert host.guard.instructions == Instructions()


def test_busy_watchdog_is_reported_and_tried_again(host: Host) -> None:
    host.watchdog.is_busy = True
    host.instruct()
    assert host.guard.status.error == (
        "cannot use the watchdog /dev/stand-in: Device or resource busy"
    )
    host.watchdog.is_busy = False
    host.guard.check()
    assert (host.guard.status.error, host.guard.status.timeout_seconds) == ("", 16)


def test_timeout_changes_only_while_no_guest_is_guarded(
    host: Host, start_guest: StartGuest
) -> None:
    host.instruct(start_guest())
    longer = host.guard.instructions._replace(watchdog=WatchdogRequest("/dev/other", 60))
    host.files.write_instructions(longer)
    host.guard.check()
    assert (host.watchdog.device, host.watchdog.timeout) == ("/dev/stand-in", 16)
    host.files.write_instructions(longer._replace(guarded=frozenset()))
    host.guard.check()
    assert (host.watchdog.device, host.guard.status.timeout_seconds) == ("/dev/other", 60)


def test_process_with_a_reused_pid_is_not_signalled(start_guest: StartGuest) -> None:
    guest, processes = start_guest(), QemuProcesses()
    (found,) = processes.find({guest.uuid})
    processes.send(found._replace(start_time=found.start_time - 1), signal.SIGKILL)
    processes.send(found, signal.SIGTERM)
    assert guest.process.wait() == -signal.SIGTERM


@pytest.mark.parametrize(
    ("threads", "state"),
    [
        ("TTT", ProcessState.STOPPED),
        ("TD", ProcessState.STOPPED),
        ("Z", ProcessState.STOPPED),
        ("D", ProcessState.RUNNING),
        ("TR", ProcessState.RUNNING),
        ("ZS", ProcessState.RUNNING),
    ],
)
def test_process_is_stopped_once_no_thread_can_run(threads: str, state: ProcessState) -> None:
    assert combined_state([letter.encode() for letter in threads]) is state


@needs_fuse
@pytest.mark.parametrize("is_lost", [False, True])
def test_a_guest_that_was_killed_earlier_and_hangs_on_its_pool_is_not_fenced(
    host: Host, start_guest: StartGuest, tmp_path: Path, is_lost: bool
) -> None:
    with fuse_mount(tmp_path / "pool") as mount:
        (mount.backing / "disk").touch()
        guest = start_guest(disk=mount.path / "disk")
        mount.hang()
        guest.process.kill()
        command_line = Path(f"/proc/{guest.process.pid}/cmdline")
        wait_until(lambda: not command_line.read_bytes(), "the process is exiting")
        if is_lost:
            host.instruct(lost=(guest,), shared=(guest,))
            assert host.guard.status.alive == {guest.uuid}
        else:
            host.instruct(guest, shared=(guest,))
        assert host.check_feeds()
        host.now += 30
        assert not host.check_feeds()
        mount.resume()
        wait_until(host.check_feeds, "the process has exited")


def test_new_guard_corrects_the_timeout_while_guests_are_guarded(
    host: Host, start_guest: StartGuest
) -> None:
    host.instruct(start_guest())
    host.files.write_status(host.guard.status._replace(timeout_seconds=8))
    host.restart_guard()
    host.guard.check()
    assert host.guard.status.timeout_seconds == 16


def test_host_shutdown_kills_only_the_frozen_guests(host: Host, start_guest: StartGuest) -> None:
    armed, plain = start_guest(), start_guest()
    host.instruct(armed)
    host.guard.kill_frozen_guests()
    host.expire()
    assert armed.is_stopped
    host.guard.kill_frozen_guests()
    assert (armed.process.wait(), plain.process.poll()) == (-signal.SIGKILL, None)
