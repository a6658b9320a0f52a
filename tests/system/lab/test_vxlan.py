"""Two tenants, each with a VXLAN network over three hosts. The tests share the lab, in order.

Set BLIXARD_LAB to use a new lab that you have started yourself, such as one with Debian 12.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator

import pytest

from blixard.model.network import NetworkSpec
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import NAMES, LabEnvironment, lab_environment

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

SECONDS = 600.0
SUBNETS = {"red": "10.20.0", "blue": "10.21.0"}
GUESTS = [(tenant, number) for tenant in SUBNETS for number in (1, 2, 3)]
RECEIVE = "(sleep 100000 | nc -l -p 9000 >/tmp/received) >/dev/null 2>&1 &"
SEND = "(i=0; while echo $((i += 1)); do sleep 0.2; done | nc 10.20.0.12 9000) >/dev/null 2>&1 &"


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    subprocess.run([ROOT / "scripts/guest-image", image], check=True, capture_output=True)
    with lab_environment("vxlan", os.environ.get("BLIXARD_LAB", "")) as created:
        client = created.client()
        client.upload_image(image, "tiny", "1", tenant="shared")
        for tenant, prefix in SUBNETS.items():
            client.set_network(NetworkSpec(name=tenant, tenant=tenant, subnet=f"{prefix}.0/24"))
        for tenant, number in GUESTS:
            nic = NicSpec(network=tenant, address=f"{SUBNETS[tenant]}.1{number}")
            spec = VmSpec(name=f"{tenant}{number}", image="tiny", memory_mib=160, nics=(nic,))
            client.create_vm(spec, power=Power.RUNNING, on_node=f"node{number}", tenant=tenant)
        for tenant, number in GUESTS:
            wait_for_boot(created, f"{tenant}{number}")
        yield created


def shell(env: LabEnvironment, name: str, script: str) -> str:
    items = env.client().exec_vm(name, ("sh", "-c", script))
    return b"".join(item.stdout for item in items).decode()


def succeeds(env: LabEnvironment, name: str, script: str) -> bool:
    return shell(env, name, f"({script}) >/dev/null 2>&1 && echo yes") == "yes\n"


def pings(env: LabEnvironment, name: str, target: str) -> bool:
    return succeeds(env, name, f"ping -c 1 -W 3 -s 1422 {target}")  # a packet of 1450 bytes


def wait_for_boot(env: LabEnvironment, name: str) -> None:
    env.client().wait_vm(name, [WaitCondition.AGENT], timeout_seconds=SECONDS)
    wait_until(
        lambda: succeeds(env, name, "grep nameserver /etc/resolv.conf"), f"{name} has a lease"
    )


def test_guests_reach_only_their_own_network(env: LabEnvironment) -> None:
    for tenant, number in GUESTS:
        name, peer = f"{tenant}{number}", f"{tenant}{number % 3 + 1}.{tenant}.blixard.internal"
        assert f"{SUBNETS[tenant]}.1{number}/24" in shell(env, name, "ip address show eth0")
        wait_until(lambda name=name, peer=peer: pings(env, name, peer), f"{name} reaches {peer}")
    wait_until(
        lambda: "10.20.0.11" in env.client().vm("red1").status.addresses, "the lease is shown"
    )
    assert not succeeds(env, "blue1", "nslookup -type=a red1.red.blixard.internal")

    shell(env, "blue1", "ip route add default via 10.21.0.1")
    host = env.hosts["node1"]
    host.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
    for target in ("10.20.0.11", "10.20.0.12", "10.21.0.1", host.address):
        assert not pings(env, "blue1", target), target
    assert "SSH" not in shell(env, "blue1", "sleep 2 | nc -w 2 10.21.0.1 22")
    shell(env, "blue1", "ip address add 10.20.0.99/24 dev eth0")
    for target in ("10.20.0.11", "10.20.0.12"):
        assert not pings(env, "blue1", target), target


def test_a_connection_survives_the_migration_of_both_guests(env: LabEnvironment) -> None:
    def received() -> list[int]:
        return [int(line) for line in shell(env, "red2", "cat /tmp/received").split("\n")[:-1]]

    shell(env, "red2", RECEIVE)
    wait_until(lambda: succeeds(env, "red2", "netstat -ltn | grep :9000"), "red2 listens")
    shell(env, "red1", SEND)
    wait_until(received, "the connection carries data")
    for name, node in (("red1", "node3"), ("red2", "node1")):
        env.migrate(env.client().vm(name), node)
        env.client().wait_vm(name, [WaitCondition.AGENT], timeout_seconds=SECONDS)
        count = len(received())
        wait_until(
            lambda count=count: len(received()) > count + 5, f"data flows after {name} migrated"
        )
    numbers = received()  # neither side would connect again
    assert numbers == list(range(1, len(numbers) + 1))
    assert pings(env, "red1", "red2.red.blixard.internal")
    assert succeeds(env, "red1", "udhcpc -i eth0 -n -q -f -s /bin/true 2>&1 | grep 10.20.0.11")


def test_the_network_outlives_a_firewall_reload_the_daemon_and_a_reboot(
    env: LabEnvironment,
) -> None:
    host = env.hosts["node2"]
    host.run("nft", "flush", "ruleset")
    wait_until(lambda: pings(env, "blue3", "10.21.0.12"), "the firewall table is back")
    host.run("systemctl", "stop", "blixardd", seconds=SECONDS)
    wait_until(lambda: env.client().members().leader not in {"", "node2"}, "there is a leader")
    assert pings(env, "blue3", "10.21.0.12")
    env.lab("kill", "node2")
    env.lab("start", "node2")
    wait_until(lambda: pings(env, "blue3", "10.21.0.12"), "blue2 runs again", SECONDS)


def test_a_deleted_network_leaves_nothing_behind(env: LabEnvironment) -> None:
    client = env.client()
    for tenant, number in GUESTS:
        client.delete_vm(f"{tenant}{number}", force=True)
    wait_until(lambda: not client.list_vms(), "the VMs are deleted")
    for tenant in SUBNETS:
        client.delete_network(tenant)
    script = "ip -o link; nft list tables; virsh net-list; ls /var/lib/libvirt/dnsmasq"

    def is_clean(name: str) -> bool:
        listing = env.hosts[name].run("sh", "-c", script)
        return not any(word in listing for word in ("bxn", "bxv", "blixard_vxlan", "blixard-net"))

    wait_until(lambda: all(map(is_clean, NAMES)), "the hosts have removed the networks")
