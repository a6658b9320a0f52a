"""What a node says of its guests after others had their hands on them. docs/operations/drift.md
lists it.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.errors import BlixardError
from blixard.model.vm import Power, Vm, VmSpec, VmState, VmStatus, WaitCondition
from tests.hypervisor.hosts import BASE_BYTES, boot_sector
from tests.support.programs.daemon import AFTER_IMPORTS, DaemonProcess
from tests.support.programs.stale_domains import remove_domains, virsh

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

PATIENCE_SECONDS = 180.0
# What is not announced is looked for each second here instead of each minute.
OFTEN = AFTER_IMPORTS + "from blixard.reconcile.vm import loop\nloop.LOOK_SECONDS = 1.0\n"


def panicking_boot_sector() -> bytes:
    """A guest that tells the pvpanic device that it has panicked, and halts."""
    code = b"\xba\x05\x05\xb0\x01\xee\xf4\xeb\xfd"  # out 0x505, 1; hlt; jmp hlt
    return code.ljust(510, b"\0") + b"\x55\xaa"


def rebooting_boot_sector() -> bytes:
    """A guest that prints a letter and resets itself by its keyboard controller, for ever."""
    code = b"\xba\xf8\x03\xb0\x52\xee\xb0\xfe\xe6\x64\xf4"  # out 0x3f8, 'R'; out 0x64, 0xfe; hlt
    return code.ljust(510, b"\0") + b"\x55\xaa"


class Guest:
    """One VM, asked by the API, and touched by virsh and by signals."""

    def __init__(self, client: Client, vm: Vm, root: Path) -> None:
        self.client = client
        self.name = vm.spec.name
        self.uuid = vm.uuid
        self.directory = root / "vms" / vm.uuid

    @property
    def status(self) -> VmStatus:
        return self.client.vm(self.name).status

    def until(self, holds: Callable[[VmStatus], bool], what: str) -> VmStatus:
        """The first status, now or later, of which that holds."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not holds(status := self.status):
            assert time.monotonic() < deadline, f"never {what}: {status}"
            time.sleep(0.05)
        return status

    def comes_to(self, state: VmState, message: str = "") -> VmStatus:
        return self.until(
            lambda one: one.state is state and message in one.message, f"{state} {message!r}"
        )

    def virsh(self, command: str, *words: str) -> str:
        done = subprocess.run(
            ["virsh", "-q", "-c", "qemu:///system", command, self.uuid, *words],
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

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
    """The module's node, which looks often."""
    assert node.stop() == 0
    node.prelude = OFTEN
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
    """Makes guests that run; they are deleted afterwards, whatever was done to them."""
    made: list[str] = []

    def make(image: str = "calm", *, on: bool = True) -> Guest:
        name = f"truth-{image}-{len(made)}"
        made.append(name)
        spec = VmSpec(name=name, image=f"{image}:1", memory_mib=32)
        client.create_vm(spec, power=Power.RUNNING if on else Power.STOPPED)
        wanted = WaitCondition.RUNNING if on else WaitCondition.DEFINED
        vm = client.wait_vm(name, [wanted], timeout_seconds=PATIENCE_SECONDS).vm
        assert vm is not None
        return Guest(client, vm, daemon.data_dir)

    yield make
    for name in made:
        client.delete_vm(name, force=True)
    for name in made:
        client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=PATIENCE_SECONDS)


@pytest.fixture
def guest(guests: Callable[..., Guest]) -> Guest:
    return guests()


# --- power


def test_virsh_destroy_and_start(guest: Guest) -> None:
    guest.virsh("destroy")
    assert guest.comes_to(VmState.STOPPED, "destroyed").addresses == ()
    guest.virsh("start")
    guest.comes_to(VmState.RUNNING)


def test_virsh_suspend_and_resume(guest: Guest) -> None:
    guest.virsh("suspend")
    guest.comes_to(VmState.PAUSED, "paused on request")
    guest.virsh("resume")
    guest.comes_to(VmState.RUNNING)


def test_virsh_shutdown(guest: Guest) -> None:
    time_out = time.monotonic() + PATIENCE_SECONDS
    while guest.status.state is VmState.RUNNING and time.monotonic() < time_out:
        virsh("shutdown", guest.uuid)  # a guest that still boots does not hear the first one
        time.sleep(0.5)
    guest.comes_to(VmState.STOPPED, "shut down")


def test_virsh_reset_is_no_change(guest: Guest) -> None:
    pid, before = guest.pid, guest.status
    guest.virsh("reset")
    assert (guest.pid, guest.status) == (pid, before)


def test_a_guests_own_reboot_is_no_change(guests: Callable[..., Guest]) -> None:
    guest = guests("reboots")
    pid, before = guest.pid, guest.status
    log = guest.directory / "console.log"
    deadline = time.monotonic() + PATIENCE_SECONDS
    while log.read_bytes().count(b"R") < 3:
        assert time.monotonic() < deadline, "it never came up three times"
        time.sleep(0.05)
    assert (guest.pid, guest.status) == (pid, before)


