"""How a node reports changes made outside Blixard, as listed in docs/operations/drift.md."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from blixard.client import Client
from blixard.model.errors import BlixardError
from blixard.model.ha import OnCrash
from blixard.model.vm import Power, Vm, VmSpec, VmState, VmStatus, WaitCondition
from tests.hypervisor.hosts import BASE_BYTES, boot_sector
from tests.support.programs.daemon import AFTER_IMPORTS, DaemonProcess
from tests.support.programs.stale_domains import remove_domains, virsh

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

TIMEOUT_SECONDS = 180.0
# Resync every second instead of every minute, to find changes that cause no libvirt event.
FAST_RESYNC = AFTER_IMPORTS + "from blixard.reconcile.vm import loop\nloop.RESYNC_SECONDS = 1.0\n"


def panicking_boot_sector() -> bytes:
    """A guest that tells the pvpanic device that it has panicked, and halts."""
    code = b"\xba\x05\x05\xb0\x01\xee\xf4\xeb\xfd"  # out 0x505, 1; hlt; jmp hlt
    return code.ljust(510, b"\0") + b"\x55\xaa"


def rebooting_boot_sector() -> bytes:
    """A guest that prints a letter and resets itself by its keyboard controller, for ever."""
    code = b"\xba\xf8\x03\xb0\x52\xee\xb0\xfe\xe6\x64\xf4"  # out 0x3f8, 'R'; out 0x64, 0xfe; hlt
    return code.ljust(510, b"\0") + b"\x55\xaa"


class Guest:
    """A VM that is observed through the API, and changed with virsh and signals."""

    def __init__(self, client: Client, vm: Vm, root: Path) -> None:
        self.client = client
        self.name = vm.spec.name
        self.uuid = vm.uuid
        self.directory = root / "vms" / vm.uuid

    @property
    def status(self) -> VmStatus:
        return self.client.vm(self.name).status

    def until(self, condition: Callable[[VmStatus], bool], what: str) -> VmStatus:
        """Wait for a status that satisfies the condition, and return it."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition(status := self.status):
            assert time.monotonic() < deadline, f"timed out waiting until {what}: {status}"
            time.sleep(0.05)
        return status

    def wait_for_state(self, state: VmState, message: str = "") -> VmStatus:
        return self.until(
            lambda status: status.state is state and message in status.message,
            f"{state} {message!r}",
        )

    def virsh(self, command: str, *args: str) -> str:
        result = subprocess.run(
            ["virsh", "-q", "-c", "qemu:///system", command, self.uuid, *args],
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == 0, result.stderr
        return result.stdout

    @property
    def pid(self) -> int:
        found = subprocess.run(
            ["pgrep", "-f", f"uuid {self.uuid}"], capture_output=True, check=True
        )
        return int(found.stdout.split()[0])

    @property
    def definition(self) -> str:
        return self.virsh("dumpxml", "--inactive")


@pytest.fixture(scope="module")
def daemon(node: DaemonProcess) -> DaemonProcess:
    """The module's node, restarted with a short resync interval."""
    assert node.stop() == 0
    node.prelude = FAST_RESYNC
    node.start()
    return node


@pytest.fixture(scope="module")
def client(daemon: DaemonProcess) -> Iterator[Client]:
    with Client(endpoint=daemon.endpoint) as client:
        for name, sector in (
            ("calm", boot_sector(heeds_power_button=True)),
            ("deaf", boot_sector(heeds_power_button=False)),
            ("panics", panicking_boot_sector()),
            ("reboots", rebooting_boot_sector()),
        ):
            path = daemon.root / f"{name}.raw"
            path.write_bytes(sector.ljust(BASE_BYTES, b"\0"))
            client.upload_image(path, name, "1")
        yield client


@pytest.fixture
def guests(client: Client, daemon: DaemonProcess) -> Iterator[Callable[..., Guest]]:
    """Creates running guests, and deletes them afterwards whatever their state."""
    names: list[str] = []

    def make(image: str = "calm", *, on: bool = True, **fields: Any) -> Guest:
        name = f"drift-{image}-{len(names)}"
        names.append(name)
        spec = VmSpec(name=name, image=f"{image}:1", memory_mib=32, **fields)
        client.create_vm(spec, power=Power.RUNNING if on else Power.STOPPED)
        wanted = WaitCondition.RUNNING if on else WaitCondition.DEFINED
        vm = client.wait_vm(name, [wanted], timeout_seconds=TIMEOUT_SECONDS).vm
        assert vm is not None
        return Guest(client, vm, daemon.data_dir)

    yield make
    for name in names:
        client.delete_vm(name, force=True)
    for name in names:
        client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=TIMEOUT_SECONDS)


