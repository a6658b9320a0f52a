"""A host finds the networks that it cannot provide."""

from __future__ import annotations

import pytest

from blixard.hypervisor.networks.availability import unavailable_networks, vlan_problem
from blixard.hypervisor.networks.table import ClusterNetwork, ClusterNetworks, NetworkTable
from blixard.model.network import NetworkRecord, NetworkSpec
from tests.hypervisor.networks.test_links import RED, add_bridge, connect, ip
from tests.support.network.nat import missing_prerequisite, nat_network


@pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite())
def test_the_result_follows_the_devices_and_routes_of_the_host() -> None:
    dmz = NetworkRecord(spec=NetworkSpec(name="dmz", bridge="br0", vlan=20), number=3)
    by_name = {record.spec.name: ClusterNetwork(record=record) for record in (RED, dmz)}
    with nat_network() as net:
        host = net.add_host()
        cluster = ClusterNetworks(by_name=by_name, own_host=host.address)
        table = NetworkTable(bridges={"lan": "no-such-bridge"}, cluster=lambda: cluster)

        def after(*commands: str) -> dict[str, str]:
            ip(host, *commands)
            with host.entered():
                return unavailable_networks(table)

        assert after().keys() == {"dmz", "lan"}
        assert after("link add br0 type bridge").keys() == {"lan"}
        assert "overlaps" in after("route add 10.20.0.0/16 dev wan")["red"]
        add_bridge(host, RED)
        connect([host], RED)
        assert "red" not in after()
        assert "raise the MTU of wan to 1500" in after("link set wan mtu 1400")["red"]


@pytest.mark.parametrize(
    ("parent", "vlan", "trunk", "is_reported"),
    [
        ("bond0", 20, "", True),
        ("bond0", 0, "10-29", True),
        ("bond0", 21, "", False),
        ("br0", 20, "", False),
    ],
)
def test_a_vlan_device_on_a_port_of_the_bridge_is_reported(
    parent: str, vlan: int, trunk: str, is_reported: bool
) -> None:
    devices = {
        "br0": {"linkinfo": {"info_kind": "bridge", "info_data": {"vlan_filtering": 1}}},
        "bond0": {"master": "br0"},
        "storage": {"link": parent, "linkinfo": {"info_kind": "vlan", "info_data": {"id": 20}}},
    }
    problem = vlan_problem(NetworkSpec(bridge="br0", vlan=vlan, trunk=trunk), devices)
    assert "replace storage with br0.20" in problem if is_reported else not problem
