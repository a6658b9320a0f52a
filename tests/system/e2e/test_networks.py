"""Real guests on the node's NAT network and on a bridge of the host, and moved while they run."""

from __future__ import annotations

import ipaddress
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import NicSpec, Power, Vm, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains, virsh

pytestmark = [pytest.mark.libvirt, pytest.mark.slow, pytest.mark.timeout(1200)]

BRIDGE, NAT, SUBNET = "bxe2e-br", "bxe2e-nat", "10.217.200.0/24"
HOST, FIRST, SECOND = "10.218.77.1", "10.218.77.11", "10.218.77.12"
SECONDS = 300.0

GIVEN, CHANGED = "10.217.200.77", "10.217.200.78"

# It asks again when its link comes back, as most DHCP clients do; that of busybox does not.
FIRST_DATA = f"""#!/bin/sh
ip link set eth1 up
ip addr add {FIRST}/24 dev eth1
changes=/sys/class/net/eth0/carrier_changes
before=$(cat $changes)
echo FIRST-UP
while [ "$(cat $changes)" = "$before" ]; do sleep 1; done
until udhcpc -i eth0 -s /bin/on-lease -n; do :; done
"""
SECOND_DATA = f"""#!/bin/sh
ip addr add {SECOND}/24 dev eth0
until ping -c 1 -W 1 {FIRST}; do :; done
echo PING-OK
until [ -e /sys/class/net/eth1 ]; do sleep 1; done
ip link set eth1 up
until udhcpc -i eth1 -s /bin/on-lease -n; do :; done
echo PLUGGED
until [ ! -e /sys/class/net/eth1 ]; do sleep 1; done
echo UNPLUGGED
"""


def ip(*arguments: str) -> None:
    subprocess.run(("ip", *arguments), check=True, capture_output=True, text=True)


@pytest.fixture(scope="module")
def bridge() -> Iterator[None]:
    try:
        ip("link", "add", BRIDGE, "type", "bridge")
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"no bridge can be made here: {getattr(error, 'stderr', error)}")
    try:
        ip("address", "add", f"{HOST}/24", "dev", BRIDGE)
        ip("link", "set", BRIDGE, "up")
        yield
    finally:
        ip("link", "delete", BRIDGE)


@pytest.fixture(scope="module")
def client(bridge: None, guest_image: Path) -> Iterator[Client]:
    if not virsh("version"):
        pytest.skip("qemu:///system cannot be opened on this host")
    with scratch_directory() as root:
        settings = {
            "vm.backend": "libvirt",
            "vm.accelerator": "tcg",
            "vm.nat_network": NAT,
            "vm.nat_subnet": SUBNET,
            "networks": f"lan={BRIDGE}",
        }
        daemon = DaemonProcess(root, name="e2enet", settings=settings)
        daemon.start()
        try:
            with Client(endpoint=daemon.endpoint) as client:
                client.upload_image(guest_image, "tiny", "1")
                yield client
        finally:
            daemon.close()
            remove_domains(daemon.data_dir)
            virsh("net-destroy", NAT)
            for file in Path("/var/lib/libvirt/dnsmasq").glob(f"{NAT}.blixard*"):
                file.unlink()


def create(client: Client, name: str, nics: tuple[NicSpec, ...], user_data: str) -> None:
    spec = VmSpec(
        name=name, image="tiny:1", vcpus=1, memory_mib=128, nics=nics, user_data=user_data
    )
    client.create_vm(spec, power=Power.RUNNING)


def says(client: Client, name: str, text: str) -> None:
    client.wait_vm(name, [WaitCondition.CONSOLE], console_text=text, timeout_seconds=SECONDS)


def becomes(client: Client, name: str, wanted: Callable[[Vm], bool]) -> Vm:
    """The VM once it is as wanted: the API has no condition for a certain address."""
    deadline = time.monotonic() + SECONDS
    while not wanted(vm := client.vm(name)):
        assert time.monotonic() < deadline, vm.status
        time.sleep(0.2)
    return vm


def leased(vm: Vm) -> list[str]:
    subnet = ipaddress.ip_network(SUBNET)
    return [text for text in vm.status.addresses if ipaddress.ip_address(text) in subnet]


def reached(address: str) -> None:
    """The host comes to the guest, which says itself that nobody listens there."""
    deadline = time.monotonic() + SECONDS
    while True:
        try:
            socket.create_connection((address, 9), timeout=20).close()
        except ConnectionRefusedError:
            return
        except OSError as error:  # a slow guest: three ARP requests in three seconds were in vain
            assert time.monotonic() < deadline, error
        else:
            pytest.fail(f"somebody listens at {address}")


def test_guests_are_leased_addresses_meet_on_a_bridge_and_change_networks(client: Client) -> None:
    nat, lan = NicSpec(network="nat", address=GIVEN), NicSpec(network="lan")
    create(client, "e2e-net1", (nat, lan), FIRST_DATA)
    create(client, "e2e-net2", (lan,), SECOND_DATA)
    client.wait_vm("e2e-net1", [WaitCondition.ADDRESS], timeout_seconds=SECONDS)
    # That one can be the bridge's, where the two guests speak to each other, and the host hears it.
    assert leased(becomes(client, "e2e-net1", lambda vm: bool(leased(vm)))) == [GIVEN]
    assert "no" in virsh("net-info", NAT).split("Persistent:")[1].split()[0]

    says(client, "e2e-net1", "FIRST-UP")
    says(client, "e2e-net2", "PING-OK")
    for there in (GIVEN, FIRST, SECOND):  # the host, too, reaches them
        reached(there)
    becomes(client, "e2e-net1", lambda vm: vm.status.addresses == (GIVEN, FIRST))
    second = becomes(client, "e2e-net2", lambda vm: vm.status.addresses == (SECOND,))

    (lan,) = second.spec.nics
    both = VmSpec(name="e2e-net2", nics=(lan, NicSpec(network="nat")))
    assert not client.update_vm(both, update_mask=("nics",)).status.reboot_required
    says(client, "e2e-net2", "PLUGGED")
    plugged = becomes(client, "e2e-net2", lambda vm: bool(leased(vm)))
    assert plugged.status.addresses == (SECOND, *leased(plugged))  # in the order of the cards

    client.update_vm(VmSpec(name="e2e-net2", nics=(lan,)), update_mask=("nics",))
    says(client, "e2e-net2", "UNPLUGGED")
    after = becomes(client, "e2e-net2", lambda vm: vm.status.addresses == (SECOND,))
    assert after.status.message == ""
    assert after.status.since_ms == second.status.since_ms, "it ran on"

    other = VmSpec(
        name="e2e-net1", nics=(NicSpec(network="nat", address=CHANGED), NicSpec(network="lan"))
    )
    assert not client.update_vm(other, update_mask=("nics",)).status.reboot_required
    becomes(client, "e2e-net1", lambda vm: leased(vm) == [CHANGED])
    reached(CHANGED)