@pytest.fixture
def guest(guests: Callable[..., Guest]) -> Guest:
    return guests()


# --- power


def test_virsh_destroy_and_start(guest: Guest) -> None:
    guest.virsh("destroy")
    assert guest.wait_for_state(VmState.STOPPED, "powered off").addresses == ()
    guest.virsh("start")
    guest.wait_for_state(VmState.RUNNING)


def test_virsh_suspend_and_resume(guest: Guest) -> None:
    guest.virsh("suspend")
    guest.wait_for_state(VmState.PAUSED, "paused on request")
    guest.virsh("resume")
    guest.wait_for_state(VmState.RUNNING)


@pytest.mark.long
def test_virsh_shutdown(guest: Guest) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while guest.status.state is VmState.RUNNING and time.monotonic() < deadline:
        virsh("shutdown", guest.uuid)  # a guest that is still booting ignores the request
        time.sleep(0.5)
    guest.wait_for_state(VmState.STOPPED, "shut down")


def test_on_crash_restarts_a_dead_qemu_and_a_panic_but_not_a_shutdown(
    guests: Callable[..., Guest], client: Client
) -> None:
    guest = guests(on_crash=OnCrash.RESTART)
    pid = guest.pid
    os.kill(pid, signal.SIGKILL)
    guest.until(lambda s: (s.state, s.crash_restarts) == (VmState.RUNNING, 1), "it is restarted")
    assert guest.pid != pid
    test_virsh_shutdown(guest)
    panicking = guests("panics", on=False, on_crash=OnCrash.RESTART)
    client.start_vm(panicking.name)
    status = panicking.wait_for_state(VmState.FAILED, "restarting 10 s after the crash (attempt 2)")
    assert status.crash_restarts == 1
    assert (guest.status.state, guest.status.crash_restarts) == (VmState.STOPPED, 1)


@pytest.mark.long
def test_virsh_reset_does_not_change_the_status(guest: Guest) -> None:
    pid, before = guest.pid, guest.status
    guest.virsh("reset")
    assert (guest.pid, guest.status) == (pid, before)


@pytest.mark.long
def test_guest_reboot_does_not_change_the_status(guests: Callable[..., Guest]) -> None:
    guest = guests("reboots")
    pid, before = guest.pid, guest.status
    log = guest.directory / "console.log"
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while log.read_bytes().count(b"R") < 3:
        assert time.monotonic() < deadline, "the guest did not boot three times"
        time.sleep(0.05)
    assert (guest.pid, guest.status) == (pid, before)


@pytest.mark.long
def test_guest_panic_is_reported_as_a_failure(guests: Callable[..., Guest]) -> None:
    guests("panics").wait_for_state(VmState.FAILED, "crashed")


def test_start_after_virsh_managedsave_restores_the_saved_guest(guest: Guest) -> None:
    guest.client.update_vm(VmSpec(name=guest.name, memory_mib=48))
    guest.until(lambda status: status.reboot_required, "a reboot is required")
    guest.virsh("managedsave")
    guest.wait_for_state(VmState.STOPPED, "saved")
    guest.client.start_vm(guest.name)
    guest.wait_for_state(VmState.RUNNING)
    # The guest resumes from its saved state, so it still has the old memory size.
    assert guest.status.reboot_required
    assert ">32768<" in guest.virsh("dumpxml")
    guest.virsh("destroy")
    guest.wait_for_state(VmState.STOPPED)
    guest.client.start_vm(guest.name)
    guest.until(
        lambda status: status.state is VmState.RUNNING and not status.reboot_required, "booted"
    )


