"""No notation of a non-public address passes as public. These tests open no connections."""

from __future__ import annotations

import pytest

from blixard.images.remote.addresses import is_permitted, parse_networks
from blixard.images.remote.resolving import permitted_addresses, resolve_with_system
from blixard.model.errors import BlixardError, Code


@pytest.mark.parametrize(
    "address",
    [
        *("127.0.0.1", "127.9.9.9", "0.0.0.0", "10.0.0.1", "172.16.0.1", "192.168.1.1"),
        *("169.254.10.20", "100.64.0.1", "192.0.0.8", "192.0.0.9", "192.0.2.1", "198.18.0.1"),
        *("224.0.0.1", "239.255.255.250", "240.0.0.1", "255.255.255.255", "192.88.99.1"),
        *("::", "::1", "fe80::1", "fe80::1%lo", "fc00::1", "fd00:10::254", "fec0::1"),
        *("ff02::1", "ff0e::1", "2001:db8::1", "2001::1", "4000::1"),
        *("::ffff:127.0.0.1", "::ffff:169.254.10.20", "::127.0.0.1"),
        *("64:ff9b::7f00:1", "64:ff9b::a9fe:a14", "64:ff9b:1::808:808"),
        *("2002:7f00:1::1", "2002:a9fe:a14::", "2002:808:808::1"),
    ],
)
def test_non_public_address_is_refused(address: str) -> None:
    assert not is_permitted(address)


@pytest.mark.parametrize(
    "address",
    ["8.8.8.8", "2606:4700::1111", "::ffff:8.8.8.8", "64:ff9b::808:808"],
)
def test_public_address_is_permitted(address: str) -> None:
    assert is_permitted(address)


def test_allowed_networks_permit_only_their_own_addresses() -> None:
    allowed = parse_networks(("10.1.0.0/16", "fd00:1::/64"))
    for address in ("10.1.2.3", "::ffff:10.1.2.3", "64:ff9b::a01:203", "fd00:1::5"):
        assert is_permitted(address, allowed)
        assert not is_permitted(address)
    for address in ("10.2.0.1", "fd00:2::5", "127.0.0.1", "::ffff:10.2.0.1"):
        assert not is_permitted(address, allowed)


@pytest.mark.parametrize(
    "host",
    [
        *("127.0.0.1", "localhost", "127.1", "2130706433", "0x7f000001", "0", "::1"),
        *("::ffff:127.0.0.1", "::ffff:7f00:1", "169.254.10.20", "64:ff9b::7f00:1"),
    ],
)
async def test_host_is_checked_after_system_resolution(host: str) -> None:
    """Only numeric hosts and localhost, which getaddrinfo resolves without a DNS query."""
    with pytest.raises(BlixardError) as caught:
        await permitted_addresses(
            host,
            80,
            allowed=parse_networks(("127.0.0.2/32",)),
            resolve=resolve_with_system,
            timeout_seconds=600.0,
        )
    assert (caught.value.code, caught.value.field) == (Code.PERMISSION_DENIED, "url")
