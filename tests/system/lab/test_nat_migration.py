"""A forwarded port and a name on nat go with a running guest to another host, and back."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from blixard.model.forward import Forward
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.daemon import ROOT
from tests.system.e2e.test_nat import FETCH, WEB
from tests.system.lab.moves.cluster import Stand, standing, until

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

W = WaitCondition
SECONDS = 600.0
HOSTS = ("node1", "node2")


@pytest.fixture
def stand() -> Iterator[Stand]:
    image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
    subprocess.run([ROOT / "scripts/guest-image", image], check=True, capture_output=True)
    with standing("natmoves") as made:
        made.lead()
        made.ask().upload_image(image, "tiny", "1")
        yield made


def in_guest(stand: Stand, name: str, *command: str) -> str:
    return b"".join(item.stdout for item in stand.ask().exec_vm(name, command)).decode()


def serving(stand: Stand) -> list[str]:
    """The hosts whose port leads to the guest."""
    line = f"{FETCH}; print('served')"
    return [one for one in HOSTS if stand.hosts[one].run("python3", "-c", line, check=False)]


def move(stand: Stand, name: str, node: str) -> None:
    stand.move(stand.ask().vm(name), node)
    stand.ask().wait_vm(name, [W.RUNNING, W.AGENT], timeout_seconds=SECONDS)


def db_reaches_web(stand: Stand) -> bool:
    page = in_guest(stand, "db", "timeout", "10", "wget", "-qO-", "http://web.blixard.internal/")
    return page == "hello\n"


def db_knows_no_web(stand: Stand) -> bool:
    return "NXDOMAIN" in in_guest(stand, "db", "nslookup", "-type=a", "web.blixard.internal")


def test_port_and_name_follow_their_guest(stand: Stand) -> None:
    client, forwards = stand.ask(), (Forward(host_port=8080, guest_port=80),)
    for name, nic, user_data in (
        ("web", NicSpec(network="nat", forwards=forwards), WEB),
        ("db", NicSpec(network="nat"), ""),
    ):
        spec = VmSpec(name=name, image="tiny", memory_mib=160, nics=(nic,), user_data=user_data)
        client.create_vm(spec, power=Power.RUNNING, on_node=HOSTS[0])
    client.wait_vm("web", [W.AGENT, W.CONSOLE], console_text="SERVING", timeout_seconds=SECONDS)
    client.wait_vm("db", [W.AGENT], timeout_seconds=SECONDS)
    boot = in_guest(stand, "web", "cat", "/proc/sys/kernel/random/boot_id")
    until(lambda: serving(stand) == [HOSTS[0]], "the port leads to the guest")
    until(lambda: db_reaches_web(stand), "db reaches web by its name")

    for node in reversed(HOSTS):
        move(stand, "web", node)
        until(lambda node=node: serving(stand) == [node], f"the port is open on {node} alone")
        until(lambda: db_knows_no_web(stand), "the name has left db's host")
        move(stand, "db", node)
        until(lambda: db_reaches_web(stand), f"db reaches web by its name on {node}")
    assert in_guest(stand, "web", "cat", "/proc/sys/kernel/random/boot_id") == boot != ""
