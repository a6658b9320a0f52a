"""The addresses of a NAT network: host and guest ranges, and the order of allocation."""

from __future__ import annotations

from itertools import islice

from blixard.model.syntax.subnet import guests, hosts_address, in_turn, is_guests, room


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


def test_allocation_order_visits_each_address_once() -> None:
    found = list(in_turn("10.9.0.8/29", "52:54:00:00:00:07"))
    assert sorted(found) == [f"10.9.0.{last}" for last in (10, 11, 12, 13, 14)]
    assert len(found) == room("10.9.0.8/29")


def test_first_candidate_matches_the_choice_of_dnsmasq() -> None:
    """These values come from dnsmasq 2.90.

    tests/hypervisor/libvirt/networks/test_networks.py checks the installed dnsmasq.
    """
    given = {
        "52:54:00:a6:03:ef": "10.217.250.29",
        "52:54:00:07:43:9b": "10.217.250.246",
        "52:54:00:72:df:a7": "10.217.250.152",
    }
    assert {mac: next(in_turn("10.217.250.0/24", mac)) for mac in given} == given


def test_candidates_of_a_large_network_are_generated_lazily() -> None:
    assert len(list(islice(in_turn("10.0.0.0/8", "52:54:00:00:00:07"), 3))) == 3
