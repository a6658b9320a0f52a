"""libvirt's hook in a libvirtd: who may start what, and that it ends no guest."""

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
from tests.system.e2e.test_drift import Guest
from tests.system.faults.environment import Place, Unable, place, until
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
def here(host: LibvirtHost) -> Iterator[Place]:
    with place(libvirt=host.uri) as here:
        here.image(data=boot_sector(heeds_power_button=True).ljust(BASE_BYTES, b"\0"))
        yield here


def made(here: Place, name: str, power: Power) -> Guest:
    spec = VmSpec(name=name, image="disk:1", memory_mib=32)
    here.client.create_vm(spec, power=power)
    state = WaitCondition.RUNNING if power is Power.RUNNING else WaitCondition.DEFINED
    vm = here.client.wait_vm(name, [state], timeout_seconds=60).vm
    assert vm is not None
    return Guest(here.client, vm, here.daemon.data_dir)


def virsh(here: Place, *words: str) -> str:
    """What virsh complains of."""
    command = ["virsh", "-q", "-c", here.uri, *words]
    return subprocess.run(command, capture_output=True, text=True, check=False).stderr


def restarted(host: LibvirtHost) -> None:
    """libvirtd anew: it asks the hook about each running guest."""
    host.stop()
    host.start()


def test_guests_run_on_and_start_only_with_a_permit(
    host: LibvirtHost, here: Place, tmp_path: Path
) -> None:
    on = made(here, "on", Power.RUNNING)
    made(here, "off", Power.STOPPED)
    foreign = tmp_path / "theirs.xml"
    foreign.write_text(FOREIGN)
    assert virsh(here, "define", str(foreign)) == ""
    assert virsh(here, "start", "theirs") == ""
    pid = on.pid

    def lives() -> bool:
        # This waits until libvirtd is done with the guest, where it has just started.
        running = all("running" in here.virsh("domstate", name) for name in ("on", "theirs"))
        return running and on.pid == pid

    host.add_hook(HOOK)
    restarted(host)
    assert lives(), "with the daemon running"
    until(lambda: here.client.vm("on").status.state is VmState.RUNNING, lambda: here.daemon.log)

    here.daemon.stop()
    restarted(host)
    assert lives(), "with the daemon stopped"
    assert virsh(here, "start", "off") == ""
    assert virsh(here, "managedsave", "off") == ""  # so that the next start restores it

    permits = here.daemon.run_dir / "permits"
    for permit in permits.iterdir():  # as a boot of the host does, but for the guests
        permit.unlink()
    restarted(host)
    assert lives(), "without any permit"
    assert "does not let VM off run on this host now" in virsh(here, "start", "off")
    assert virsh(here, "destroy", "theirs") == ""
    assert virsh(here, "start", "theirs") == ""

    here.daemon.start()
    until(lambda: len(list(permits.iterdir())) == 2, lambda: here.daemon.log)
    assert virsh(here, "start", "off") == ""
    here.client.wait_vm("off", [WaitCondition.RUNNING], timeout_seconds=60)
    here.client.stop_vm("off", force=True)
    here.client.wait_vm("off", [WaitCondition.STOPPED], timeout_seconds=60)

    here.daemon.stop()
    (here.daemon.data_dir / "permits").unlink()
    restarted(host)
    assert lives(), "with the daemon removed"
    assert virsh(here, "start", "off") == "", "whose files they are is their owner's business then"
    here.daemon.start()


BOOTED = """
from blixard.reconcile.host.autostart_loop import AutostartLoop
made = AutostartLoop.__init__
AutostartLoop.__init__ = lambda self, ports, **rest: made(
    self, ports, **(rest | {"boot_id": "next"})
)
"""


def test_after_a_boot_guests_are_on_again(host: LibvirtHost, here: Place) -> None:
    on = made(here, "on", Power.RUNNING)
    made(here, "off", Power.STOPPED)
    host.add_hook(HOOK)
    here.daemon.stop()
    os.kill(on.pid, signal.SIGKILL)
    restarted(host)
    for permit in (here.daemon.run_dir / "permits").iterdir():
        permit.unlink()
    assert "does not let VM on run" in virsh(here, "start", "on"), "as libvirt-guests may try"

    here.daemon.prelude = BOOTED
    here.daemon.start()
    until(lambda: "running" in here.virsh("domstate", "on"), lambda: here.daemon.log)
    here.client.wait_vm("on", [WaitCondition.RUNNING], timeout_seconds=60)
    assert here.client.vm("off").status.state is VmState.STOPPED
