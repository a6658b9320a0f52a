"""Filtering the addresses that a guest agent reports."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.hypervisor.networks.agent_addresses import ADDRESSES_MAX, valid_addresses


def test_addresses_are_deduplicated_with_ipv4_first() -> None:
    reported = ["2001:db8::2", "192.0.2.9", "192.0.2.1", "2001:DB8:0::1", "192.0.2.9"]
    assert valid_addresses(reported) == ("192.0.2.9", "192.0.2.1", "2001:db8::2", "2001:db8::1")


@pytest.mark.parametrize(
    "text",
    [
        "127.0.0.1", "::1", "169.254.1.1", "fe80::1", "fe80::1%eth0", "2001:db8::1%eth0", "0.0.0.0",
        "::", "224.0.0.1", "ff02::1", "fec0::5054:ff:fe00:1", "", "web1", "10.0.0.1/24", "10.0.0",
        "10.0.0.256", "1" * 1_000_000, "10.0.0.1\n", "<b>", None, 167772161, ["10.0.0.1"],
    ],
)  # fmt: skip
def test_invalid_and_unusable_addresses_are_omitted(text: Any) -> None:
    assert valid_addresses([text, "10.0.0.1"]) == ("10.0.0.1",)


def test_number_of_addresses_is_limited() -> None:
    def endless() -> Any:
        number = 0
        while True:
            number += 1
            yield f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}"

    assert len(valid_addresses(endless())) == ADDRESSES_MAX
