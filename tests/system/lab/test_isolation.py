"""The isolation of two tenants, with real guests on one host. The tests share the lab, in order.

Each guest has eth0 on nat and eth1 on a bridge, and `blue1` has eth2 on `user`. The guests run this
machine's keepalived.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterator

import pytest

from blixard.model.network import NetworkSpec
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.vm import Isolation, NicSpec, Power, VmSpec, WaitCondition
from tests.hypervisor.networks.test_security_group_traffic import FLOATING as EXAMPLE_ADDRESS
from tests.hypervisor.networks.test_security_group_traffic import KEEPALIVED
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment
from tests.system.lab.test_vxlan import SECONDS, shell, succeeds, wait_for_boot

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

NAT, LAN = "192.168.147", "192.0.2"
NUMBERS = {"red1": 11, "red2": 12, "blue1": 13}
FLOATING = f"{NAT}.100"
FILES, LOOPBACK_PORT, PUBLIC_PORT = "/srv/isolation", 8800, 8801


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    subprocess.run([ROOT / "scripts/guest-image", image], check=True, capture_output=True)
    with lab_environment("isolation", os.environ.get("BLIXARD_LAB", "")) as created:
        prepare_host(created)
        client = created.client()
        client.upload_image(image, "tiny", "1", tenant="shared")
        client.set_network(NetworkSpec(name="lan", bridge="br9", nodes=("node1",)))
        for name, number in NUMBERS.items():
            nics = (
                NicSpec("nat", address=f"{NAT}.{number}"),
                NicSpec("lan", static_addresses=(f"{LAN}.{number}/24",), gateways=(f"{LAN}.254",)),
                *([NicSpec("user")] if name == "blue1" else []),
            )
            spec = VmSpec(name=name, image="tiny", memory_mib=256, nics=nics)
            client.create_vm(spec, power=Power.RUNNING, on_node="node1", tenant=name[:-1])
        for name in NUMBERS:
            boot(created, name)
        yield created


def prepare_host(env: LabEnvironment) -> None:
    """Add the bridge, and serve the same files on the loopback address and on the bridge."""
    host = env.first
    host.run("ip", "link", "add", "br9", "up", "type", "bridge")
    host.run("ip", "address", "add", f"{LAN}.200/24", "dev", "br9")
    host.path(FILES).mkdir()
    host.path(f"{FILES}/hello").write_text("hello\n")
    libraries = re.findall(
        r"/\S+", subprocess.check_output(["ldd", "/usr/sbin/keepalived"]).decode()
    )
    with host.path(f"{FILES}/keepalived.tar").open("wb") as archive:
        command = ["tar", "-ch", "--transform=s|.*/||", "/usr/sbin/keepalived", *libraries]
        subprocess.run(command, stdout=archive, check=True)
    for address, port in (("127.0.0.1", LOOPBACK_PORT), (f"{LAN}.200", PUBLIC_PORT)):
        server = ("python3", "-m", "http.server", "-d", FILES, "-b", address, str(port))
        host.run("systemd-run", *server)
        wait_until(lambda port=port: f":{port} " in host.run("ss", "-ltn"), "the server listens")


def boot(env: LabEnvironment, name: str) -> None:
    wait_for_boot(env, name)
    shell(env, name, f"ip link set eth1 up; ip address add {LAN}.{NUMBERS[name]}/24 dev eth1")
    shell(env, name, "ip link set eth2 up; ip address add 10.0.2.15/24 dev eth2")
    shell(env, name, "echo hello >/tmp/hello; httpd -h /tmp")


def fetches(env: LabEnvironment, name: str, server: str) -> bool:
    return shell(env, name, f"timeout 5 wget -q -O - http://{server}/hello") == "hello\n"


def update(env: LabEnvironment, name: str, **fields: object) -> None:
    env.client().update_vm(VmSpec(name=name, **fields), update_mask=list(fields))
    env.client().wait_vm(name, [WaitCondition.UPDATED], timeout_seconds=SECONDS)


def is_heard_as(env: LabEnvironment, name: str, device: str, address: str, mac: str = "") -> bool:
    """Return whether the host answers the guest's ARP requests from that address."""
    own = shell(env, name, f"cat /sys/class/net/{device}/address").strip()
    host = f"{NAT}.1" if device == "eth0" else f"{LAN}.200"
    change = f"ip link set {device} address {mac or own}; ip address add {address}/32 dev {device}"
    is_heard = succeeds(env, name, f"{change}; arping -f -w 3 -I {device} -s {address} {host}")
    shell(env, name, f"ip link set {device} address {own}; ip addr del {address}/32 dev {device}")
    env.first.run("ip", "neighbour", "flush", "to", address)
    return is_heard


