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
from tests.support.waiting import wait_until
from tests.system.faults.environment import (
    LIBVIRT_URI,
    Environment,
    Unable,
    daemon_environment,
    is_libvirt_available,
    require,
)
from tests.system.faults.libvirt_host import LibvirtHost, libvirt_host

DISK = boot_sector(heeds_power_button=True).ljust(BASE_BYTES, b"\0")


@contextmanager
def running() -> Iterator[tuple[Environment, Vm]]:
    """Start a VM on this host's libvirtd."""
    if not is_libvirt_available():
        raise Unable(f"{LIBVIRT_URI} cannot be opened")
    with daemon_environment(libvirt=LIBVIRT_URI) as env:
        env.image(data=DISK)
        yield env, env.vm(_name(env), start=True)


def _name(env: Environment) -> str:
    """Return a unique name, because other tests share this libvirtd."""
    return env.daemon.name


def qemu_killed() -> str:
    """a guest's QEMU killed (kill -9)"""
    with running() as (env, vm):
        os.kill(_qemu(vm), signal.SIGKILL)
        status = _until_state(env, vm, VmState.FAILED)
        require(bool(status.message), "the status has no message")
        with env.expect_unchanged():
            pass
        env.client.start_vm(vm.spec.name)
        _until_state(env, vm, VmState.RUNNING)
    return f"the VM has failed: {status.message}; it starts again only on request"


def full_disk_guest() -> str:
    """no space for a running guest's writes, then free space again"""
    if not is_libvirt_available():
        raise Unable(f"{LIBVIRT_URI} cannot be opened")
    with daemon_environment(libvirt=LIBVIRT_URI, mounts={"data/vms": "size=1m,mode=711"}) as env:
        env.image(data=writing_boot_sector().ljust(BASE_BYTES, b"\0"))
        # With subclusters, each of the guest's writes allocates one page, which adds up to 2 MiB.
        spec = VmSpec(name=_name(env), image="disk:1", memory_mib=32, disk_mib=32)
        env.client.create_vm(spec, power=Power.RUNNING)
        vm = env.client.vm(_name(env))
        status = _until_state(env, vm, VmState.PAUSED)
        require("no space left" in status.message, f"the status lacks the reason: {status}")
        env.client.resume_vm(vm.spec.name)
        status = _until_state(env, vm, VmState.PAUSED)
        remount = ["mount", "-o", "remount,size=16m", env.daemon.data_dir / "vms"]
        subprocess.run(remount, check=True)
        env.client.resume_vm(vm.spec.name)
        _until_state(env, vm, VmState.RUNNING)
    return f"the VM is paused: {status.message}; with free space, it can be resumed"


def overlay_deleted() -> str:
    """a VM's disk deleted outside Blixard while the VM runs, followed by a restart"""
    with running() as (env, vm):
        overlay = env.daemon.data_dir / "vms" / vm.uuid / "root.qcow2"
        overlay.unlink()
        require(env.client.vm(vm.spec.name).status.state is VmState.RUNNING, "the VM has stopped")
        env.client.stop_vm(vm.spec.name, force=True)
        _until_state(env, vm, VmState.STOPPED)
        env.client.start_vm(vm.spec.name)
        status = _until_state(env, vm, VmState.FAILED)
        require("root.qcow2" in status.message, status.message)
        require(not overlay.exists(), "the disk was silently replaced with an empty disk")
        env.client.delete_vm(vm.spec.name, force=True)
        env.client.wait_vm(vm.spec.name, [WaitCondition.ABSENT])
        require(not overlay.parent.exists(), "the VM's directory remains")
    return f"the guest keeps running; its next start fails: {status.message}"


def virsh_destroy() -> str:
    """virsh destroy outside Blixard"""
    with running() as (env, vm):
        env.virsh("destroy", vm.uuid)
        status = _until_state(env, vm, VmState.STOPPED, VmState.FAILED)
        env.client.start_vm(vm.spec.name)
        _until_state(env, vm, VmState.RUNNING)
    return f"the VM is {status.state.value} and stays off until it is started"


def virsh_undefine() -> str:
    """virsh undefine outside Blixard, of a running and of a stopped VM"""
    with running() as (env, vm):
        for state in (VmState.RUNNING, VmState.STOPPED):
            env.virsh("undefine", vm.uuid)
            wait_until(
                lambda: vm.uuid in env.virsh("list", "--all", "--persistent", "--uuid"),
                lambda: "the domain was not defined again",
            )
            _until_state(env, vm, state)
            if state is VmState.RUNNING:
                env.client.stop_vm(vm.spec.name, force=True)
                _until_state(env, vm, VmState.STOPPED)
    return "the domain is defined again; a running guest keeps running"


