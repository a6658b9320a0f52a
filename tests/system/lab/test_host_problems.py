"""Daemons in the packaged unit find dead VXLAN paths, detached taps and faults of their host."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from blixard.hypervisor.libvirt.xml.network import cluster_network_name
from blixard.hypervisor.networks.vxlan_probes import ROUND_SECONDS, SETTLING_ROUNDS
from blixard.model.errors import BlixardError
from blixard.model.network import NetworkSpec
from blixard.model.operation import OperationState
from blixard.model.problem import Problem
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.remedies import find
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import IMAGE, MEMORY_MIB, LabEnvironment, lab_environment

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

SECONDS = 240.0
ADD_BRIDGE = ("ip", "link", "add", "br7", "up", "type", "bridge")
FIREWALL = (
    "table inet site { chain input { type filter hook input priority 0; udp dport 4789 drop; }; }"
)
DROP_FORWARDED = (
    "table inet docker { chain out { type filter hook forward priority 0; policy drop; }; }"
)


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    with lab_environment("problems", os.environ.get("BLIXARD_LAB", "")) as created:
        created.client().set_network(NetworkSpec(name="backend"))
        created.hosts["node2"].run("systemctl", "disable", "blixardd")
        yield created


def listed(env: LabEnvironment, kind: str, subject: str) -> Problem | None:
    time.sleep(1)  # each list costs all nodes a call
    return find(env.client().problems().problems, kind, subject)


def until_listed(env: LabEnvironment, kind: str, subject: str) -> Problem:
    return wait_until(lambda: listed(env, kind, subject), f"{kind} is listed", SECONDS)


def until_cleared(env: LabEnvironment, problem: Problem) -> None:
    wait_until(lambda: not listed(env, problem.kind, problem.subject), "it clears", SECONDS)


def test_guest_is_attached_to_its_recreated_bridge(env: LabEnvironment) -> None:
    host, client = env.first, env.client()
    host.run(*ADD_BRIDGE)
    host.run("ip", "tuntap", "add", "foreign0", "mode", "tap")
    client.set_network(NetworkSpec(name="lan", bridge="br7", nodes=("node1",)))
    nics = (NicSpec(network="lan"), NicSpec(network="backend"))
    spec = VmSpec(name="web", image=IMAGE, memory_mib=MEMORY_MIB, nics=nics)
    client.create_vm(spec, power=Power.RUNNING, on_node="node1")
    client.wait_vm("web", [WaitCondition.RUNNING], timeout_seconds=SECONDS)

    def ports() -> list[str]:
        return host.run("ls", "/sys/class/net/br7/brif", "/sys/class/net/bxn1/brif").split()

    before = ports()
    _, tunnel_tap = (port for port in before if port.startswith("vnet"))
    host.run("ip", "link", "set", tunnel_tap, "nomaster")
    host.run("ip", "link", "delete", "br7")
    problem = until_listed(env, "vm_nic_disconnected", "vm/web")
    assert problem.detail == "the host has no bridge br7"
    host.run(*ADD_BRIDGE)
    until_cleared(env, problem)
    assert ports() == before

    host.run("ip", "link", "delete", "bxn1")
    problem = until_listed(env, "vm_nic_disconnected", "vm/web")
    host.run("virsh", "net-destroy", cluster_network_name(1))
    client.create_vm(replace(spec, name="db"), power=Power.RUNNING, on_node="node1")
    until_cleared(env, problem)
    wait_until(lambda: set(before) <= set(ports()), "the bridge has its tunnel again")
    for name in ("web", "db"):
        client.delete_vm(name, force=True)


def test_blocked_port_is_opened(env: LabEnvironment) -> None:
    env.first.run("nft", FIREWALL)
    problem = until_listed(env, "network_path_down", "network/backend")
    wait_until(  # the paths can reach the limit in different rounds
        lambda: listed(env, problem.kind, problem.subject),
        holds=lambda found: found.detail == "node1: no packets from node2, node3",
    )
    assert "open UDP port 4789 on node1" in problem.remedy
    env.first.run("nft", "flush", "ruleset")
    until_cleared(env, problem)


def test_host_gets_its_own_uuid(env: LabEnvironment) -> None:
    def set_uuid(node: str, uuid: str) -> None:
        settings = env.hosts[node].path("/etc/libvirt/libvirtd.conf")
        settings.write_text(f'host_uuid = "{uuid}"\n')
        env.hosts[node].run("systemctl", "restart", "libvirtd", seconds=SECONDS)

    client = env.client()
    for node in ("node1", "node2"):
        set_uuid(node, "03000200-0400-0500-0006-000700080009")
    spec = VmSpec(name="web", image=IMAGE, memory_mib=MEMORY_MIB)
    client.create_vm(spec, power=Power.RUNNING, on_node="node1")
    client.wait_vm("web", [WaitCondition.RUNNING], timeout_seconds=SECONDS)
    problem = until_listed(env, "duplicate_host_uuid", "node/node2")
    with pytest.raises(BlixardError, match="the same host UUID"):
        client.migrate_vm("web", "node2", dry_run=True)
    generate, restart = re.findall("'(.*?)'", problem.remedy)
    assert restart == "systemctl restart libvirtd"
    set_uuid("node2", env.hosts["node2"].run(*generate.split()).strip())
    until_cleared(env, problem)
    operation = client.wait_operation(client.migrate_vm("web", "node2").id, timeout_seconds=SECONDS)
    assert operation.state is OperationState.COMPLETED, operation.message
    client.delete_vm("web", force=True)


def test_forward_policy_and_mtu_are_repaired(env: LabEnvironment) -> None:
    client, host = env.client(), env.hosts["node3"]
    for node in ("node2", "node3"):
        env.hosts[node].run("ip", "link", "add", "br8", "up", "type", "bridge")
    client.set_network(NetworkSpec(name="dmz", bridge="br8", nodes=("node2", "node3")))
    host.run("ip", "link", "set", "br8", "mtu", "1400")
    problem = until_listed(env, "network_mtu_mismatch", "network/dmz")
    assert problem.summary in host.run("sh", "-c", "blixard doctor --no-probe; true")
    host.run("ip", "link", "set", "br8", "mtu", "1500")
    until_cleared(env, problem)

    host.run("nft", DROP_FORWARDED)
    problem = until_listed(env, "network_unavailable", "network/dmz")
    assert problem.detail in host.run("sh", "-c", "blixard doctor --no-probe; true")
    assert problem.detail in client.network("dmz").unavailable["node3"]
    host.run(*re.findall("'(nft .*?)'", problem.remedy)[0].split())
    until_cleared(env, problem)
    host.run("nft", "delete table inet docker")


def test_disabled_unit_is_found(env: LabEnvironment) -> None:
    problem = until_listed(env, "host_check_failed", "node/node2")
    assert problem.summary.endswith("fails checks: autostart"), problem
    assert "systemctl enable blixardd" in problem.remedy
    assert not listed(env, "host_check_failed", "node/node1")


def test_a_daemon_that_stops_and_returns_causes_no_alarm(env: LabEnvironment) -> None:
    stopped = env.hosts["node1" if env.client().members().leader == "node2" else "node2"]
    for action in ("stop", "start"):
        stopped.run("systemctl", action, "blixardd", seconds=SECONDS)
        end = time.monotonic() + (SETTLING_ROUNDS + 2) * ROUND_SECONDS
        while time.monotonic() < end:
            assert not listed(env, "network_path_down", "network/backend")
    assert "internal_error" not in {problem.kind for problem in env.client().problems().problems}
