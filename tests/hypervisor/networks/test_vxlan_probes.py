"""Probes between network namespaces, from the nodes' loops to the list of problems."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from blixard.hypervisor.networks import vxlan_probes
from blixard.hypervisor.networks.tools import run
from blixard.model.network import NetworkSpec
from blixard.model.replicated.networks import DropNetwork, PutNetwork
from blixard.reconcile.host.vxlan_probe_loop import VxlanProbeLoop
from tests.hypervisor.networks.test_links import ip
from tests.services.problems.world import World
from tests.support.network.nat import NatNetwork, missing_prerequisite, nat_network

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite()),
]

STATEFUL_FIREWALL = """table inet site { chain input {
    type filter hook input priority 0; policy drop
    ct state established,related accept
    meta l4proto ipv6-icmp accept
}; }"""


class Site(World):
    """Three hosts on one switch, with the networks ``big`` and ``small``."""

    def __init__(self, net: NatNetwork, version: int) -> None:
        super().__init__()
        self.switch, self.version, self.machines = net.add_host(), version, {}
        ip(self.switch, "link add br0 up type bridge")
        for number, name in enumerate(self.names, start=1):
            address, mac = f"10.9.0.{number}", f"52:54:00:00:00:0{number}"
            self.machines[name] = net.add_guest(self.switch, "br0", address, mac, tap=f"to-{name}")
            if version == 6:
                ip(self.machines[name], f"address add fd09::{number}/64 dev eth0 nodad")
                address = f"[fd09::{number}]"
            self.put("members", name, replace(self.state.members[name], address=f"{address}:7002"))
        self.commit(PutNetwork(spec=NetworkSpec(name="big", mtu=1450 if version == 4 else 1430)))
        self.commit(PutNetwork(spec=NetworkSpec(name="small", mtu=1300)))
        self.probes: dict[str, VxlanProbeLoop] = {}

    def start_probes(self, *nodes: str) -> None:
        self.probes |= {node: VxlanProbeLoop(node, lambda: self.state) for node in nodes}

    def nft(self, node: str, script: str) -> str:
        with self.machines[node].entered():
            return run("nft", "--file", "-", stdin=script)

    def alarms(self, rounds: int = vxlan_probes.SETTLING_ROUNDS + 1) -> dict[str, str]:
        """Run rounds, and return the last detail of each problem that was listed at any time."""
        alarms = {}
        for _ in range(rounds):
            for node, loop in self.probes.items():
                with self.machines[node].entered():
                    loop.run_round(self.state)
                    # The rounds follow each other too quickly for the arrivals to time out.
                    arrivals = (vxlan_probes.TABLE, f"arrivals{self.version}")
                    run("nft", "flush", "set", "inet", *arrivals, check=False)
                self.observe(node, vxlan_lost_mtus=loop.lost_mtus())
                alarms |= {problem.subject: problem.detail for problem in self.problems()}
        return alarms


@pytest.fixture(params=[4, 6])
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    with nat_network() as net:
        yield Site(net, request.param)


def test_a_closed_port_is_reported_until_it_is_opened(site: Site) -> None:
    site.nft("n3", STATEFUL_FIREWALL)
    site.start_probes(*site.names)
    detail = "n3: no packets from n1, n2"
    assert site.alarms() == {"network/big": detail, "network/small": detail}
    site.nft("n3", "add rule inet site input udp sport 512-1023 udp dport 4789 accept")
    site.alarms(1)
    assert site.problems() == []


def test_a_small_mtu_of_the_switch_affects_only_the_larger_network(site: Site) -> None:
    ip(site.switch, "link set to-n3 mtu 1490")
    site.start_probes("n1", "n3")
    ((subject, detail),) = site.alarms().items()
    # In the other direction, a Linux bridge with br_netfilter can fragment the packets.
    assert subject == "network/big" and detail.startswith("n1: no large packets from n3")


def test_a_rolling_upgrade_and_a_firewall_reload_cause_no_alarm(site: Site) -> None:
    for node in site.names:  # a node of an earlier version neither sends nor reports
        site.start_probes(node)
        assert site.alarms() == {}
    site.nft("n1", "flush ruleset")
    assert site.alarms() == {}
    assert site.observations["n1"].vxlan_lost_mtus == {"n2": 0, "n3": 0}

    for name in ("big", "small"):
        site.commit(DropNetwork(name=name))
    assert site.alarms(1) == {}
    assert site.nft("n1", "list tables") == ""
