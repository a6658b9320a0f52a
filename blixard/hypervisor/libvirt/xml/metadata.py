"""Defines the mark: the domain metadata that records a domain's owner and revision. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

NAMESPACE = "https://blixard.dev/xmlns/domain/1"
REVERT_NAMESPACE = "https://blixard.dev/xmlns/revert/1"
_NUMBER = re.compile(r"[0-9]{1,19}")
_ADDRESS = re.compile(r"\b([0-9a-f]{2}(?::[0-9a-f]{2}){5})=([0-9]{1,3}(?:\.[0-9]{1,3}){3})\b")


class DomainMark(NamedTuple):
    """The content of a mark.

    ``revision`` identifies the version of the VM's spec from which the definition was generated. In
    the mark of a running guest's live definition, ``boot_revision`` and ``platform`` are the values
    that the guest booted with. ``platform`` is the number of the CPU baseline (the cluster's common
    CPU model and machine type), or 0 for none. ``addresses`` are the DHCP reservations of the
    domain's NICs, by MAC address. ``cpu_model`` is the VM's own CPU model, which a running guest
    keeps like ``platform``.
    """

    owner: str
    directory: str
    revision: int
    boot_revision: int
    platform: int = 0
    addresses: Mapping[str, str] = {}
    cpu_model: str = ""


def write_addresses(addresses: Mapping[str, str]) -> dict[str, str]:
    """Return the attribute that lists each MAC's address; no attribute if there are none."""
    pairs = (f"{mac}={address}" for mac, address in sorted(addresses.items()))
    return {"addresses": " ".join(pairs)} if addresses else {}


def _read_addresses(text: str) -> dict[str, str]:
    """Parse the output of `write_addresses`, ignoring malformed entries."""
    return dict(pairs) if (pairs := _ADDRESS.findall(text)) else {}


def parse_mark(attributes: Mapping[str, str]) -> DomainMark:
    """Parse a mark from its attributes.

    A non-numeric revision means that the mark was edited externally. Such a revision is read as 0,
    which is older than any revision, so the next define() repairs the mark.
    """
    revision = parse_number(attributes.get("revision", ""))
    return DomainMark(
        owner=attributes.get("owner", ""),
        directory=attributes.get("directory", ""),
        revision=revision,
        boot_revision=parse_number(attributes["boot"]) if "boot" in attributes else revision,
        platform=parse_number(attributes.get("platform", "")),
        addresses=_read_addresses(attributes.get("addresses", "")),
        cpu_model=attributes.get("cpu", ""),
    )


def parse_number(text: str) -> int:
    """Parse a non-negative integer; return 0 for any other text."""
    return int(text) if _NUMBER.fullmatch(text) else 0
