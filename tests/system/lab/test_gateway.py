"""The gateway of a VXLAN network, with real guests. The tests share the lab, in order.

The daemons run in the packaged unit. The hosts have nftables, firewalld and ufw respectively, with
the rules of the node role. A network namespace is the hosts' router, and has the addresses of all
outside machines. Set BLIXARD_LAB to use a new lab that you have started yourself.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from http.client import HTTPSConnection
from operator import itemgetter
from pathlib import Path
from typing import Any

import pytest

from blixard.cli.doctor.gateway import gateway_findings
from blixard.model.errors import BlixardError
from blixard.model.forward import Forward
from blixard.model.network import GATEWAY_FIELDS, NetworkSpec
from blixard.model.replicated.bmc import BmcSettings
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.hypervisor.networks.test_links import ip
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.network.nat import Host, nat_network
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab import test_vxlan
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment
from tests.system.lab.test_vxlan import SECONDS, wait_for_boot

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

PUBLIC, MIRROR, STORAGE = "198.51.100.1", "10.50.0.1", "172.20.0.1"
BMC, PUBLIC_STORAGE = "10.50.0.2", "198.51.100.4"
WEB, OTHER = "10.20.0.11", "10.21.0.11"
PROBE_BYTES = 333
"""The payload of a guest's pings to closed destinations. The daemons' pings have other sizes."""
SO_RCVBUFFORCE = 33
PACKAGE = bytes(range(256)) * 4096
ROLE = ROOT / "ansible_collections/blixard/core/roles/node"
# Unlike HTTPServer, TCPServer does not look up its own name.
SERVE_HTTP = """import http.server, socketserver
socketserver.ThreadingTCPServer(("", 80), http.server.SimpleHTTPRequestHandler).serve_forever()
"""
NFTABLES = """flush ruleset
table inet filter {
    chain input {
        type filter hook input priority filter; policy drop;
        iif lo accept
        ct state established,related accept
        tcp dport 22 accept
        icmp type echo-request accept
    }
    chain forward { type filter hook forward priority filter; policy drop; }
}
"""


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    with lab_environment("gateway", os.environ.get("BLIXARD_LAB", "")) as created:
        yield created


@pytest.fixture(scope="module", autouse=True)
def outside(env: LabEnvironment, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    """Yield the namespace that serves DNS and HTTP, and leads nowhere else."""
    directory = tmp_path_factory.mktemp("outside")
    (directory / "package").write_bytes(PACKAGE)
    router = env.first.address.rpartition(".")[0] + ".200"
    with nat_network() as net, ExitStack() as stack:
        machine = net.add_host()
        link = (
            f"ip link add outside master lab up type veth peer name lan netns {machine.namespace}"
        )
        subprocess.run(["nsenter", f"--net={env.lab.directory}/net", *link.split()], check=True)
        ip(machine, "link set lan up", f"address add {router}/24 dev lan")
        for address in (PUBLIC, MIRROR, STORAGE, BMC, PUBLIC_STORAGE):
            ip(machine, f"address add {address}/32 dev lo")
        names = f"--host-record=mirror.example,{PUBLIC} --host-record=bmc.example,{BMC} --local=/#/"
        for command in (
            f"dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts {names}".split(),
            (sys.executable, "-c", SERVE_HTTP),
        ):
            server = stack.enter_context(subprocess.Popen(machine.command(*command), cwd=directory))
            stack.callback(server.terminate)
        for host in env.hosts.values():
            host.run("ip", "route", "replace", "default", "via", router)
            host.run(
                "sh", "-c", f"rm -f /etc/resolv.conf; echo nameserver {router} >/etc/resolv.conf"
            )
            host.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter")
        yield machine


def shell(env: LabEnvironment, name: str, script: str) -> str:
    """Run a script in a guest. On a busy machine, an emulated agent can miss its deadline."""
    for _ in range(3):
        try:
            return test_vxlan.shell(env, name, script)
        except BlixardError as error:
            if "did not respond" not in error.message:
                raise
    return test_vxlan.shell(env, name, script)


def succeeds(env: LabEnvironment, name: str, script: str) -> bool:
    return shell(env, name, f"({script}) >/dev/null 2>&1 && echo yes") == "yes\n"


def pings(env: LabEnvironment, name: str, target: str) -> bool:
    return succeeds(env, name, f"ping -c 1 -W 5 -s 1422 {target}")  # a packet of 1450 bytes


def set_forwards(env: LabEnvironment, *forwards: Forward) -> None:
    nic = NicSpec(network="red", address=WEB, forwards=forwards)
    env.client().update_vm(VmSpec(name="web", nics=(nic,)), update_mask=["nics"])


def downloads(env: LabEnvironment, server: str = "mirror.example") -> bool:
    output = shell(env, "web", f"timeout 50 wget -q -O - http://{server}/package | md5sum")
    return output.startswith(hashlib.md5(PACKAGE, usedforsecurity=False).hexdigest())


def greets(env: LabEnvironment, node: str, address: str = "127.0.0.1/8080") -> bool:
    script = f"exec 3<>/dev/tcp/{address}; printf 'GET /greeting HTTP/1.0\\r\\n\\r\\n' >&3; cat <&3"
    return "hello" in env.hosts[node].run("timeout", "10", "bash", "-c", script, check=False)


def probes(env: LabEnvironment) -> str:
    """Return a guest's script that prints each closed destination that answers."""
    hosts = [*(host.address for host in env.hosts.values()), "10.20.0.1", "10.21.0.1"]
    targets = " ".join((*hosts, OTHER, STORAGE, BMC, PUBLIC_STORAGE))
    return (
        f"for to in {targets}; do "
        f"(ping -c 1 -W 3 -s {PROBE_BYTES} $to >/dev/null 2>&1 && echo $to) & done; "
        f"for to in {' '.join(hosts)}; do (sleep 3 | nc -w 3 $to 22 2>/dev/null) & done; wait"
    )


