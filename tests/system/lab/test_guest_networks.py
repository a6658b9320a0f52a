"""Real guests get the MTU and the names of a VXLAN network. The tests share the lab, in order."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator

import pytest

from blixard.model.errors import BlixardError
from blixard.model.network import NetworkSpec
from blixard.model.security_group import SecurityGroupSpec
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment
from tests.system.lab.test_vxlan import SECONDS, pings, shell, succeeds, wait_for_boot

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

DB = "10.20.0.11"
WEB_NIC = NicSpec(network="red", address="10.20.0.12")
REPLY_BYTES = 200 * 1024
LATE_REPLY = f"until test -e /tmp/go; do sleep 1; done; head -c {REPLY_BYTES} /dev/zero"


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    """Start `web` in a group, and `db` with a MAC address that only libvirt can identify."""
    image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    subprocess.run([ROOT / "scripts/guest-image", image], check=True, capture_output=True)
    with lab_environment("guestnet", os.environ.get("BLIXARD_LAB", "")) as created:
        client = created.client()
        client.upload_image(image, "tiny", "1")
        client.set_network(NetworkSpec(name="red", subnet="10.20.0.0/24"))
        client.set_security_group(SecurityGroupSpec(name="web"))
        for name, nics, groups in (
            ("web", (WEB_NIC, NicSpec(network="nat")), ("web",)),
            ("db", (NicSpec(network="red", address=DB, mac="02:11:22:33:44:55"),), ()),
        ):
            spec = VmSpec(
                name=name, image="tiny", memory_mib=160, nics=nics, security_groups=groups
            )
            client.create_vm(spec, power=Power.RUNNING, on_node="node1")
        for name in ("web", "db"):
            wait_for_boot(created, name)
        yield created


def mtus(env: LabEnvironment) -> list[str]:
    return shell(env, "web", "cat /sys/class/net/eth*/mtu").split()


def migrate(env: LabEnvironment, node: str) -> None:
    env.migrate(env.client().vm("web"), node)
    env.client().wait_vm("web", [WaitCondition.AGENT], timeout_seconds=SECONDS)


def test_names_resolve_with_either_name_server_first(env: LabEnvironment) -> None:
    assert succeeds(env, "web", "nslookup db")
    shell(env, "web", "ip link set eth1 up; udhcpc -i eth1 -n -q -f -s /bin/on-lease")
    nat, red = shell(env, "web", "cat /etc/resolv.conf").split()[1], "10.20.0.1"
    assert nat != red
    for servers in (f"{nat} {red}", f"{red} {nat}"):
        shell(env, "web", f"printf 'nameserver %s\\n' {servers} >/etc/resolv.conf")
        assert pings(env, "web", "db.red.blixard.internal"), servers
        assert "PING" in shell(env, "web", "ping -c 1 -W 1 web.blixard.internal"), servers


def test_a_late_reply_reaches_a_half_closed_connection_after_a_migration(
    env: LabEnvironment,
) -> None:
    assert mtus(env) == ["1450", "1500"]
    shell(env, "db", f"echo 'cat >/dev/null; {LATE_REPLY}' >/tmp/serve")
    shell(env, "db", "nc -l -p 9000 -e sh /tmp/serve >/dev/null 2>&1 &")
    wait_until(lambda: succeeds(env, "db", "netstat -ltn | grep :9000"), "db listens")
    shell(env, "web", f"(echo query | nc {DB} 9000 >/tmp/reply) >/dev/null 2>&1 &")
    wait_until(lambda: succeeds(env, "web", "netstat -tn | grep FIN_WAIT2"), "web has closed")
    migrate(env, "node2")
    host, first_minutes = env.hosts["node2"], ("set", "bridge", "blixard_groups", "resuming")
    wait_until(lambda: "expires" in host.run("nft", "list", *first_minutes), "the timer runs")
    host.run("nft", "flush", *first_minutes)
    shell(env, "db", "touch /tmp/go")
    wait_until(lambda: int(shell(env, "web", "wc -c </tmp/reply")) == REPLY_BYTES, "the reply")


def test_a_running_interface_without_an_mtu_stays_and_migrates(env: LabEnvironment) -> None:
    client = env.client()
    client.update_vm(VmSpec(name="web", nics=(WEB_NIC, NicSpec(network="red"))))
    host = env.hosts["node2"]
    wait_until(lambda: "blixard-nat" not in host.run("virsh", "domiflist", "web"), "the change")
    migrate(env, "node1")
    assert mtus(env) == ["1450", "1500"]
    assert pings(env, "web", DB)


def test_an_interface_is_replaced_if_its_mtu_no_longer_fits(env: LabEnvironment) -> None:
    client = env.client()
    client.set_network(NetworkSpec(name="small", mtu=1300))
    client.update_vm(VmSpec(name="web", nics=(NicSpec(network="small"), NicSpec(network="red"))))
    wait_until(lambda: sorted(mtus(env)) == ["1300", "1500"], "the guest has the new interface")


def test_a_host_with_a_small_mtu_is_no_migration_target(env: LabEnvironment) -> None:
    client, host = env.client(), env.hosts["node2"]
    uplink = host.run("ip", "-oneline", "address", "show", "to", host.address).split()[1]
    host.run("ip", "link", "set", uplink, "mtu", "1498")
    wait_until(lambda: "node2" in client.network("red").unavailable, "node2 has reported")
    with pytest.raises(BlixardError, match="red is unavailable on node node2"):
        migrate(env, "node2")
    host.run("ip", "link", "set", uplink, "mtu", "1500")
    wait_until(lambda: not client.network("red").unavailable, "node2 has recovered")


def test_a_definition_without_an_mtu_gets_it_at_the_next_start(env: LabEnvironment) -> None:
    client, host = env.client(), env.hosts["node1"]
    client.stop_vm("db", force=True)
    client.wait_vm("db", [WaitCondition.STOPPED], timeout_seconds=SECONDS)
    host.run("sh", "-c", "virsh dumpxml db | grep -v '<mtu' | virsh define /dev/stdin")
    client.start_vm("db")
    client.wait_vm("db", [WaitCondition.RUNNING], timeout_seconds=SECONDS)
    assert "<mtu size='1450'/>" in host.run("virsh", "dumpxml", "db")