def test_a_panic_is_a_failure(guests: Callable[..., Guest]) -> None:
    guests("panics").comes_to(VmState.FAILED, "crashed")


def test_virsh_managedsave_and_what_goes_on_from_it(guest: Guest) -> None:
    guest.client.update_vm(VmSpec(name=guest.name, memory_mib=48))
    guest.until(lambda one: one.reboot_required, "in want of a boot")
    guest.virsh("managedsave")
    guest.comes_to(VmState.STOPPED, "saved")
    guest.client.start_vm(guest.name)
    guest.comes_to(VmState.RUNNING)
    # It goes on where it was, hence with the memory that it had.
    assert guest.status.reboot_required
    assert ">32768<" in guest.virsh("dumpxml")
    guest.virsh("destroy")
    guest.comes_to(VmState.STOPPED)
    guest.client.start_vm(guest.name)
    guest.until(lambda one: one.state is VmState.RUNNING and not one.reboot_required, "booted")


def test_a_guest_that_was_renamed_and_then_saved_goes_on(guest: Guest) -> None:
    pid = guest.pid
    old, guest.name = guest.name, "renamed"
    guest.client.rename_vm(old, guest.name)
    guest.virsh("managedsave")
    guest.comes_to(VmState.STOPPED, "saved")
    with pytest.raises(BlixardError, match="start it, and stop it"):
        guest.client.clone_vm(guest.name, VmSpec(name="copy"))
    guest.client.start_vm(guest.name)
    guest.comes_to(VmState.RUNNING)
    assert guest.pid != pid
    assert guest.virsh("domname").strip() == old
    guest.virsh("destroy")
    guest.comes_to(VmState.STOPPED)
    guest.client.start_vm(guest.name)
    guest.comes_to(VmState.RUNNING)
    assert guest.virsh("domname").strip() == guest.name
    guest.client.rename_vm(guest.name, old)
    guest.name = old


def test_a_boot_that_virsh_does_takes_up_what_waited_for_one(guest: Guest) -> None:
    guest.client.update_vm(VmSpec(name=guest.name, memory_mib=48))
    guest.until(lambda one: one.reboot_required, "in want of a boot")
    # The status says so before the node has written the new definition.
    guest.until(lambda _: f">{48 * 1024}</memory>" in guest.definition, "redefined")
    guest.virsh("destroy")
    guest.virsh("start")
    guest.until(lambda one: one.state is VmState.RUNNING and not one.reboot_required, "booted")


# --- QEMU


def test_qemu_killed(guest: Guest) -> None:
    os.kill(guest.pid, signal.SIGKILL)
    guest.comes_to(VmState.FAILED, "crashed")
    guest.client.start_vm(guest.name)
    guest.comes_to(VmState.RUNNING)


def test_qemu_stopped_by_a_signal(guest: Guest) -> None:
    pid = guest.pid
    os.kill(pid, signal.SIGSTOP)
    guest.comes_to(VmState.PAUSED, "SIGSTOP")
    os.kill(pid, signal.SIGCONT)
    guest.comes_to(VmState.RUNNING)


@pytest.mark.parametrize("asked_first", [False, True])
def test_qemu_stopped_by_a_signal_is_switched_off_by_force(guest: Guest, asked_first: bool) -> None:
    os.kill(guest.pid, signal.SIGSTOP)
    guest.comes_to(VmState.PAUSED, "SIGSTOP")
    if asked_first:
        guest.client.stop_vm(guest.name, timeout_seconds=3600)
        while "occupied" not in guest.virsh("domcontrol"):
            time.sleep(0.05)
    guest.client.stop_vm(guest.name, force=True)
    guest.comes_to(VmState.STOPPED)


def test_qemu_stopped_by_a_signal_is_ended_after_its_grace(guest: Guest) -> None:
    os.kill(guest.pid, signal.SIGSTOP)
    guest.client.stop_vm(guest.name, timeout_seconds=1)
    guest.comes_to(VmState.STOPPED)


# --- definitions


@pytest.mark.parametrize("on", [True, False])
def test_virsh_undefine(guests: Callable[..., Guest], on: bool) -> None:
    guest = guests(on=on)
    state = guest.status.state
    guest.virsh("undefine")
    deadline = time.monotonic() + PATIENCE_SECONDS
    while guest.uuid not in virsh("list", "--all", "--persistent", "--uuid"):
        assert time.monotonic() < deadline, "it is not defined again"
        time.sleep(0.05)
    guest.comes_to(state)


