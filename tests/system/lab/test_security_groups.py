"""Security groups with real guests on a VXLAN network. The tests share the lab, in order.

`db` accepts only port 9000 from VMs with the label role=web, and `web` has that label. The guests
also listen on a port that no rule opens.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator

import pytest

from blixard.model.errors import BlixardError
from blixard.model.network import NetworkSpec
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.standby import Protect
from blixard.model.vm import NicSpec, Power, VmSpec, VmState, WaitCondition
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment
from tests.system.lab.test_vxlan import SECONDS, pings, shell, succeeds, wait_for_boot

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

DB, WEB = "10.20.0.11", "10.20.0.12"
FROM_WEB = SecurityRule(protocol="tcp", ports="9000-9001", label="role=web")
OPEN, CLOSED = 9001, 9002
NFT = "/usr/sbin/nft"
EMULATOR_BUG = "iotlb_to_section: Assertion"
PROBE = f"(ping -i 0.2 {DB} >/tmp/pings || ping {DB} >/tmp/pings) >/dev/null 2>&1 &"
RECEIVE = "(sleep 100000 | nc -l -p 9000 >/tmp/received) >/dev/null 2>&1 &"
SEND = f"(i=0; while echo $((i += 1)); do sleep 0.2; done | nc {DB} 9000) >/dev/null 2>&1 &"


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    """Start `web` first, so that its pings probe `db` from the first moment to the last test."""
    image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    subprocess.run([ROOT / "scripts/guest-image", image], check=True, capture_output=True)
    with lab_environment("groups", os.environ.get("BLIXARD_LAB", "")) as created:
        client = created.client()
        client.upload_image(image, "tiny", "1")
        client.set_network(NetworkSpec(name="red", subnet="10.20.0.0/24"))
        client.set_security_group(SecurityGroupSpec(name="db", ingress=(FROM_WEB,)))
        nics = (NicSpec(network="red", address=WEB),)
        web = VmSpec(name="web", image="tiny", memory_mib=160, nics=nics, labels={"role": "web"})
        client.create_vm(web, power=Power.RUNNING, on_node="node3")
        nics = (NicSpec(network="red", address=DB),)
        db = VmSpec(
            name="db",
            image="tiny",
            vcpus=2,  # so that the filtered interface has several queues
            memory_mib=160,
            nics=nics,
            security_groups=("db",),
        )
        client.create_vm(db, power=Power.STOPPED, on_node="node1")
        wait_for_boot(created, "web")
        shell(created, "web", PROBE)
        yield created


def boot_db(env: LabEnvironment) -> None:
    """QEMU 10.0 can abort while it emulates the boot of two vCPUs. Only that crash is tolerated."""
    try:
        wait_for_boot(env, "db")
    except BlixardError:
        host = env.hosts[env.client().vm("db").node]
        if EMULATOR_BUG not in host.run("tail", "/var/log/libvirt/qemu/db.log"):
            raise
        env.client().start_vm("db")
        wait_for_boot(env, "db")


def listen(env: LabEnvironment) -> None:
    boot_db(env)
    for port in (OPEN, CLOSED):
        shell(env, "db", f"(while echo hello | nc -l -p {port}; do :; done) >/dev/null 2>&1 &")
    wait_until(lambda: succeeds(env, "db", f"netstat -ltn | grep :{CLOSED}"), "db listens")


def connects(env: LabEnvironment, port: int) -> bool:
    return "hello" in shell(env, "web", f"sleep 1 | nc -w 2 {DB} {port}")


def check_filtered(env: LabEnvironment) -> None:
    wait_until(lambda: connects(env, OPEN), "web reaches the open port")
    assert not connects(env, CLOSED)
    assert succeeds(env, "web", "pidof ping")
    assert "bytes from" not in shell(env, "web", "cat /tmp/pings")


def test_a_guest_starts_only_once_its_host_can_filter(env: LabEnvironment) -> None:
    client, host = env.client(), env.hosts["node1"]
    host.run("mv", NFT, f"{NFT}.hidden")
    client.start_vm("db")
    wait_until(lambda: "install nftables" in client.vm("db").status.message, "the start has failed")
    assert client.vm("db").status.state is not VmState.RUNNING
    assert "db" not in host.run("virsh", "list", "--name").split()
    host.run("mv", f"{NFT}.hidden", NFT)
    client.start_vm("db")
    listen(env)
    check_filtered(env)
    assert pings(env, "db", "web.red.blixard.internal")  # DNS, and the replies to db


def test_a_connection_and_the_filter_survive_a_live_migration(env: LabEnvironment) -> None:
    def received() -> list[int]:
        return [int(line) for line in shell(env, "db", "cat /tmp/received").split("\n")[:-1]]

    shell(env, "db", RECEIVE)
    wait_until(lambda: succeeds(env, "db", "netstat -ltn | grep :9000"), "db listens")
    shell(env, "web", SEND)
    wait_until(received, "the connection carries data")
    env.migrate(env.client().vm("db"), "node2")
    env.client().wait_vm("db", [WaitCondition.AGENT], timeout_seconds=SECONDS)
    count = len(received())
    wait_until(lambda: len(received()) > count + 5, "data flows after the migration")
    numbers = received()  # neither side would connect again
    assert numbers == list(range(1, len(numbers) + 1))
    check_filtered(env)
    source = env.hosts["node1"]
    wait_until(
        lambda: "blixard_groups" not in source.run("nft", "list", "tables"), "node1 is clean"
    )


def test_the_filter_survives_a_firewall_reload_and_a_stopped_daemon(env: LabEnvironment) -> None:
    host = env.hosts["node2"]
    host.run("nft", "flush", "ruleset")
    check_filtered(env)
    host.run("systemctl", "stop", "blixardd", seconds=SECONDS)
    wait_until(lambda: env.client().members().leader not in {"", "node2"}, "there is a leader")
    check_filtered(env)
    host.run("systemctl", "start", "blixardd", seconds=SECONDS)
    check_filtered(env)


def test_the_filter_survives_a_snapshot_revert(env: LabEnvironment) -> None:
    client = env.client()
    client.create_snapshot("db", "before")
    client.wait_snapshot("db", "before", timeout_seconds=SECONDS)
    shell(env, "db", "touch /tmp/after")
    client.revert_vm("db", "before")
    client.wait_vm("db", [WaitCondition.RUNNING, WaitCondition.AGENT], timeout_seconds=SECONDS)
    assert not succeeds(env, "db", "test -e /tmp/after")
    check_filtered(env)
    client.delete_snapshot("db", "before")


def test_the_filter_follows_a_failover_and_a_change(env: LabEnvironment) -> None:
    client = env.client()
    client.update_vm(VmSpec(name="db", protect=Protect(copies=1)))

    def is_replicated() -> bool:
        protection = client.vm("db").status.protection
        return bool(protection and protection.taken_at_ms)

    wait_until(is_replicated, "db has a replica", SECONDS)
    env.make_witness_leader()
    env.lab("kill", "node2")
    wait_until(lambda: client.vm("db").status.state is VmState.UNKNOWN, "node2 is lost", SECONDS)
    client.recover_vm("db", host_is_off=True)
    listen(env)
    check_filtered(env)

    client.update_vm(VmSpec(name="web", labels={"role": "other"}))
    wait_until(lambda: not connects(env, OPEN), "the label no longer matches")
    client.set_security_group(SecurityGroupSpec(name="db", ingress=(SecurityRule(),)))
    wait_until(lambda: connects(env, CLOSED), "the new rule applies")
    wait_until(
        lambda: "bytes from" in shell(env, "web", "cat /tmp/pings"), "the probe gets a reply"
    )
