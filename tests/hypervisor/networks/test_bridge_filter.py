"""A network is unavailable exactly if the firewall cuts its guests off. The packets are real."""

from __future__ import annotations

import re
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from blixard.cli.doctor.networks import check_networks, network_facts
from blixard.config.loader import load
from blixard.hypervisor.networks import availability
from blixard.hypervisor.networks.table import ClusterNetwork, ClusterNetworks, NetworkTable
from tests.cli.doctor.test_checks import GOOD
from tests.hypervisor.networks.test_links import RED, ip
from tests.support.network.nat import Host, missing_prerequisite, nat_network

pytestmark = [
    pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite()),
    pytest.mark.skipif(not Path("/proc/sys/net/bridge").exists(), reason="needs br_netfilter"),
]

DROP = "iptables -P FORWARD DROP; "
DOCKER = f"""{DROP}iptables -N DOCKER-USER; iptables -A DOCKER-USER -j RETURN
iptables -A FORWARD -j DOCKER-USER
iptables -A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables -A FORWARD -i docker0 ! -o docker0 -j ACCEPT
"""
ONLY_REPLIES_AND_PINGS = f"""{DROP}iptables -N before; iptables -A FORWARD -j before
iptables -A before -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables -A before -p icmp --icmp-type echo-request -j ACCEPT
"""


def nft(rules: str, policy: str = "drop", other: str = "") -> str:
    hook = f"type filter hook forward priority 0; policy {policy}"
    chains = f"chain other {{\n{other}\n}}\nchain out {{ {hook}; {rules}\n}}"
    return f"nft 'table inet site {{ {chains}\n}}'"


DROPPING = {
    "docker": DOCKER,
    "replies and pings": ONLY_REPLIES_AND_PINGS,
    "final reject of iptables": "iptables -A FORWARD -m comment --comment end -j REJECT",
    "policy": nft("ct state vmap { established : accept, invalid : drop }; iif lo accept"),
    "other interfaces": nft('iifname "bxn*" accept; iifname != br0 accept; counter'),
    "final reject": nft("ct status dnat accept; jump other; reject", "accept", "return; accept"),
    "goto": nft("iifname vmap { br0 : goto other }; accept"),
}
PASSING = {
    "no rules": "true",
    "no br_netfilter": f"{DROP}echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables",
    "physdev": f"{DOCKER}iptables -I DOCKER-USER -m physdev --physdev-is-bridged -j ACCEPT",
    "new connections": f"{DROP}iptables -A FORWARD -m state --state NEW,ESTABLISHED -j ACCEPT",
    "allowed subnet": nft("jump other", other="ip saddr 192.0.2.0/24 accept"),
    "wildcard in a set": nft('iifname { "br*", eth0 } accept'),
    "blocked port": nft("tcp dport 25 drop; iifname eth0 drop", "accept"),
    "conditional return": nft("jump other", "accept", "ip saddr 192.0.2.0/24 return; drop"),
    "only IPv6": "ip6tables -P FORWARD DROP",
}


@dataclass(frozen=True)
class Site:
    """A host with two guests on the bridge br0."""

    host: Host
    client: Host
    server: Host

    def run(self, script: str) -> None:
        subprocess.run(self.host.command("sh", "-ec", script), check=True)

    def problem(self, *ignored_checks: str) -> str:
        table = NetworkTable(bridges={"lan": "br0"}, ignored_checks=frozenset(ignored_checks))
        with self.host.entered():
            return availability.unavailable_networks(table).get("lan", "")

    def can_connect(self, seconds: float = 10) -> bool:
        with self.server.entered():
            listener = socket.create_server((self.server.address, 0))
        with listener, self.client.entered(), socket.socket() as connection:
            connection.settimeout(seconds)
            return connection.connect_ex(listener.getsockname()) == 0


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    # sysfs shows the devices of the test's own namespace.
    monkeypatch.setattr(availability, "_plain_bridge_problem", lambda _: "")
    with nat_network() as net:
        host = net.add_host()
        ip(host, "link add br0 up type bridge")
        created = Site(host, *(net.add_guest(host, "br0", f"192.0.2.{n}") for n in (1, 2)))
        assert created.can_connect()
        yield created


@pytest.mark.parametrize("rules", DROPPING)
def test_a_dropping_chain_is_reported_with_a_remedy_that_works(site: Site, rules: str) -> None:
    site.run(DROPPING[rules])
    assert not site.can_connect(seconds=0.1)
    assert not site.problem("bridge-firewall")
    (remedy,) = re.findall("on the bridge br0: run '(.*)'", site.problem())
    site.run(remedy)
    assert site.can_connect() and not site.problem()


def test_doctor_finds_a_dropping_chain_without_a_daemon(site: Site, tmp_path: Path) -> None:
    (tmp_path / "class/net/br0/bridge").mkdir(parents=True)
    settings = load(None, {}, {"networks": "lan=br0"}).settings

    def remedy() -> str:
        with site.host.entered():
            facts = replace(GOOD, networks=network_facts(settings, tmp_path / "class/net"))
        return next(f.remedy for f in check_networks(facts) if f.check == "network-lan")

    site.run(DOCKER)
    site.run(*re.findall("run '(.*)'", remedy()))
    assert site.can_connect() and not remedy()


@pytest.mark.parametrize("rules", PASSING)
def test_a_chain_that_passes_some_traffic_is_not_reported(site: Site, rules: str) -> None:
    site.run(PASSING[rules])
    assert site.can_connect() and not site.problem()


def test_a_vxlan_network_is_checked_on_its_own_bridge(site: Site) -> None:
    cluster = ClusterNetworks(by_name={"red": ClusterNetwork(record=RED)}, own_host="192.0.2.9")
    table = NetworkTable(cluster=lambda: cluster)
    site.run(DOCKER)
    with site.host.entered():
        assert f"bridge bxn{RED.number}:" in availability.unavailable_networks(table)["red"]
        site.run("iptables -A FORWARD -i bxn+ -j ACCEPT")
        assert not availability.unavailable_networks(table)