@pytest.mark.parametrize("on", [True, False])
def test_virsh_metadata_remove(guests: Callable[..., Guest], on: bool) -> None:
    guest = guests(on=on)
    state, mark = guest.status.state, 'owner="' in guest.definition or "owner='" in guest.definition
    assert mark
    where = ["--config", "--live"] if on else ["--config"]
    guest.virsh("metadata", "https://blixard.dev/xmlns/domain/1", *where, "--remove")
    deadline = time.monotonic() + PATIENCE_SECONDS
    while "blixard:domain" not in guest.definition:
        assert time.monotonic() < deadline, "the mark is not set again"
        time.sleep(0.05)
    guest.comes_to(state)
    guest.client.stop_vm(guest.name, force=True)
    guest.comes_to(VmState.STOPPED)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("setmem", "16M", "--config"), "(memory)"),
        (("setmaxmem", "64M", "--config"), "(memory)"),
        (("attach-disk", "{disk}", "vdz", "--config"), "(disks)"),
        (("detach-disk", "vdb", "--config"), "(disks)"),
        (("detach-interface", "user", "--config"), "(network cards)"),
    ],
)
def test_a_changed_definition_is_told_and_stands_until_the_next_change(
    guest: Guest, daemon: DaemonProcess, words: tuple[str, ...], message: str
) -> None:
    extra = daemon.root / "extra.raw"
    extra.write_bytes(bytes(1 << 20))
    before = guest.definition
    command, *rest = (word.format(disk=extra) for word in words)
    guest.virsh(command, *rest)
    edited = guest.definition
    assert edited != before
    guest.comes_to(VmState.RUNNING, f"changed outside Blixard {message}")
    assert guest.definition == edited
    guest.client.update_vm(VmSpec(name=guest.name, vcpus=2))
    guest.until(lambda one: "changed outside" not in one.message, "quiet")
    assert "vdz" not in guest.definition and "vdb" in guest.definition


def test_virsh_edit_of_memory_and_vcpus_is_told(guests: Callable[..., Guest]) -> None:
    guest = guests(on=False)
    path = guest.directory.parent / f"{guest.uuid}.xml"
    path.write_text(
        guest.definition.replace(">32768<", ">65536<").replace(">1</vcpu>", ">2</vcpu>")
    )
    done = subprocess.run(
        ["virsh", "-c", "qemu:///system", "define", path], capture_output=True, check=False
    )
    path.unlink()
    assert done.returncode == 0, done.stderr
    guest.comes_to(VmState.STOPPED, "changed outside Blixard (memory, vCPUs)")


def test_what_is_plugged_into_a_running_guest_alone_goes_with_its_next_boot(
    guest: Guest, daemon: DaemonProcess
) -> None:
    extra = daemon.root / "extra.raw"
    extra.write_bytes(bytes(1 << 20))
    guest.virsh("attach-disk", str(extra), "vdz", "--live")
    assert "changed outside" not in guest.status.message
    guest.virsh("destroy")
    guest.comes_to(VmState.STOPPED)
    guest.client.start_vm(guest.name)
    guest.comes_to(VmState.RUNNING)
    assert "vdz" not in guest.virsh("dumpxml")


# --- the daemon away meanwhile


@contextmanager
def away(daemon: DaemonProcess) -> Iterator[None]:
    daemon.kill()
    try:
        yield
    finally:
        daemon.start()


def test_changes_while_the_daemon_is_away(
    guests: Callable[..., Guest], daemon: DaemonProcess
) -> None:
    destroyed, killed, suspended, forgotten, stripped, started = (guests() for _ in range(6))
    started.client.stop_vm(started.name, force=True)
    started.comes_to(VmState.STOPPED)
    with away(daemon):
        destroyed.virsh("destroy")
        os.kill(killed.pid, signal.SIGKILL)
        suspended.virsh("suspend")
        forgotten.virsh("undefine")
        stripped.virsh(
            "metadata", "https://blixard.dev/xmlns/domain/1", "--config", "--live", "--remove"
        )
        started.virsh("start")
    destroyed.comes_to(VmState.STOPPED)
    killed.comes_to(VmState.FAILED)
    suspended.comes_to(VmState.PAUSED)
    started.comes_to(VmState.RUNNING)
    for guest in (forgotten, stripped):
        guest.comes_to(VmState.RUNNING)
        guest.until(lambda _, one=guest: "blixard:domain" in one.definition, "defined")


def test_a_new_daemon_does_not_disturb_guests(guest: Guest, daemon: DaemonProcess) -> None:
    pid = guest.pid
    with away(daemon):
        pass
    guest.comes_to(VmState.RUNNING)
    assert guest.pid == pid


def test_nothing_of_ours_is_left_behind(daemon: DaemonProcess, client: Client) -> None:
    assert client.list_vms() == ()
    remove_domains(daemon.data_dir)
    assert list((daemon.data_dir / "vms").iterdir()) == []