def received_pings(env: LabEnvironment, outside: Host) -> list[int]:
    """Count the pings that the router and the other guest have received."""
    with outside.entered():
        tables = [Path("/proc/thread-self/net/snmp").read_text()]
    tables.append(shell(env, "other", "cat /proc/net/snmp"))
    rows = (re.findall(r"(?m)^Icmp: (.*)", table) for table in tables)
    return [int(values.split()[names.split().index("InEchos")]) for names, values in rows]


def count_probes(listener: socket.socket) -> int:
    """Count the echo requests of a probe's size that a raw socket has received."""
    count = 0
    with suppress(BlockingIOError):
        while message := listener.recv(2048, socket.MSG_DONTWAIT)[20:]:
            count += (message[0], len(message)) == (8, 8 + PROBE_BYTES)
    return count


@contextmanager
def expecting_one_ping_to_the_router(env: LabEnvironment, outside: Host) -> Iterator[None]:
    """Count the pings that arrive during the block, which also reveals a one-way leak."""
    with ExitStack() as stack:
        listeners = {}
        for name, host in env.hosts.items():
            with replace(outside, namespace=f"/proc/{host.init}/ns/net").entered():
                listener = socket.socket(type=socket.SOCK_RAW, proto=socket.IPPROTO_ICMP)
            listeners[name] = stack.enter_context(listener)
            listener.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 24)
            host.run("ping", "-c", "1", "-s", str(PROBE_BYTES), "127.0.0.1")
            assert count_probes(listener) == 1, f"a leak to {name} would go unnoticed"
        at_router, at_guest = received_pings(env, outside)
        yield
        assert received_pings(env, outside) == [at_router + 1, at_guest]
        assert [name for name, listener in listeners.items() if count_probes(listener)] == []


def check_gateway(env: LabEnvironment, outside: Host, node: str) -> None:
    wait_until(lambda: downloads(env), f"web downloads on {node}")
    wait_until(lambda: greets(env, node), f"{node} forwards the port")
    assert not greets(env, node, f"{WEB}/80")
    with expecting_one_ping_to_the_router(env, outside):
        assert shell(env, "web", probes(env)) == ""
        assert pings(env, "web", MIRROR)
    with replace(outside, namespace=f"/proc/{env.hosts[node].init}/ns/net").entered():
        assert [finding.message for finding in gateway_findings(["bxn1"])] == ["bxn1"]