def virsh_edit() -> str:
    """virsh edit outside Blixard, of a setting and of Blixard's metadata"""
    with running() as (env, vm):
        xml = env.virsh("dumpxml", "--inactive", vm.uuid)

        def has_memory(kib: int) -> bool:
            return f">{kib}</memory>" in env.virsh("dumpxml", "--inactive", vm.uuid)

        _define(env, xml.replace(">32768<", ">65536<"))
        env.client.update_vm(VmSpec(name=vm.spec.name, description="triggers a reconciliation"))
        require(has_memory(65536), "the edit was reverted without a change to the VM's hardware")
        env.client.update_vm(VmSpec(name=vm.spec.name, memory_mib=48))
        wait_until(lambda: has_memory(49152), lambda: "the change did not reach the definition")
        # An older revision looks like a change that never reached libvirt.
        older = env.virsh("dumpxml", "--inactive", vm.uuid).replace('revision="2"', 'revision="1"')
        _define(env, older.replace(">49152<", ">65536<"))
        wait_until(lambda: has_memory(49152), lambda: "the definition was not repaired")
        _until_state(env, vm, VmState.RUNNING)
    return "an edit stays until the next change through Blixard; an older revision is repaired"


def _define(env: Environment, xml: str) -> None:
    path = env.root / "edited.xml"
    path.write_text(xml)
    env.virsh("define", str(path))


# Detect an unresponsive libvirtd after 4 s instead of 20 s.
_SHORT_TIMEOUT = """
from blixard.hypervisor.libvirt.backend import LibvirtBackend
LibvirtBackend.__init__.__kwdefaults__["call_timeout_seconds"] = 3
"""


@contextmanager
def _private_libvirtd() -> Iterator[tuple[LibvirtHost, Environment, Vm]]:
    with libvirt_host() as host, ExitStack() as stack:
        # A new libvirtd first probes QEMU's capabilities, which takes longer than the short
        # timeout.
        host.inside("virsh", "--connect", "qemu:///system", "capabilities")
        env = stack.enter_context(daemon_environment(libvirt=host.uri, prelude=_SHORT_TIMEOUT))
        env.image(data=DISK)
        try:
            yield host, env, env.vm(start=True)
        finally:
            if not host._is_responding():
                host.start()


def libvirtd_restarted() -> str:
    """libvirtd restarted while a guest runs"""
    with _private_libvirtd() as (host, env, vm):
        for _ in range(2):
            host.stop()
            host.start()
            _check_controllable(env, vm)
        with env.expect_unchanged():
            pass
    return "the daemon reconnected, and the guest kept running"


def libvirtd_stopped() -> str:
    """libvirtd stopped while calls arrive"""
    with _private_libvirtd() as (host, env, vm):
        pid = env.daemon.pid
        host.stop()
        require(env.client.health().healthy, "the daemon is not healthy")
        require(len(env.client.list_vms()) == 1, "reads fail")
        env.client.stop_vm(vm.spec.name, force=True)
        wait_until(
            lambda: "libvirt" in env.client.vm(vm.spec.name).status.message,
            lambda: f"no message about libvirt: {env.client.vm(vm.spec.name)}",
        )
        message = env.client.vm(vm.spec.name).status.message
        host.start()
        _until_state(env, vm, VmState.STOPPED)
        require(env.daemon.pid == pid, "the daemon has restarted")
    return f"status: {message}; the VM was stopped when libvirtd was back"


def libvirtd_hung() -> str:
    """libvirtd hung (SIGSTOP) while calls arrive"""
    with _private_libvirtd() as (host, env, vm):
        pid = env.daemon.pid
        host.signal(signal.SIGSTOP)
        try:
            env.client.stop_vm(vm.spec.name, force=True)
            with ThreadPoolExecutor(4) as threads:
                calls = [threads.submit(env.client.list_vms) for _ in range(20)]
                require(all(len(call.result(30)) == 1 for call in calls), "reads fail")
            wait_until(
                lambda: "libvirt" in env.client.vm(vm.spec.name).status.message,
                lambda: f"no message about libvirt: {env.client.vm(vm.spec.name)}",
            )
            message = env.client.vm(vm.spec.name).status.message
        finally:
            host.signal(signal.SIGCONT)
        _until_state(env, vm, VmState.STOPPED)
        require(env.daemon.pid == pid, "the daemon has restarted")
    return f"status: {message}; the VM was stopped when libvirtd continued"


def _check_controllable(env: Environment, vm: Vm) -> None:
    """Check that the guest is still running, and that it can be stopped and started."""
    _until_state(env, vm, VmState.RUNNING)
    env.client.stop_vm(vm.spec.name, force=True)
    _until_state(env, vm, VmState.STOPPED)
    env.client.start_vm(vm.spec.name)
    _until_state(env, vm, VmState.RUNNING)


def _until_state(env: Environment, vm: Vm, *states: VmState) -> VmStatus:
    def status() -> VmStatus:
        return env.client.vm(vm.spec.name).status

    wait_until(lambda: status().state in states, lambda: f"not {states}: {status()}")
    return status()


def _qemu(vm: Vm) -> int:
    """Return the process ID of a guest's QEMU."""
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
