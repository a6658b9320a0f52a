"""The libvirt hook refuses to start a VM without a run permit, and never stops a running guest."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from tests.hypervisor.host.test_permit_files import HOOK
from tests.hypervisor.hosts import BASE_BYTES, boot_sector
from tests.support.waiting import wait_until
from tests.system.e2e.test_drift import Guest
from tests.system.faults.environment import Environment, Unable, daemon_environment
from tests.system.faults.libvirt_host import LibvirtHost, libvirt_host

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

FOREIGN = """
<domain type='qemu'><name>theirs</name><memory unit='MiB'>32</memory>
<os><type arch='x86_64' machine='q35'>hvm</type></os></domain>
"""


@pytest.fixture
def host() -> Iterator[LibvirtHost]:
    if os.geteuid() != 0:
        pytest.skip("namespaces need root")
    try:
        with libvirt_host() as host:
            yield host
    except Unable as error:
        pytest.skip(str(error))


@pytest.fixture
def env(host: LibvirtHost) -> Iterator[Environment]:
    with daemon_environment(libvirt=host.uri) as env:
        env.image(data=boot_sector(heeds_power_button=True).ljust(BASE_BYTES, b"\0"))
        yield env


def create_guest(env: Environment, name: str, power: Power) -> Guest:
    spec = VmSpec(name=name, image="disk:1", memory_mib=32)
    env.client.create_vm(spec, power=power)
    state = WaitCondition.RUNNING if power is Power.RUNNING else WaitCondition.DEFINED
    vm = env.client.wait_vm(name, [state], timeout_seconds=60).vm
    assert vm is not None
    return Guest(env.client, vm, env.daemon.data_dir)


def virsh(env: Environment, *args: str) -> str:
    """Run virsh and return its error output."""
    command = ["virsh", "-q", "-c", env.uri, *args]
    return subprocess.run(command, capture_output=True, text=True, check=False).stderr


def restart_libvirtd(host: LibvirtHost) -> None:
    """Restart libvirtd, which then calls the hook for each running guest."""
    host.stop()
    host.start()


def test_guests_keep_running_and_start_only_with_a_permit(
    host: LibvirtHost, env: Environment, tmp_path: Path
) -> None:
    on = create_guest(env, "on", Power.RUNNING)
    create_guest(env, "off", Power.STOPPED)
    foreign = tmp_path / "theirs.xml"
    foreign.write_text(FOREIGN)
    assert virsh(env, "define", str(foreign)) == ""
    assert virsh(env, "start", "theirs") == ""
    pid = on.pid

    def guests_survived() -> bool:
        # After a restart, this call waits until libvirtd has reconnected to the guest.
        running = all("running" in env.virsh("domstate", name) for name in ("on", "theirs"))
        return running and on.pid == pid

    host.add_hook(HOOK)
    restart_libvirtd(host)
    assert guests_survived(), "with the daemon running"
    wait_until(lambda: env.client.vm("on").status.state is VmState.RUNNING, lambda: env.daemon.log)

    env.daemon.stop()
    restart_libvirtd(host)
    assert guests_survived(), "with the daemon stopped"
    assert virsh(env, "start", "off") == ""
    assert virsh(env, "managedsave", "off") == ""  # so that the next start restores it

    permits = env.daemon.run_dir / "permits"
    for permit in permits.iterdir():  # as a host reboot does, except that the guests keep running
        permit.unlink()
    restart_libvirtd(host)
    assert guests_survived(), "without any permit"
    assert "does not let VM off run on this host now" in virsh(env, "start", "off")
    assert virsh(env, "destroy", "theirs") == ""
    assert virsh(env, "start", "theirs") == ""

    env.daemon.start()
    wait_until(lambda: len(list(permits.iterdir())) == 2, lambda: env.daemon.log)
    assert virsh(env, "start", "off") == ""
    env.client.wait_vm("off", [WaitCondition.RUNNING], timeout_seconds=60)
    env.client.stop_vm("off", force=True)
    env.client.wait_vm("off", [WaitCondition.STOPPED], timeout_seconds=60)

    env.daemon.stop()
    (env.daemon.data_dir / "permits").unlink()
    restart_libvirtd(host)
    assert guests_survived(), "with the daemon removed"
    assert virsh(env, "start", "off") == "", "without Blixard's data, the hook allows the start"
    env.daemon.start()


NEW_BOOT_ID = """
from blixard.reconcile.host.autostart_loop import AutostartLoop
original_init = AutostartLoop.__init__
AutostartLoop.__init__ = lambda self, ports, **rest: original_init(
    self, ports, **(rest | {"boot_id": "next"})
)
"""


def test_running_guests_are_started_after_a_host_reboot(
    host: LibvirtHost, env: Environment
) -> None:
    on = create_guest(env, "on", Power.RUNNING)
    create_guest(env, "off", Power.STOPPED)
    host.add_hook(HOOK)
    env.daemon.stop()
    os.kill(on.pid, signal.SIGKILL)
    restart_libvirtd(host)
    for permit in (env.daemon.run_dir / "permits").iterdir():
        permit.unlink()
    assert "does not let VM on run" in virsh(env, "start", "on"), "as libvirt-guests may try"

    env.daemon.prelude = NEW_BOOT_ID
    env.daemon.start()
    wait_until(lambda: "running" in env.virsh("domstate", "on"), lambda: env.daemon.log)
    env.client.wait_vm("on", [WaitCondition.RUNNING], timeout_seconds=60)
    assert env.client.vm("off").status.state is VmState.STOPPED
