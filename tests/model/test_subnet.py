"""The addresses of a NAT network: whose they are, and in which order one is looked for."""

from __future__ import annotations

from itertools import islice

from blixard.model.subnet import guests, hosts_address, in_turn, is_guests, room


def test_the_host_has_the_first_address_and_guests_the_others() -> None:
    subnet = "10.9.0.8/29"
    assert hosts_address(subnet) == "10.9.0.9"
    assert guests(subnet) == ("10.9.0.10", "10.9.0.14")
    assert [is_guests(subnet, f"10.9.0.{last}") for last in (8, 9, 10, 14, 15)] == [
        False,
        False,
        True,
        True,
        False,
    ]


def test_each_address_has_its_turn_once() -> None:
    found = list(in_turn("10.9.0.8/29", "52:54:00:00:00:07"))
    assert sorted(found) == [f"10.9.0.{last}" for last in (10, 11, 12, 13, 14)]
    assert len(found) == room("10.9.0.8/29")


def test_the_first_is_the_one_that_dnsmasq_gives() -> None:
    """As dnsmasq 2.90 did; tests/hypervisor/libvirt/networks/test_networks.py asks the host's
    own.
    """
    given = {
        "52:54:00:a6:03:ef": "10.217.250.29",
        "52:54:00:07:43:9b": "10.217.250.246",
        "52:54:00:72:df:a7": "10.217.250.152",
    }
    assert {mac: next(in_turn("10.217.250.0/24", mac)) for mac in given} == given


def test_a_large_network_is_not_gone_through_for_one_address() -> None:
    assert len(list(islice(in_turn("10.0.0.0/8", "52:54:00:00:00:07"), 3))) == 3
