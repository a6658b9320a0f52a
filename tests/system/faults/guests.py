"""Faults with real guests: QEMU, its files, virsh, and libvirtd itself."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

from blixard.model.vm import Power, Vm, VmSpec, VmState, VmStatus, WaitCondition
from tests.hypervisor.hosts import BASE_BYTES, boot_sector, writing_boot_sector
from tests.system.faults.environment import (
    LIBVIRT_URI,
    Place,
    Unable,
    libvirt_answers,
    place,
    require,
    until,
)
from tests.system.faults.libvirt_host import LibvirtHost, libvirt_host

DISK = boot_sector(heeds_power_button=True).ljust(BASE_BYTES, b"\0")


@contextmanager
def running() -> Iterator[tuple[Place, Vm]]:
    """A VM that runs on this host's libvirtd."""
    if not libvirt_answers():
        raise Unable(f"{LIBVIRT_URI} cannot be opened")
    with place(libvirt=LIBVIRT_URI) as here:
        here.image(data=DISK)
        yield here, here.vm(_name(here), start=True)


def _name(here: Place) -> str:
    """A domain's name is unique on its libvirtd, and others use it too."""
    return here.daemon.name


def qemu_killed() -> str:
    """a guest's QEMU killed (kill -9)"""
    with running() as (here, vm):
        os.kill(_qemu(vm), signal.SIGKILL)
        status = _until_state(here, vm, VmState.FAILED)
        require(bool(status.message), "it does not say why")
        with here.unharmed():
            pass
        here.client.start_vm(vm.spec.name)
        _until_state(here, vm, VmState.RUNNING)
    return f"the VM is failed: {status.message}; started again by order only"


def full_disk_guest() -> str:
    """no space for what a running guest writes, and space again"""
    if not libvirt_answers():
        raise Unable(f"{LIBVIRT_URI} cannot be opened")
    with place(libvirt=LIBVIRT_URI, mounts={"data/vms": "size=1m,mode=711"}) as here:
        here.image(data=writing_boot_sector().ljust(BASE_BYTES, b"\0"))
        here.client.create_vm(
            VmSpec(name=_name(here), image="disk:1", memory_mib=32), power=Power.RUNNING
        )
        vm = here.client.vm(_name(here))
        status = _until_state(here, vm, VmState.PAUSED)
        require("no space left" in status.message, f"it does not say why: {status}")
        here.client.resume_vm(vm.spec.name)
        status = _until_state(here, vm, VmState.PAUSED)
        grown = ["mount", "-o", "remount,size=16m", here.daemon.data_dir / "vms"]
        subprocess.run(grown, check=True)
        here.client.resume_vm(vm.spec.name)
        _until_state(here, vm, VmState.RUNNING)
    return f"the VM is paused: {status.message}; with space, resume lets it go on"


def overlay_deleted() -> str:
    """a VM's disk deleted behind our back, while it runs and while it is off"""
    with running() as (here, vm):
        overlay = here.daemon.data_dir / "vms" / vm.uuid / "root.qcow2"
        overlay.unlink()
        require(here.client.vm(vm.spec.name).status.state is VmState.RUNNING, "it is off")
        here.client.stop_vm(vm.spec.name, force=True)
        _until_state(here, vm, VmState.STOPPED)
        here.client.start_vm(vm.spec.name)
        status = _until_state(here, vm, VmState.FAILED)
        require("root.qcow2" in status.message, status.message)
        require(not overlay.exists(), "an empty disk was put in its place in silence")
        here.client.delete_vm(vm.spec.name, force=True)
        here.client.wait_vm(vm.spec.name, [WaitCondition.ABSENT])
        require(not overlay.parent.exists(), "its directory is left")
    return f"it runs on; its next start fails: {status.message}"


def virsh_destroy() -> str:
    """virsh destroy behind our back"""
    with running() as (here, vm):
        here.virsh("destroy", vm.uuid)
        status = _until_state(here, vm, VmState.STOPPED, VmState.FAILED)
        here.client.start_vm(vm.spec.name)
        _until_state(here, vm, VmState.RUNNING)
    return f"the VM is {status.state.value} and stays off until it is started"


def virsh_undefine() -> str:
    """virsh undefine behind our back, of a VM that runs and of one that is off"""
    with running() as (here, vm):
        for state in (VmState.RUNNING, VmState.STOPPED):
            here.virsh("undefine", vm.uuid)
            until(
                lambda: vm.uuid in here.virsh("list", "--all", "--persistent", "--uuid"),
                lambda: "it is not defined again",
            )
            _until_state(here, vm, state)
            if state is VmState.RUNNING:
                here.client.stop_vm(vm.spec.name, force=True)
                _until_state(here, vm, VmState.STOPPED)
    return "it is defined again; a running guest runs on"