@pytest.mark.long
def test_renamed_guest_resumes_after_virsh_managedsave(guest: Guest) -> None:
    pid = guest.pid
    old, guest.name = guest.name, "renamed"
    guest.client.rename_vm(old, guest.name)
    guest.virsh("managedsave")
    guest.wait_for_state(VmState.STOPPED, "saved")
    with pytest.raises(BlixardError, match="start the VM, then stop it"):
        guest.client.clone_vm(guest.name, VmSpec(name="copy"))
    guest.client.start_vm(guest.name)
    guest.wait_for_state(VmState.RUNNING)
    assert guest.pid != pid
    assert guest.virsh("domname").strip() == old
    guest.virsh("destroy")
    guest.wait_for_state(VmState.STOPPED)
    guest.client.start_vm(guest.name)
    guest.wait_for_state(VmState.RUNNING)
    assert guest.virsh("domname").strip() == guest.name
    guest.client.rename_vm(guest.name, old)
    guest.name = old


def test_virsh_start_applies_pending_changes(guest: Guest) -> None:
    guest.client.update_vm(VmSpec(name=guest.name, memory_mib=48))
    guest.until(lambda status: status.reboot_required, "a reboot is required")
    # The status changes before the node has written the new definition.
    guest.until(lambda _: f">{48 * 1024}</memory>" in guest.definition, "redefined")
    guest.virsh("destroy")
    guest.virsh("start")
    guest.until(
        lambda status: status.state is VmState.RUNNING and not status.reboot_required, "booted"
    )


# --- QEMU


def test_qemu_killed(guest: Guest) -> None:
    os.kill(guest.pid, signal.SIGKILL)
    guest.wait_for_state(VmState.FAILED, "crashed")
    guest.client.start_vm(guest.name)
    guest.wait_for_state(VmState.RUNNING)


@pytest.mark.long
def test_qemu_stopped_by_a_signal(guest: Guest) -> None:
    pid = guest.pid
    os.kill(pid, signal.SIGSTOP)
    guest.wait_for_state(VmState.PAUSED, "SIGSTOP")
    os.kill(pid, signal.SIGCONT)
    guest.wait_for_state(VmState.RUNNING)


@pytest.mark.parametrize("graceful_first", [False, True])
def test_suspended_qemu_is_stopped_by_force(guest: Guest, graceful_first: bool) -> None:
    os.kill(guest.pid, signal.SIGSTOP)
    guest.wait_for_state(VmState.PAUSED, "SIGSTOP")
    if graceful_first:
        guest.client.stop_vm(guest.name, timeout_seconds=3600)
        while "occupied" not in guest.virsh("domcontrol"):
            time.sleep(0.05)
    guest.client.stop_vm(guest.name, force=True)
    guest.wait_for_state(VmState.STOPPED)


@pytest.mark.long
def test_suspended_qemu_is_killed_after_the_stop_timeout(guest: Guest) -> None:
    os.kill(guest.pid, signal.SIGSTOP)
    guest.client.stop_vm(guest.name, timeout_seconds=1)
    guest.wait_for_state(VmState.STOPPED)


# --- definitions


@pytest.mark.parametrize("on", [True, False])
def test_virsh_undefine(guests: Callable[..., Guest], on: bool) -> None:
    guest = guests(on=on)
    state = guest.status.state
    guest.virsh("undefine")
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while guest.uuid not in virsh("list", "--all", "--persistent", "--uuid"):
        assert time.monotonic() < deadline, "the domain was not defined again"
        time.sleep(0.05)
    guest.wait_for_state(state)


@pytest.mark.long
@pytest.mark.parametrize("on", [True, False])
def test_virsh_metadata_remove(guests: Callable[..., Guest], on: bool) -> None:
    guest = guests(on=on)
    state, has_metadata = (
        guest.status.state,
        'owner="' in guest.definition or "owner='" in guest.definition,
    )
    assert has_metadata
    where = ["--config", "--live"] if on else ["--config"]
    guest.virsh("metadata", "https://blixard.dev/xmlns/domain/1", *where, "--remove")
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while "blixard:domain" not in guest.definition:
        assert time.monotonic() < deadline, "the metadata was not restored"
        time.sleep(0.05)
    guest.wait_for_state(state)
    guest.client.stop_vm(guest.name, force=True)
    guest.wait_for_state(VmState.STOPPED)


