"""A Linux guest on KVM, between two hosts with the package, enforcing AppArmor and vhost-net.

The hosts have the same firmware UUID. The tests share the guest, and run in order.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.network import NetworkSpec
from blixard.model.operation import OperationState, PlannedWay
from blixard.model.requests import PlanReply, Returning
from blixard.model.vm import DiskSpec, NicSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.real_host import (
    TIMEOUT_SECONDS,
    RealHost,
    assert_confined_on_kvm,
    denials,
    in_guest,
    pair_of_hosts,
    resetting_after_deadlock,
)
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.package.conftest import package, release  # noqa: F401 - fixtures
from tests.system.real_host.conftest import GUEST_IMAGE

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

SECONDS = 900
NAME, ADDRESS = "web", "10.0.5.10"
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
# The hosts have only one link, so a tunnel stands in for the guests' switch.
LAN = """set -e
test ! -e /sys/class/net/br0 || exit 0
ip link add br0 up type bridge
ip address add 10.0.5.{number}/24 dev br0
ip link add lan up master br0 type vxlan id 5 remote {peer} dstport 8472
"""


@pytest.fixture(scope="module")
def hosts(
    tmp_path_factory: pytest.TempPathFactory,
    package: Path,  # noqa: F811
) -> Iterator[dict[str, RealHost]]:
    with pair_of_hosts(tmp_path_factory.mktemp("settings"), "kvm", package) as pair:
        first, second = pair.values()
        for host, peer in ((first, second), (second, first)):
            assert host.run("dpkg --search $(realpath /usr/bin/blixardd)").startswith("blixard:")
            host.run(LAN.format(number=host.number, peer=peer.address))
        yield pair


@pytest.fixture(scope="module")
def client(hosts: dict[str, RealHost]) -> Iterator[Client]:
    """A client of a cluster whose guest runs on host2, and answers pings."""
    subprocess.run([ROOT / "scripts" / "guest-image", GUEST_IMAGE], check=True)
    with hosts["host1"].client() as client:
        if not client.list_vms():
            client.upload_image(GUEST_IMAGE, "tiny", "1")
            client.set_network(NetworkSpec(name="lan", bridge="br0"))
            # With a second vCPU, the guest does not boot on the emulated CPU.
            nics = (NicSpec(network="lan"),)
            spec = VmSpec(name=NAME, image="tiny:1", vcpus=1, memory_mib=160, nics=nics)
            client.create_vm(spec, power=Power.RUNNING, on_node="host2")
        with resetting_after_deadlock(NAME, hosts["host2"].number):
            client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=2 * SECONDS)
        in_guest(client, NAME, f"ip address replace {ADDRESS}/24 dev eth0")
        yield client


def assert_runs_on(node: str, hosts: dict[str, RealHost], client: Client) -> None:
    client.wait_vm(NAME, [WaitCondition.RUNNING, WaitCondition.AGENT], timeout_seconds=SECONDS)
    assert client.vm(NAME).node == node
    assert_confined_on_kvm(hosts[node], NAME)
    assert "/dev/vhost-net" in hosts[node].run(
        f"ls -l /proc/$(cat /run/libvirt/qemu/{NAME}.pid)/fd"
    )
    for host in hosts.values():
        host.run(f"ping -c 1 -w {SECONDS} {ADDRESS}")
        assert denials(host) == []


def complete_live(client: Client, plan: PlanReply) -> None:
    assert plan.operation is not None
    operation = client.wait_operation(plan.operation.id, timeout_seconds=2 * SECONDS)
    assert operation.state is OperationState.COMPLETED, operation
    assert [(step.name, step.way) for step in operation.steps] == [(NAME, PlannedWay.LIVE)]


def test_guest_keeps_running_through_a_drain_and_its_return(
    hosts: dict[str, RealHost], client: Client
) -> None:
    assert_runs_on("host2", hosts, client)
    boot_id = in_guest(client, NAME, BOOT_ID)
    complete_live(client, client.drain_node("host2"))
    assert_runs_on("host1", hosts, client)
    assert in_guest(client, NAME, BOOT_ID) == boot_id
    complete_live(client, client.return_vms("host2", which=Returning.ALL, uncordon=True))
    assert_runs_on("host2", hosts, client)
    assert in_guest(client, NAME, BOOT_ID) == boot_id


def test_guest_reverts_to_a_snapshot_with_memory(
    hosts: dict[str, RealHost], client: Client
) -> None:
    boot_id = in_guest(client, NAME, f"echo before >/run/marker; {BOOT_ID}")
    client.create_snapshot(NAME, "before")
    client.wait_snapshot(NAME, "before", timeout_seconds=SECONDS)
    in_guest(client, NAME, "echo after >/run/marker")
    client.revert_vm(NAME, "before")
    wait_until(lambda: not client.vm(NAME).reverting_to, seconds=SECONDS, poll_seconds=3)
    assert_runs_on("host2", hosts, client)
    assert in_guest(client, NAME, f"cat /run/marker; {BOOT_ID}").split() == ["before", boot_id]


def test_guest_writes_to_a_hot_plugged_volume(hosts: dict[str, RealHost], client: Client) -> None:
    boot_id = in_guest(client, NAME, BOOT_ID)
    disks = (DiskSpec(volume="data", size_mib=16),)
    client.update_vm(VmSpec(name=NAME, disks=disks), update_mask=("disks",))
    find = "grep -lx data /sys/block/*/serial | cut -d/ -f4"
    device = wait_until(lambda: in_guest(client, NAME, find), seconds=SECONDS, poll_seconds=3)
    in_guest(client, NAME, f"{BOOT_ID} | dd of=/dev/{device} conv=fsync")
    read = (
        f"file=$(virsh domblklist {NAME} | awk '$1 == \"{device}\" {{ print $2 }}') && "
        "qemu-img dd -U -O raw bs=512 count=1 if=$file of=/run/sector && head -n1 /run/sector"
    )
    assert hosts["host2"].run(read) == boot_id
    assert_runs_on("host2", hosts, client)
