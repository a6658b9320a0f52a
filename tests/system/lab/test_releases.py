"""Debian 12 and 13 in one cluster: a guest goes from each to the other, or is refused in time."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState
from blixard.model.platform import PlatformWish
from blixard.model.vm import DiskSpec, Firmware, Graphics, NicSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.drains.guests import Watch
from tests.system.lab.moves.cluster import IMAGE, Stand, standing, until
from tests.system.lab.moves.guest import Logs
from tests.system.lab.moves.invariants import astray

NEW, OLD = "node1", "node2"

pytestmark = [
    pytest.mark.long,
    pytest.mark.slow,
    pytest.mark.timeout(2 * TIMEOUT_S),
    pytest.mark.parametrize(("here", "there"), [(NEW, OLD), (OLD, NEW)], ids=["on 13", "on 12"]),
]


@pytest.fixture(scope="module")
def stand() -> Iterator[Stand]:
    with standing("releases", release="trixie,bookworm") as made:
        found = [made.hosts[name].path("/etc/debian_version").read_text() for name in (NEW, OLD)]
        assert [version.split(".")[0] for version in found] == ["13", "12"]
        made.lead()
        yield made


@contextmanager
def running(stand: Stand, node: str, spec: VmSpec) -> Iterator[str]:
    """The name of a new VM on this node, whose guest counts if it has a BIOS."""
    spec = replace(spec, name=f"{spec.name}-{node}", image=IMAGE, memory_mib=128)
    stand.ask().create_vm(spec, power=Power.RUNNING, on_node=node)
    try:
        stand.ask().wait_vm(spec.name, [WaitCondition.RUNNING])
        yield spec.name
    finally:
        stand.ask().delete_vm(spec.name, force=True)


def travel(stand: Stand, name: str, *nodes: str) -> None:
    for node in nodes:
        stand.move(stand.ask().vm(name), node)
        until(lambda: not any(astray(stand, name)), f"{name} runs on {node} alone")


def reboot(stand: Stand, name: str) -> None:
    stand.ask().restart_vm(name, force=True)
    stand.ask().wait_vm(name, [WaitCondition.RUNNING])
    with Logs(stand.hosts.values(), stand.ask().vm(name).uuid) as logs:
        before = logs.count()
        until(lambda: logs.count() > before, f"{name} counts again")


def test_a_new_guest_goes_there_and_back(stand: Stand, here: str, there: str) -> None:
    with running(stand, here, VmSpec(name="new")) as name, Watch(stand, [name]) as watch:
        travel(stand, name, there, here)
        watch.check()


def test_so_does_one_with_uefi_and_a_screen(stand: Stand, here: str, there: str) -> None:
    spec = VmSpec(name="uefi", firmware=Firmware.UEFI, graphics=Graphics.VNC)
    with running(stand, here, spec) as name:
        travel(stand, name, there, here)


def test_a_guest_keeps_what_it_got_while_it_ran(stand: Stand, here: str, there: str) -> None:
    spec = VmSpec(name="changed", max_vcpus=2)
    with running(stand, there, spec) as name, Watch(stand, [name]) as watch:
        travel(stand, name, here)
        vm = stand.ask().vm(name)
        nics = (*vm.spec.nics, NicSpec(network="nat"))
        disks = (DiskSpec(volume=name, size_mib=16),)
        stand.ask().update_vm(VmSpec(name=name, vcpus=2, nics=nics, disks=disks))

        def has_all(node: str) -> bool:
            xml = stand.hosts[node].run("virsh", "dumpxml", vm.uuid)
            found = xml.count("<interface "), xml.count("device='disk'")
            wanted = len(nics), len(("root", "seed", "volume"))
            return found == wanted and stand.ask().vm(name).status.vcpus == 2

        until(lambda: has_all(here), "the guest has its new CPU, card and disk")
        for node in (there, here):
            travel(stand, name, node)
            assert has_all(node)
        watch.check()


def test_a_guest_that_was_rebooted_goes_home(stand: Stand, here: str, there: str) -> None:
    with running(stand, there, VmSpec(name="rebooted")) as name:
        travel(stand, name, here)
        reboot(stand, name)
        with Watch(stand, [name]) as watch:
            travel(stand, name, there, here)
            watch.check()


def test_a_guest_with_its_hosts_cpu_moves_offline_only(stand: Stand, here: str, there: str) -> None:
    client = stand.ask()
    with running(stand, here, VmSpec(name="host")) as name:
        client.update_vm(VmSpec(name=name), platform=PlatformWish.HOST)
        reboot(stand, name)
        with pytest.raises(BlixardError, match=r"(cpu|machine): .*--offline"):
            client.migrate_vm(name, there, force=True)
        assert not client.operations(vm=name)
        assert not list(astray(stand, name)), "nothing of it has reached the other host"

        ended = client.wait_operation(client.migrate_vm(name, there, offline=True).id)
        assert ended.state is OperationState.COMPLETED, ended.message
        until(lambda: not any(astray(stand, name)), f"{name} runs on {there} alone")
