"""Real guests on the NAT network and on a host bridge, with interface changes while they run."""

from __future__ import annotations

import ipaddress
import socket
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import NicSpec, Power, Vm, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains, virsh
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.libvirt, pytest.mark.slow, pytest.mark.timeout(1200)]

BRIDGE, NAT, SUBNET = "bxe2e-br", "bxe2e-nat", "10.217.200.0/24"
HOST, FIRST, SECOND = "10.218.77.1", "10.218.77.11", "10.218.77.12"
SECONDS = 300.0

STATIC = "10.217.200.77"

# The guest renews its lease when the link returns. Most DHCP clients do that, but busybox's does
# not.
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


def wait_for_console(client: Client, name: str, text: str) -> None:
    client.wait_vm(name, [WaitCondition.CONSOLE], console_text=text, timeout_seconds=SECONDS)


def leased(vm: Vm) -> list[str]:
    subnet = ipaddress.ip_network(SUBNET)
    return [text for text in vm.status.addresses if ipaddress.ip_address(text) in subnet]


def check_reachable(address: str) -> None:
    """Check that the host reaches the guest, which refuses a connection to a closed port."""
    deadline = time.monotonic() + SECONDS
    while True:
        try:
            socket.create_connection((address, 9), timeout=20).close()
        except ConnectionRefusedError:
            return
        except OSError as error:  # a slow guest did not answer the ARP requests in time
            assert time.monotonic() < deadline, error
        else:
            pytest.fail(f"unexpected listener at {address}")


def test_guests_get_leases_communicate_on_a_bridge_and_change_networks(client: Client) -> None:
    nat, lan = NicSpec(network="nat", address=STATIC), NicSpec(network="lan")
    create(client, "e2e-net1", (nat, lan), FIRST_DATA)
    create(client, "e2e-net2", (lan,), SECOND_DATA)
    client.wait_vm("e2e-net1", [WaitCondition.ADDRESS], timeout_seconds=SECONDS)
    # The first address may be on the bridge, where the host sees the traffic between the guests.
    assert leased(
        wait_until(partial(client.vm, "e2e-net1"), holds=lambda vm: bool(leased(vm)))
    ) == [STATIC]
    assert "no" in virsh("net-info", NAT).split("Persistent:")[1].split()[0]

    wait_for_console(client, "e2e-net1", "FIRST-UP")
    wait_for_console(client, "e2e-net2", "PING-OK")
    for address in (STATIC, FIRST, SECOND):  # the host reaches the guests too
        check_reachable(address)
    wait_until(
        partial(client.vm, "e2e-net1"), holds=lambda vm: vm.status.addresses == (STATIC, FIRST)
    )
    second = wait_until(
        partial(client.vm, "e2e-net2"), holds=lambda vm: vm.status.addresses == (SECOND,)
    )

    (lan,) = second.spec.nics
    both = VmSpec(name="e2e-net2", nics=(lan, NicSpec(network="nat")))
    assert not client.update_vm(both, update_mask=("nics",)).status.reboot_required
    wait_for_console(client, "e2e-net2", "PLUGGED")
    plugged = wait_until(partial(client.vm, "e2e-net2"), holds=lambda vm: bool(leased(vm)))
    assert plugged.status.addresses == (SECOND, *leased(plugged))  # in interface order

    client.update_vm(VmSpec(name="e2e-net2", nics=(lan,)), update_mask=("nics",))
    wait_for_console(client, "e2e-net2", "UNPLUGGED")
    after = wait_until(
        partial(client.vm, "e2e-net2"), holds=lambda vm: vm.status.addresses == (SECOND,)
    )
    assert after.status.message == ""
    assert after.status.since_ms == second.status.since_ms, "the guest must not restart"

    # The DHCP server still has the lease of the removed interface.
    (freed,) = leased(plugged)
    other = VmSpec(
        name="e2e-net1", nics=(NicSpec(network="nat", address=freed), NicSpec(network="lan"))
    )
    assert not client.update_vm(other, update_mask=("nics",)).status.reboot_required
    wait_until(partial(client.vm, "e2e-net1"), holds=lambda vm: leased(vm) == [freed])
    check_reachable(freed)