def virsh_edit() -> str:
    """virsh edit behind our back, of a value and of our mark"""
    with running() as (here, vm):
        whole = here.virsh("dumpxml", "--inactive", vm.uuid)

        def memory(kib: int) -> bool:
            return f">{kib}</memory>" in here.virsh("dumpxml", "--inactive", vm.uuid)

        _define(here, whole.replace(">32768<", ">65536<"))
        here.client.update_vm(VmSpec(name=vm.spec.name, description="looked at again"))
        require(memory(65536), "the edit is gone before anything was changed")
        here.client.update_vm(VmSpec(name=vm.spec.name, memory_mib=48))
        until(lambda: memory(49152), lambda: "the change did not reach the definition")
        # An older revision is what a change that never reached libvirt looks like.
        older = here.virsh("dumpxml", "--inactive", vm.uuid).replace('revision="2"', 'revision="1"')
        _define(here, older.replace(">49152<", ">65536<"))
        until(lambda: memory(49152), lambda: "the definition is not put right")
        _until_state(here, vm, VmState.RUNNING)
    return "an edit stands until the next change through Blixard; an older mark is put right"


def _define(here: Place, xml: str) -> None:
    path = here.root / "edited.xml"
    path.write_text(xml)
    here.virsh("define", str(path))


# A libvirtd that answers nothing counts as gone after 4 s here instead of 20.
_IMPATIENT = """
from blixard.hypervisor.libvirt.backend import LibvirtBackend
LibvirtBackend.__init__.__kwdefaults__["call_timeout_seconds"] = 3
"""


@contextmanager
def _private() -> Iterator[tuple[LibvirtHost, Place, Vm]]:
    with libvirt_host() as host, ExitStack() as stack:
        # A new libvirtd first asks QEMU what it can do, for longer than this daemon waits.
        host.inside("virsh", "--connect", "qemu:///system", "capabilities")
        here = stack.enter_context(place(libvirt=host.uri, prelude=_IMPATIENT))
        here.image(data=DISK)
        try:
            yield host, here, here.vm(start=True)
        finally:
            if not host._answers():
                host.start()


def libvirtd_restarted() -> str:
    """libvirtd ended and started again under a running guest"""
    with _private() as (host, here, vm):
        for _ in range(2):
            host.stop()
            host.start()
            _serves(here, vm)
        with here.unharmed():
            pass
    return "connected again; the guest ran on and is seen"


def libvirtd_stopped() -> str:
    """libvirtd ended while calls come"""
    with _private() as (host, here, vm):
        pid = here.daemon.pid
        host.stop()
        require(here.client.health().healthy, "the daemon is not healthy")
        require(len(here.client.list_vms()) == 1, "reads do not go on")
        here.client.stop_vm(vm.spec.name, force=True)
        until(
            lambda: "libvirt" in here.client.vm(vm.spec.name).status.message,
            lambda: f"not told: {here.client.vm(vm.spec.name)}",
        )
        said = here.client.vm(vm.spec.name).status.message
        host.start()
        _until_state(here, vm, VmState.STOPPED)
        require(here.daemon.pid == pid, "the daemon is another process")
    return f"the VM says: {said}; the order was carried out when it was back"


def libvirtd_hung() -> str:
    """libvirtd hung (SIGSTOP) while calls come"""
    with _private() as (host, here, vm):
        pid = here.daemon.pid
        host.signal(signal.SIGSTOP)
        try:
            here.client.stop_vm(vm.spec.name, force=True)
            with ThreadPoolExecutor(4) as threads:
                calls = [threads.submit(here.client.list_vms) for _ in range(20)]
                require(all(len(call.result(30)) == 1 for call in calls), "reads do not go on")
            until(
                lambda: "libvirt" in here.client.vm(vm.spec.name).status.message,
                lambda: f"not told: {here.client.vm(vm.spec.name)}",
            )
            said = here.client.vm(vm.spec.name).status.message
        finally:
            host.signal(signal.SIGCONT)
        _until_state(here, vm, VmState.STOPPED)
        require(here.daemon.pid == pid, "the daemon is another process")
    return f"the VM says: {said}; the order was carried out when it went on"


def _serves(here: Place, vm: Vm) -> None:
    """Orders reach the guest again, which is the one from before."""
    _until_state(here, vm, VmState.RUNNING)
    here.client.stop_vm(vm.spec.name, force=True)
    _until_state(here, vm, VmState.STOPPED)
    here.client.start_vm(vm.spec.name)
    _until_state(here, vm, VmState.RUNNING)


def _until_state(here: Place, vm: Vm, *states: VmState) -> VmStatus:
    def status() -> VmStatus:
        return here.client.vm(vm.spec.name).status

    until(lambda: status().state in states, lambda: f"not {states}: {status()}")
    return status()


def _qemu(vm: Vm) -> int:
    """The process id of a guest's QEMU."""
    command = ["pgrep", "-f", f"uuid {vm.uuid}"]
    return int(subprocess.run(command, check=True, capture_output=True).stdout.split()[0])


FAULTS = (
    qemu_killed,
    full_disk_guest,
    overlay_deleted,
    virsh_destroy,
    virsh_undefine,
    virsh_edit,
    libvirtd_restarted,
    libvirtd_stopped,
    libvirtd_hung,
)