def test_a_guest_reaches_the_loopback_address_only_with_the_setting(env: LabEnvironment) -> None:
    client = env.client()
    shell(env, "blue1", f"ip route add {LAN}.200 via 10.0.2.2; ip route add {NAT}.11 via 10.0.2.2")
    assert fetches(env, "blue1", f"{LAN}.200:{PUBLIC_PORT}")
    assert not fetches(env, "blue1", f"10.0.2.2:{LOOPBACK_PORT}")
    assert not fetches(env, "blue1", f"{NAT}.11")  # through QEMU and the host
    assert not fetches(env, "red1", f"{NAT}.1:{LOOPBACK_PORT}")

    update(env, "blue1", allow_host_loopback=True)
    assert client.vm("blue1").status.reboot_required
    client.restart_vm("blue1")
    client.wait_vm("blue1", [WaitCondition.APPLIED], timeout_seconds=SECONDS)
    boot(env, "blue1")
    assert fetches(env, "blue1", f"10.0.2.2:{LOOPBACK_PORT}")

    client.create_snapshot("blue1", "allowed")
    client.wait_snapshot("blue1", "allowed", timeout_seconds=SECONDS)
    shell(env, "blue1", "touch /tmp/after")
    update(env, "blue1", allow_host_loopback=False)
    client.revert_vm("blue1", "allowed")
    client.wait_vm("blue1", [WaitCondition.RUNNING, WaitCondition.AGENT], timeout_seconds=SECONDS)
    assert not succeeds(env, "blue1", "test -e /tmp/after")
    assert not fetches(env, "blue1", f"10.0.2.2:{LOOPBACK_PORT}")


def test_tenants_on_nat_are_apart_once_they_are_isolated(env: LabEnvironment) -> None:
    def check(*, reaches: bool) -> None:
        assert fetches(env, "red1", f"{NAT}.12")
        assert fetches(env, "red1", f"{NAT}.13") == fetches(env, "blue1", f"{NAT}.11") == reaches

    def listed() -> set[str]:
        problems = env.client().problems().problems
        return {found.tenant for found in problems if found.kind == "vms_not_isolated"}

    check(reaches=False)
    for name in ("red1", "blue1"):
        update(env, name, isolation=Isolation.NONE)
    wait_until(lambda: fetches(env, "red1", f"{NAT}.13"), "the guests connect")
    check(reaches=True)
    assert listed() == {"red", "blue"}
    for name in ("red1", "blue1"):
        update(env, name, isolation=Isolation.STANDARD)
    check(reaches=False)
    assert not listed()


def test_a_guest_sends_from_other_addresses_only_with_the_setting(env: LabEnvironment) -> None:
    mac = env.client().vm("blue1").spec.nics[1].mac
    forged = (
        ("eth0", f"{NAT}.13", ""),
        ("eth1", f"{LAN}.13", ""),
        ("eth1", f"{LAN}.254", ""),
        ("eth1", f"{LAN}.77", mac),
    )
    assert is_heard_as(env, "red1", "eth1", f"{LAN}.77")
    assert [each for each in forged if is_heard_as(env, "red1", *each)] == []
    update(env, "red1", allow_duplicate_addresses=True)
    assert [each for each in forged if not is_heard_as(env, "red1", *each)] == []
    update(env, "red1", allow_duplicate_addresses=False)


def test_keepalived_needs_an_allowed_address(env: LabEnvironment) -> None:
    def served_by() -> str:
        reply = f"urllib.request.urlopen('http://{FLOATING}/name', timeout=2)"
        fetch = f"import urllib.request; print({reply}.read().decode())"
        return env.first.run("python3", "-c", fetch, check=False).strip()

    def holds_address(name: str) -> bool:
        return FLOATING in shell(env, name, "ip address show eth0")

    for name, priority in (("red1", 200), ("red2", 100)):
        config = (KEEPALIVED % priority).replace(EXAMPLE_ADDRESS, FLOATING).replace("0.2\n", "1\n")
        archive = f"http://{LAN}.200:{PUBLIC_PORT}/keepalived.tar"
        shell(env, name, f"mkdir /k; wget -q -O - {archive} | tar -x -C /k; echo {name} >/tmp/name")
        program = "/k/ld-linux-x86-64.so.2 --library-path /k /k/keepalived --vrrp -n -l -f /k/conf"
        shell(env, name, f"echo '{config}' >/k/conf; {program} >/tmp/log 2>&1 &")
    wait_until(lambda: holds_address("red1") and not holds_address("red2"), "the election", SECONDS)
    assert served_by() == ""

    rules = (SecurityRule(protocol="vrrp", group="lb"), SecurityRule(protocol="tcp", ports="80"))
    group = SecurityGroupSpec(name="lb", ingress=rules, allowed_addresses=(FLOATING,))
    env.client().set_security_group(group, tenant="red")
    for name in ("red1", "red2"):
        update(env, name, security_groups=("lb",))
    wait_until(lambda: served_by() == "red1", "red1 serves the address")
    shell(env, "red1", "kill $(cat /run/keepalived.pid)")
    wait_until(lambda: served_by() == "red2", "red2 has taken over")


def test_a_guest_stays_confined_in_a_live_migration(env: LabEnvironment) -> None:
    vm = env.make_vm()
    target = env.hosts["node2" if vm.node == "node1" else "node1"]
    env.migrate(vm, target.name)
    pid = target.path(f"/run/libvirt/qemu/{vm.spec.name}.pid").read_text().strip()
    group = target.run("stat", "--format=%g", f"/proc/{pid}").strip()
    assert f"skgid {group} " in target.run("nft", "list", "table", "inet", "blixard_loopback")
