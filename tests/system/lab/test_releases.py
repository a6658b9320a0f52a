"""In a cluster of Debian 12 and 13, a guest migrates in both directions or is refused up front."""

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
from tests.support.waiting import wait_until
from tests.system.lab.drains.guests import GuestMonitor
from tests.system.lab.moves.cluster import IMAGE, LabEnvironment, lab_environment
from tests.system.lab.moves.guest import Logs
from tests.system.lab.moves.invariants import placement_problems

NEW, OLD = "node1", "node2"

pytestmark = [
    pytest.mark.long,
    pytest.mark.slow,
    pytest.mark.timeout(2 * TIMEOUT_S),
    pytest.mark.parametrize(("source", "other"), [(NEW, OLD), (OLD, NEW)], ids=["on 13", "on 12"]),
]


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    with lab_environment("releases", release="trixie,bookworm") as created:
        found = [created.hosts[name].path("/etc/debian_version").read_text() for name in (NEW, OLD)]
        assert [version.split(".")[0] for version in found] == ["13", "12"]
        created.make_witness_leader()
        yield created


@contextmanager
def running(env: LabEnvironment, node: str, spec: VmSpec) -> Iterator[str]:
    """Run a new VM on a node, and yield its name. With BIOS firmware, its guest counts."""
    spec = replace(spec, name=f"{spec.name}-{node}", image=IMAGE, memory_mib=128)
    env.client().create_vm(spec, power=Power.RUNNING, on_node=node)
    try:
        env.client().wait_vm(spec.name, [WaitCondition.RUNNING])
        yield spec.name
    finally:
        env.client().delete_vm(spec.name, force=True)


def migrate_via(env: LabEnvironment, name: str, *nodes: str) -> None:
    for node in nodes:
        env.migrate(env.client().vm(name), node)
        wait_until(lambda: not any(placement_problems(env, name)), f"{name} runs only on {node}")


def reboot(env: LabEnvironment, name: str) -> None:
    env.client().restart_vm(name, force=True)
    env.client().wait_vm(name, [WaitCondition.RUNNING])
    with Logs(env.hosts.values(), env.client().vm(name).uuid) as logs:
        before = logs.count()
        wait_until(lambda: logs.count() > before, f"{name} counts again")


def test_new_guest_migrates_in_both_directions(
    env: LabEnvironment, source: str, other: str
) -> None:
    with running(env, source, VmSpec(name="new")) as name, GuestMonitor(env, [name]) as monitor:
        migrate_via(env, name, other, source)
        monitor.check()


def test_guest_with_uefi_and_a_display_migrates_in_both_directions(
    env: LabEnvironment, source: str, other: str
) -> None:
    spec = VmSpec(name="uefi", firmware=Firmware.UEFI, graphics=Graphics.VNC)
    with running(env, source, spec) as name:
        migrate_via(env, name, other, source)


def test_guest_with_several_cores_migrates_only_offline(
    env: LabEnvironment, source: str, other: str
) -> None:
    client = env.client()
    with running(env, source, VmSpec(name="cores", vcpus=2, hyperv=True)) as name:
        with pytest.raises(BlixardError, match="between QEMU 7 and QEMU 10: use --offline"):
            client.migrate_vm(name, other, force=True)
        ended = client.wait_operation(client.migrate_vm(name, other, offline=True).id)
        assert ended.state is OperationState.COMPLETED, ended.message
        wait_until(lambda: not any(placement_problems(env, name)), f"{name} runs only on {other}")


def test_hotplugged_devices_survive_migrations(
    env: LabEnvironment, source: str, other: str
) -> None:
    spec = VmSpec(name="changed", max_vcpus=2)
    with running(env, other, spec) as name, GuestMonitor(env, [name]) as monitor:
        migrate_via(env, name, source)
        vm = env.client().vm(name)
        nics = (*vm.spec.nics, NicSpec(network="nat"))
        disks = (DiskSpec(volume=name, size_mib=16),)
        env.client().update_vm(VmSpec(name=name, vcpus=2, nics=nics, disks=disks))

        def has_all(node: str) -> bool:
            xml = env.hosts[node].run("virsh", "dumpxml", vm.uuid)
            found = xml.count("<interface "), xml.count("device='disk'")
            wanted = len(nics), len(("root", "seed", "volume"))
            return found == wanted and env.client().vm(name).status.vcpus == 2

        wait_until(lambda: has_all(source), "the guest has its new CPU, interface and disk")
        for node in (other, source):
            migrate_via(env, name, node)
            assert has_all(node)
        monitor.check()


def test_guest_rebooted_on_another_release_migrates_back(
    env: LabEnvironment, source: str, other: str
) -> None:
    with running(env, other, VmSpec(name="rebooted")) as name:
        migrate_via(env, name, source)
        reboot(env, name)
        with GuestMonitor(env, [name]) as monitor:
            migrate_via(env, name, other, source)
            monitor.check()


def test_guest_with_the_host_cpu_migrates_only_offline(
    env: LabEnvironment, source: str, other: str
) -> None:
    client = env.client()
    with running(env, source, VmSpec(name="host")) as name:
        client.update_vm(VmSpec(name=name), platform=PlatformWish.HOST)
        reboot(env, name)
        with pytest.raises(BlixardError, match=r"(cpu|machine): .*--offline"):
            client.migrate_vm(name, other, force=True)
        assert not client.operations(vm=name)
        assert not list(placement_problems(env, name)), (
            "the refused migration must leave nothing on the target"
        )

        ended = client.wait_operation(client.migrate_vm(name, other, offline=True).id)
        assert ended.state is OperationState.COMPLETED, ended.message
        wait_until(lambda: not any(placement_problems(env, name)), f"{name} runs only on {other}")
