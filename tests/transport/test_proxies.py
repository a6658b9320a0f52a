"""Determining the caller's address behind trusted proxies."""

from __future__ import annotations

import pytest

from blixard.transport.proxies import TrustedProxies

PROXIES = TrustedProxies(["10.0.0.0/24", "fd00::5"])


@pytest.mark.parametrize(
    ("peer", "headers", "caller"),
    [
        ("192.0.2.1", ["198.51.100.7"], "192.0.2.1"),
        ("10.0.0.5", [], "10.0.0.5"),
        ("10.0.0.5", ["198.51.100.7"], "198.51.100.7"),
        ("10.0.0.5", ["203.0.113.9, 198.51.100.7"], "198.51.100.7"),
        ("10.0.0.5", ["203.0.113.9", "198.51.100.7,10.0.0.6"], "198.51.100.7"),
        ("10.0.0.5", ["203.0.113.9, unknown"], "10.0.0.5"),
        ("10.0.0.5", ["198.51.100.7:4711"], "198.51.100.7"),
        ("fd00::5", ["[2001:DB8::1]:4711"], "2001:db8::1"),
        ("fd00::5", ["fe80::1%any text"], "fe80::1"),
        ("::ffff:10.0.0.5", ["::ffff:198.51.100.7"], "198.51.100.7"),
    ],
)
def test_caller_is_the_nearest_address_that_is_not_a_trusted_proxy(
    peer: str, headers: list[str], caller: str
) -> None:
    assert PROXIES.caller_address(peer, headers) == caller
