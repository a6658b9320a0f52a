"""A port forward and a NAT host name follow a guest through live migrations."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from blixard.model.forward import Forward
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.e2e.test_nat import FETCH, WEB
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

W = WaitCondition
SECONDS = 600.0
HOSTS = ("node1", "node2")


@pytest.fixture
def env() -> Iterator[LabEnvironment]:
    image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    subprocess.run([ROOT / "scripts/guest-image", image], check=True, capture_output=True)
    with lab_environment("natmoves") as created:
        created.make_witness_leader()
        created.client().upload_image(image, "tiny", "1")
        yield created


def in_guest(env: LabEnvironment, name: str, *command: str) -> str:
    return b"".join(item.stdout for item in env.client().exec_vm(name, command)).decode()


def serving_hosts(env: LabEnvironment) -> list[str]:
    """Return the hosts whose forwarded port reaches the guest."""
    line = f"{FETCH}; print('served')"
    return [host for host in HOSTS if env.hosts[host].run("python3", "-c", line, check=False)]


def migrate(env: LabEnvironment, name: str, node: str) -> None:
    env.migrate(env.client().vm(name), node)
    env.client().wait_vm(name, [W.RUNNING, W.AGENT], timeout_seconds=SECONDS)


def db_reaches_web(env: LabEnvironment) -> bool:
    page = in_guest(env, "db", "timeout", "10", "wget", "-qO-", "http://web.blixard.internal/")
    return page == "hello\n"


def db_cannot_resolve_web(env: LabEnvironment) -> bool:
    return "NXDOMAIN" in in_guest(env, "db", "nslookup", "-type=a", "web.blixard.internal")


def test_port_and_name_follow_their_guest(env: LabEnvironment) -> None:
    client, forwards = env.client(), (Forward(host_port=8080, guest_port=80),)
    for name, nic, user_data in (
        ("web", NicSpec(network="nat", forwards=forwards), WEB),
        ("db", NicSpec(network="nat"), ""),
    ):
        spec = VmSpec(name=name, image="tiny", memory_mib=160, nics=(nic,), user_data=user_data)
        client.create_vm(spec, power=Power.RUNNING, on_node=HOSTS[0])
    client.wait_vm("web", [W.AGENT, W.CONSOLE], console_text="SERVING", timeout_seconds=SECONDS)
    client.wait_vm("db", [W.AGENT], timeout_seconds=SECONDS)
    boot = in_guest(env, "web", "cat", "/proc/sys/kernel/random/boot_id")
    wait_until(lambda: serving_hosts(env) == [HOSTS[0]], "the port leads to the guest")
    wait_until(lambda: db_reaches_web(env), "db reaches web by its name")

    for node in reversed(HOSTS):
        migrate(env, "web", node)
        wait_until(
            lambda node=node: serving_hosts(env) == [node], f"the port is open only on {node}"
        )
        wait_until(lambda: db_cannot_resolve_web(env), "the name has left db's host")
        migrate(env, "db", node)
        wait_until(lambda: db_reaches_web(env), f"db reaches web by its name on {node}")
    assert in_guest(env, "web", "cat", "/proc/sys/kernel/random/boot_id") == boot != ""
