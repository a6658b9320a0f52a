"""Probes between two network namespaces, over a real bridge that drops packets."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from blixard.hypervisor.host import link_probes
from blixard.hypervisor.host.link_probes import LinkProber, ProbeResult
from tests.support.network.nat import Host, NatNetwork, missing_prerequisite, nat_network

pytestmark = pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite())

UP, DOWN = ProbeResult(), ProbeResult(is_up=False)


def run(host: Host, line: str) -> None:
    subprocess.run(host.command(*line.split()), check=True)


class Link:
    """Two hosts on a switch."""

    def __init__(self, net: NatNetwork, version: int) -> None:
        self.switch, hosts = net.add_host(), []
        run(self.switch, "ip link add br0 up type bridge")
        for number in (1, 2):
            mac, port = f"52:54:00:00:00:0{number}", f"port{number}"
            hosts.append(net.add_guest(self.switch, "br0", f"10.9.0.{number}", mac, tap=port))
            run(hosts[-1], f"ip address add fd09::{number}/64 dev eth0 nodad")
        self.near, self.far = hosts
        self.address = {4: "10.9.0.2:7002", 6: "[fd09::2]:7002"}[version]
        run(self.switch, "nft add table bridge t")
        run(self.switch, "nft add chain bridge t f { type filter hook forward priority 0 ; }")

    def drop(self, match: str) -> None:
        run(self.switch, "nft flush chain bridge t f")
        run(self.switch, f"nft add rule bridge t f {match} drop")

    def probe(self, *, checks_port: bool = False) -> ProbeResult:
        with self.near.entered():
            return LinkProber().probe([self.address], [self.address] * checks_port)[self.address]


@pytest.fixture(params=[4, 6])
def link(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Link]:
    monkeypatch.setattr(link_probes, "CONNECT_SECONDS", 1.2)
    monkeypatch.setattr(link_probes, "SEGMENT_SECONDS", 0.3)
    with nat_network() as net:
        yield Link(net, request.param)


def test_lost_large_packets_are_told_from_a_dead_link(link: Link) -> None:
    assert link.probe(checks_port=True) == UP
    link.drop("meta length > 1400")
    assert link.probe() == ProbeResult(lost_bytes=1500)
    with link.near.entered():  # Debian 13 allows sockets that need no CAP_NET_RAW.
        Path("/proc/sys/net/ipv4/ping_group_range").write_text("0 0")
    assert link.probe() == ProbeResult(lost_bytes=1500)
    link.drop("")
    assert link.probe() == DOWN


def test_firewall_is_a_fault_only_if_it_closes_the_port(link: Link) -> None:
    link.drop("icmp type echo-request" if "." in link.address else "icmpv6 type echo-request")
    assert link.probe() == UP
    link.drop("tcp dport 7002")
    assert (link.probe(), link.probe(checks_port=True)) == (UP, DOWN)


def test_listener_does_not_see_the_check_of_its_port(link: Link) -> None:
    with link.far.entered():
        listener = socket.create_server(("", 7002), family=socket.AF_INET6, dualstack_ipv6=True)

    def is_unnoticed() -> bool:
        assert link.probe(checks_port=True) == UP
        with suppress(BlockingIOError):
            listener.accept()[0].close()
            return False
        return True

    with listener:
        listener.setblocking(False)
        # The kernel completes the handshake if a busy machine delays the probe by 200 ms.
        assert sum(is_unnoticed() for _ in range(5)) >= 3


def test_loss_is_measured_with_tcp_and_not_with_echoes(link: Link) -> None:
    assert link.probe() == UP  # Neighbour discovery must not be lost.
    # Only echoes are counted, because a router solicitation could be dropped in place of a probe.
    protocol = "icmp" if "." in link.address else "icmpv6"
    link.drop(f"{protocol} type {{ echo-request, echo-reply }} numgen inc mod 3 0")
    assert link.probe() == UP
    link.drop(f"{protocol} type echo-request numgen inc mod 3 0")
    run(link.switch, "nft add rule bridge t f tcp flags == syn numgen inc mod 4 0 drop")
    assert link.probe().loss_percent == 25


@pytest.mark.parametrize(
    ("rules", "passes"),
    [
        (["meta l4proto { icmp, ipv6-icmp } meta length > 512 drop"], True),
        (["tcp flags syn tcp option maxseg size set 1300", "meta length > 1400 drop"], True),
        (["meta length > 1400 drop"], False),
    ],
    ids=["ping filter", "clamped tunnel", "wrong MTU"],
)
def test_tcp_may_pass_where_large_echoes_do_not(link: Link, rules: list[str], passes: bool) -> None:
    for rule in rules:
        run(link.switch, f"nft add rule bridge t f {rule}")
    with link.far.entered():
        listener = socket.create_server(("", 7002), family=socket.AF_INET6, dualstack_ipv6=True)
    with listener, link.near.entered():
        assert LinkProber().passes_full_segment(link.address) is passes


def test_loopback_is_no_link() -> None:
    assert not LinkProber().probe(["127.0.0.1:7002", "[::1]:7002"], ())
