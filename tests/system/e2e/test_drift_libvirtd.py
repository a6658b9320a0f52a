"""How a node reports its guests after libvirtd was restarted, killed or hung."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator

import pytest

from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from tests.hypervisor.hosts import BASE_BYTES, boot_sector
from tests.system.e2e.test_drift import Guest
from tests.system.faults.environment import Environment, Unable, daemon_environment
from tests.system.faults.libvirt_host import LibvirtHost, libvirt_host

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

SHORT_TIMEOUT = """
from blixard.hypervisor.libvirt.backend import LibvirtBackend
LibvirtBackend.__init__.__kwdefaults__["call_timeout_seconds"] = 3
"""


@pytest.fixture(scope="module")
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
    with daemon_environment(libvirt=host.uri, prelude=SHORT_TIMEOUT) as env:
        env.image(data=boot_sector(heeds_power_button=True).ljust(BASE_BYTES, b"\0"))
        yield env


def start_guest(env: Environment, name: str) -> Guest:
    spec = VmSpec(name=name, image="disk:1", memory_mib=32)
    env.client.create_vm(spec, power=Power.RUNNING)
    vm = env.client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=60).vm
    assert vm is not None
    return Guest(env.client, vm, env.daemon.data_dir)


@pytest.mark.long
@pytest.mark.parametrize("killed", [False, True])
def test_guest_that_died_while_libvirtd_was_down_is_reported(
    host: LibvirtHost, env: Environment, killed: bool
) -> None:
    alive, dead = start_guest(env, "alive"), start_guest(env, "dead")
    pid = alive.pid
    if killed:
        host.signal(signal.SIGKILL)
    else:
        host.stop()
    os.kill(dead.pid, signal.SIGKILL)
    assert len(env.client.list_vms()) == 2, "reads fail"
    host.start()
    dead.wait_for_state(VmState.FAILED)
    alive.wait_for_state(VmState.RUNNING)
    assert alive.pid == pid


@pytest.mark.long
def test_failure_is_still_reported_after_daemon_and_libvirtd_restarts(
    host: LibvirtHost, env: Environment
) -> None:
    guest = start_guest(env, "dead")
    os.kill(guest.pid, signal.SIGKILL)
    message = guest.wait_for_state(VmState.FAILED).message
    for restart in (env.daemon.kill, host.stop):
        restart()
        if restart == host.stop:
            host.start()
            env.daemon.wait_event("reconnected to libvirt at " + host.uri)
        else:
            env.daemon.start()
        assert guest.wait_for_state(VmState.FAILED).message == message


@pytest.mark.long
def test_stop_and_delete_wait_for_a_hung_libvirtd(host: LibvirtHost, env: Environment) -> None:
    stopped, deleted = start_guest(env, "stopped"), start_guest(env, "deleted")
    host.signal(signal.SIGSTOP)
    try:
        env.client.stop_vm(stopped.name, force=True)
        env.client.delete_vm(deleted.name, force=True)
        stopped.until(lambda status: "libvirt" in status.message, "the status mentions libvirt")
    finally:
        host.signal(signal.SIGCONT)
    stopped.wait_for_state(VmState.STOPPED)
    env.client.wait_vm(deleted.name, [WaitCondition.ABSENT], timeout_seconds=60)
    assert not deleted.directory.exists()