@pytest.mark.long
@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("setmem", "16M", "--config"), "(memory)"),
        (("setmaxmem", "64M", "--config"), "(memory)"),
        (("attach-disk", "{disk}", "vdz", "--config"), "(disks)"),
        (("detach-disk", "vdb", "--config"), "(disks)"),
        (("detach-interface", "user", "--config"), "(network interfaces)"),
    ],
)
def test_edited_definition_is_reported_and_kept_until_the_next_update(
    guest: Guest, daemon: DaemonProcess, args: tuple[str, ...], message: str
) -> None:
    extra = daemon.root / "extra.raw"
    extra.write_bytes(bytes(1 << 20))
    before = guest.definition
    command, *rest = (word.format(disk=extra) for word in args)
    guest.virsh(command, *rest)
    edited = guest.definition
    assert edited != before
    guest.wait_for_state(VmState.RUNNING, f"changed outside Blixard {message}")
    assert guest.definition == edited
    guest.client.update_vm(VmSpec(name=guest.name, vcpus=2))
    guest.until(lambda status: "changed outside" not in status.message, "the drift message is gone")
    assert "vdz" not in guest.definition and "vdb" in guest.definition


def test_virsh_edit_of_memory_and_vcpus_is_reported(guests: Callable[..., Guest]) -> None:
    guest = guests(on=False)
    path = guest.directory.parent / f"{guest.uuid}.xml"
    path.write_text(
        guest.definition.replace(">32768<", ">65536<").replace(">1</vcpu>", ">2</vcpu>")
    )
    result = subprocess.run(
        ["virsh", "-c", "qemu:///system", "define", path], capture_output=True, check=False
    )
    path.unlink()
    assert result.returncode == 0, result.stderr
    guest.wait_for_state(VmState.STOPPED, "changed outside Blixard (memory, vCPUs)")


@pytest.mark.long
def test_disk_attached_live_with_virsh_is_gone_after_the_next_boot(
    guest: Guest, daemon: DaemonProcess
) -> None:
    extra = daemon.root / "extra.raw"
    extra.write_bytes(bytes(1 << 20))
    guest.virsh("attach-disk", str(extra), "vdz", "--live")
    assert "changed outside" not in guest.status.message
    guest.virsh("destroy")
    guest.wait_for_state(VmState.STOPPED)
    guest.client.start_vm(guest.name)
    guest.wait_for_state(VmState.RUNNING)
    assert "vdz" not in guest.virsh("dumpxml")


# --- changes while the daemon is down


@contextmanager
def daemon_down(daemon: DaemonProcess) -> Iterator[None]:
    daemon.kill()
    try:
        yield
    finally:
        daemon.start()


def test_changes_made_while_the_daemon_is_down_are_detected(
    guests: Callable[..., Guest], daemon: DaemonProcess
) -> None:
    destroyed, killed, suspended, undefined, stripped, started = (guests() for _ in range(6))
    started.client.stop_vm(started.name, force=True)
    started.wait_for_state(VmState.STOPPED)
    with daemon_down(daemon):
        destroyed.virsh("destroy")
        os.kill(killed.pid, signal.SIGKILL)
        suspended.virsh("suspend")
        undefined.virsh("undefine")
        stripped.virsh(
            "metadata", "https://blixard.dev/xmlns/domain/1", "--config", "--live", "--remove"
        )
        started.virsh("start")
    destroyed.wait_for_state(VmState.STOPPED)
    killed.wait_for_state(VmState.FAILED)
    suspended.wait_for_state(VmState.PAUSED)
    started.wait_for_state(VmState.RUNNING)
    for guest in (undefined, stripped):
        guest.wait_for_state(VmState.RUNNING)
        guest.until(lambda _, vm=guest: "blixard:domain" in vm.definition, "defined")


def test_daemon_restart_does_not_disturb_guests(guest: Guest, daemon: DaemonProcess) -> None:
    pid = guest.pid
    with daemon_down(daemon):
        pass
    guest.wait_for_state(VmState.RUNNING)
    assert guest.pid == pid


def test_no_vms_or_files_remain(daemon: DaemonProcess, client: Client) -> None:
    assert client.list_vms() == ()
    remove_domains(daemon.data_dir)
    assert list((daemon.data_dir / "vms").iterdir()) == []
