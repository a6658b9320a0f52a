"""A node's network table, and host routes that conflict with its NAT subnet."""

from __future__ import annotations

import pytest

from blixard.hypervisor.networks.table import NetworkTable, colliding_route

ROUTES = """\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth0\t00000000\t010200C0\t0003\t0\t0\t0\t00000000\t0\t0\t0
eth0\t000200C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0
tun0\t0000100A\t00000000\t0001\t0\t0\t0\t0000F0FF\t0\t0\t0
blixard-nat\t0093A8C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0
"""


@pytest.mark.parametrize(
    ("subnet", "route"),
    [
        ("192.168.147.0/24", ""),
        ("10.0.0.0/16", ""),
        ("192.0.2.0/25", "192.0.2.0/24 dev eth0"),
        ("192.0.0.0/16", "192.0.2.0/24 dev eth0"),
        ("10.31.9.0/24", "10.16.0.0/12 dev tun0"),
        ("10.32.0.0/24", ""),
    ],
)
def test_a_route_that_overlaps_is_named(subnet: str, route: str) -> None:
    assert colliding_route(subnet, "blixard-nat", ROUTES) == route


def test_route_of_one_nat_network_conflicts_with_another() -> None:
    found = colliding_route("192.168.147.0/24", "other-nat", ROUTES)
    assert found == "192.168.147.0/24 dev blixard-nat"


def test_built_in_networks_are_listed_first() -> None:
    assert NetworkTable(bridges={"wan": "b", "lan": "a"}).names == ("user", "nat", "lan", "wan")
