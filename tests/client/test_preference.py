"""The order in which endpoints are tried."""

from __future__ import annotations

from blixard.client.address import parse_all
from blixard.client.preference import Preference

A, B, C = ALL = parse_all("https://a,https://b,https://c")


def test_given_order_is_used_initially() -> None:
    assert Preference().order(ALL) == [A, B, C]
    assert not Preference().certain


def test_last_responsive_endpoint_is_first_and_failed_endpoints_are_last() -> None:
    preference = Preference()
    preference.failed(A)
    preference.answered(B)
    assert (preference.order(ALL), preference.certain) == ([B, C, A], True)
    preference.failed(B)
    assert (preference.order(ALL), preference.certain) == ([C, A, B], False)
    preference.answered(A)
    assert preference.order(ALL) == [A, C, B]


def test_failure_of_another_endpoint_keeps_the_preferred_one_certain() -> None:
    preference = Preference()
    preference.answered(A)
    preference.failed(B)
    assert (preference.order(ALL), preference.certain) == ([A, C, B], True)
