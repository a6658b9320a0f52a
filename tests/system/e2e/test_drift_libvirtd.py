"""What a node says of its guests once libvirtd is back: restarted, killed, hung."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator

import pytest

from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from tests.hypervisor.hosts import BASE_BYTES, boot_sector
from tests.system.e2e.test_drift import Guest
from tests.system.faults.environment import Place, Unable, place
from tests.system.faults.libvirt_host import LibvirtHost, libvirt_host

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

QUICK = """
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
def here(host: LibvirtHost) -> Iterator[Place]:
    with place(libvirt=host.uri, prelude=QUICK) as here:
        here.image(data=boot_sector(heeds_power_button=True).ljust(BASE_BYTES, b"\0"))
        yield here


def running(here: Place, name: str) -> Guest:
    spec = VmSpec(name=name, image="disk:1", memory_mib=32)
    here.client.create_vm(spec, power=Power.RUNNING)
    vm = here.client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=60).vm
    assert vm is not None
    return Guest(here.client, vm, here.daemon.data_dir)


@pytest.mark.parametrize("killed", [False, True])
def test_guests_that_ended_while_libvirtd_was_away(
    host: LibvirtHost, here: Place, killed: bool
) -> None:
    alive, dead = running(here, "alive"), running(here, "dead")
    pid = alive.pid
    if killed:
        host.signal(signal.SIGKILL)
    else:
        host.stop()
    os.kill(dead.pid, signal.SIGKILL)
    assert len(here.client.list_vms()) == 2, "reads do not go on"
    host.start()
    dead.comes_to(VmState.FAILED)
    alive.comes_to(VmState.RUNNING)
    assert alive.pid == pid


def test_a_failure_is_still_one_after_a_restart_of_libvirtd(host: LibvirtHost, here: Place) -> None:
    guest = running(here, "dead")
    os.kill(guest.pid, signal.SIGKILL)
    why = guest.comes_to(VmState.FAILED).message
    for restart in (here.daemon.kill, host.stop):
        restart()
        if restart == host.stop:
            host.start()
            here.daemon.wait_event("connected again to libvirt at " + host.uri)
        else:
            here.daemon.start()
        assert guest.comes_to(VmState.FAILED).message == why


def test_orders_and_deletions_wait_for_a_hung_libvirtd(host: LibvirtHost, here: Place) -> None:
    stopped, deleted = running(here, "stopped"), running(here, "deleted")
    host.signal(signal.SIGSTOP)
    try:
        here.client.stop_vm(stopped.name, force=True)
        here.client.delete_vm(deleted.name, force=True)
        stopped.until(lambda one: "libvirt" in one.message, "told what it waits for")
    finally:
        host.signal(signal.SIGCONT)
    stopped.comes_to(VmState.STOPPED)
    here.client.wait_vm(deleted.name, [WaitCondition.ABSENT], timeout_seconds=60)
    assert not deleted.directory.exists()