def test_the_role_opens_each_firewall_once(env: LabEnvironment, tmp_path: Path) -> None:
    env.first.path("/etc/nftables.conf").write_text(NFTABLES)
    for node, package in (("node2", "firewalld"), ("node3", "ufw")):
        env.lab("mirror", node, package)
        install = (
            f"DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends {package}"
        )
        env.lab.run_on(node, f"apt-get update && {install}")
    env.lab.run_on("node1", "systemctl restart nftables")
    env.lab.run_on("node2", "systemctl start firewalld")
    env.lab.run_on("node3", "ufw logging off && ufw allow 22/tcp && ufw --force enable")
    play = {
        "hosts": "blixard",
        "gather_facts": False,
        "tasks": [{"ansible.builtin.include_role": {"name": str(ROLE), "tasks_from": "firewall"}}],
    }
    (tmp_path / "play.json").write_text(json.dumps([play]))
    command = [str(Path(sys.executable).with_name("ansible-playbook")), str(tmp_path / "play.json")]
    command += ["-i", "inventories/lab", "-e", '{"blixard_udp_ports": [7002, 4789]}']
    variables = {**os.environ, "BLIXARD_LAB": env.lab.name}
    for _ in range(2):
        done = subprocess.run(
            command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
    assert re.findall(r"changed=(\d+)", done.stdout) == ["0"] * 3, done.stdout
    env.make_witness_leader()


def test_a_network_has_no_gateway_by_default(env: LabEnvironment) -> None:
    image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    subprocess.run([ROOT / "scripts/guest-image", image], check=True, capture_output=True)
    client = env.client()
    client.upload_image(image, "tiny", "1")
    client.set_network(NetworkSpec(name="red", subnet="10.20.0.0/24"))
    client.set_network(NetworkSpec(name="blue", subnet="10.21.0.0/24", gateway=True))
    for name, network, address in (("web", "red", WEB), ("other", "blue", OTHER)):
        nics = (NicSpec(network=network, address=address),)
        spec = VmSpec(name=name, image="tiny", memory_mib=160, nics=nics)
        client.create_vm(spec, power=Power.RUNNING, on_node="node1")
    for name in ("web", "other"):
        wait_for_boot(env, name)
    shell(env, "web", "echo hello >/tmp/greeting; httpd -h /tmp >/dev/null 2>&1")
    assert pings(env, "other", "mirror.example")
    assert not pings(env, "other", MIRROR)
    assert "default" not in shell(env, "web", "ip route")
    assert not succeeds(env, "web", "nslookup -type=a mirror.example")


def test_the_gateway_is_turned_on_under_a_running_guest(env: LabEnvironment, outside: Host) -> None:
    bmc = BmcSettings(address="bmc.example", username="lab", system_uri="/redfish/v1/Systems/1")
    env.client().set_node_bmc("node2", bmc, password="lab")
    # The allowed range contains the hosts, the BMC and the other network.
    spec = NetworkSpec(
        name="red", gateway=True, gateway_allow=("10.0.0.0/8",), gateway_deny=(PUBLIC_STORAGE,)
    )
    env.client().set_network(spec, fields=GATEWAY_FIELDS)
    wait_until(lambda: succeeds(env, "web", "nslookup -type=a mirror.example"), "DNS is forwarded")
    assert WEB in env.first.run("virsh", "net-dhcp-leases", "blixard-net-1")
    assert env.first.run("virsh", "net-port-list", "--uuid", "blixard-net-1").strip()
    shell(env, "web", "killall -USR1 udhcpc")  # renews the lease
    set_forwards(env, Forward(host_port=8080, guest_port=80))
    check_gateway(env, outside, "node1")
    for name in ("other", "other.blue.blixard.internal"):
        assert "REFUSED" in shell(env, "web", f"nslookup -type=a {name} 2>&1")
    assert succeeds(env, "web", "nslookup web && nslookup web.red.blixard.internal")


def test_the_traffic_is_counted(env: LabEnvironment) -> None:
    context = ssl.create_default_context(cafile=env.environment["BLIXARD_CA_FILE"])
    with closing(HTTPSConnection(env.first.address, 8001, context=context)) as connection:
        headers = {"Authorization": f"Bearer {env.environment['BLIXARD_TOKEN']}"}
        connection.request("GET", "/metrics", headers=headers)
        text = connection.getresponse().read().decode()
    (count,) = re.findall(r'gateway_bytes_total\{direction="inbound",network="red"\} (\S+)', text)
    assert float(count) > len(PACKAGE)


def test_isolation_holds_without_nftables_and_daemon(env: LabEnvironment, outside: Host) -> None:
    host = env.first
    domain = env.client().vm("web").uuid

    def agent(command: str, arguments: dict[str, object]) -> Any:
        request = json.dumps({"execute": command, "arguments": arguments})
        return json.loads(host.run("virsh", "qemu-agent-command", "--block", domain, request))[
            "return"
        ]

    def output_of(script: str) -> str:
        process = agent("guest-exec", {"path": "sh", "arg": ["-c", script], "capture-output": True})
        status = wait_until(lambda: agent("guest-exec-status", process), holds=itemgetter("exited"))
        return base64.b64decode(status.get("out-data", "")).decode()

    with expecting_one_ping_to_the_router(env, outside):
        host.run("systemctl", "stop", "blixardd", seconds=SECONDS)
        try:
            assert output_of("ping -c 1 -W 9 mirror.example >/dev/null && echo yes") == "yes\n"
            host.run("nft", "flush", "ruleset")
            assert output_of(f"{probes(env)}; echo done") == "done\n"
            assert host.run("nft", "list", "ruleset") == ""
        finally:
            host.run("systemctl", "start", "blixardd", seconds=SECONDS)
        env.make_witness_leader()
        for name in ("web", "other"):
            env.client().wait_vm(name, [WaitCondition.AGENT], timeout_seconds=SECONDS)
    host.run("systemctl", "reload", "nftables")
    check_gateway(env, outside, "node1")


def test_security_groups_filter_routed_traffic(env: LabEnvironment) -> None:
    to_mirror = SecurityRule(protocol="any", address=MIRROR)
    env.client().set_security_group(SecurityGroupSpec(name="web", egress=(to_mirror,)))
    env.client().update_vm(
        VmSpec(name="web", security_groups=("web",)), update_mask=["security_groups"]
    )
    wait_until(lambda: not pings(env, "web", PUBLIC), "the group applies")
    assert downloads(env, MIRROR)
    assert not greets(env, "node1")
    from_gateway = SecurityRule(protocol="tcp", ports="80", address="10.20.0.1")
    env.client().set_security_group(SecurityGroupSpec(name="web", ingress=(from_gateway,)))
    wait_until(lambda: greets(env, "node1"), "the group admits the port forward")


@pytest.mark.parametrize("node", ["node2", "node3"])
def test_the_gateway_follows_a_migration(env: LabEnvironment, outside: Host, node: str) -> None:
    vm = env.client().vm("web")
    started = env.client().migrate_vm("web", node)
    operation = env.client().wait_operation(started.id, timeout_seconds=SECONDS)
    assert env.client().vm("web").node == node, operation.message
    assert any("through the gateway" in note for note in operation.notes)
    env.client().wait_vm("web", [WaitCondition.AGENT], timeout_seconds=SECONDS)
    check_gateway(env, outside, node)
    assert not greets(env, vm.node)


def test_a_lost_network_returns_and_the_gateway_is_turned_off(env: LabEnvironment) -> None:
    env.hosts["node3"].run("virsh", "net-destroy", "blixard-net-1")
    wait_until(lambda: pings(env, "web", PUBLIC), "the node has created the network again", SECONDS)
    set_forwards(env)
    for network in ("red", "blue"):
        env.client().set_network(NetworkSpec(name=network), fields=["gateway"])
    wait_until(
        lambda: all(
            "blixard_gateway" not in host.run("nft", "list", "tables")
            for host in env.hosts.values()
        ),
        "the hosts have removed the table",
    )
    wait_until(lambda: succeeds(env, "web", "nslookup -type=a web"), "web is connected again")
    assert not pings(env, "web", PUBLIC)
    assert not succeeds(env, "web", "nslookup -type=a mirror.example")
