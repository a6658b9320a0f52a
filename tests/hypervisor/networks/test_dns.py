"""The answers of a real dnsmasq that has the options of a network, in a network namespace."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from blixard.hypervisor.libvirt.xml import network
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.hypervisor.networks.table import NetworkTable
from tests.hypervisor.networks.test_links import ARRIVAL_SECONDS, RED, udp
from tests.support.network.nat import missing_prerequisite, nat_network

pytestmark = pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite())

A, AAAA = 1, 28
NOERROR, NXDOMAIN, REFUSED = 0, 3, 5


@contextmanager
def dnsmasq(xml: str) -> Iterator[Callable[[str, int], int]]:
    """Yield a function that returns the response code for a name and a record type."""
    values = (option.attrib["value"] for option in from_xml(xml).iterfind("{*}options/*"))
    options = [f"--{value}" for value in values if not value.startswith("dhcp")]
    with nat_network() as net:
        host = net.add_host()
        command = host.command(
            "dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", *options
        )
        with subprocess.Popen(command, stderr=subprocess.PIPE) as server, udp(host) as client:

            def ask(name: str, record_type: int) -> int:
                labels = b"".join(bytes([len(part)]) + part.encode() for part in name.split("."))
                header = bytes.fromhex("0001 0100 0001 0000 0000 0000")
                client.sendto(
                    header + labels + bytes([0, 0, record_type, 0, 1]), (host.address, 53)
                )
                return client.recv(512)[3] & 0xF

            try:
                client.settimeout(ARRIVAL_SECONDS)
                assert any(b"hosts-names" in line for line in server.stderr or ())
                yield ask
            finally:
                server.terminate()


def test_nat_leaves_the_names_of_a_vxlan_network_to_the_next_server(tmp_path: Path) -> None:
    (tmp_path / "hosts-names").write_text(network.names_text({"192.168.147.9": "web1"}))
    (tmp_path / "hosts-servers").write_text(network.refused_domains_text(["red"]))
    with dnsmasq(network.nat_xml(NetworkTable(), "n1", str(tmp_path / "hosts"))) as ask:
        for record_type in (A, AAAA):
            assert ask("web1.blixard.internal", record_type) == NOERROR
            assert ask("db1.blixard.internal", record_type) == NXDOMAIN
            assert ask("db1.red.blixard.internal", record_type) == REFUSED


def test_a_vxlan_network_answers_only_for_its_own_names(tmp_path: Path) -> None:
    names = network.names_text({"10.20.0.9": "db1"}, network.cluster_dns_domain("red"))
    (tmp_path / "hosts-names").write_text(names)
    xml = network.cluster_network_xml(
        RED, cluster_id="c", owner="n1", bridge="bxn1", mtu=1450, hosts_file=str(tmp_path / "hosts")
    )
    with dnsmasq(xml) as ask:
        for record_type in (A, AAAA):
            for name in ("db1", "db1.red.blixard.internal"):
                assert ask(name, record_type) == NOERROR
            for name in ("web1", "web1.blixard.internal", "example.org"):
                assert ask(name, record_type) == REFUSED
