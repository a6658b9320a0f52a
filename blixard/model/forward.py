"""Ports of a host that lead to a guest on network nat."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping

from blixard.model.base import Value
from blixard.model.errors import invalid
from blixard.model.rule import Rule, check_fields, if_given

LOOPBACK = "127.0.0.1"
FORWARDS_MAX = 32
"""How many one interface can have."""
HOST_PORT_MIN, PORT_MAX = 1024, 65535

_RESERVED = {
    **dict.fromkeys((7001, 7002, 7003, 7004, 8001), "Blixard"),
    **dict.fromkeys((2379, 2380), "etcd"),
    **dict.fromkeys((16509, 16514), "libvirt"),
}
"""No guest gets to stand in for what the cluster itself talks to."""


class Forward(Value, frozen=True):
    """A TCP port of the host that a VM is on, and the port of its guest that it leads to.

    `host_address` is where the host listens: 127.0.0.1 unless it is given.
    """

    host_port: int = 0
    guest_port: int = 0
    host_address: str = ""

    @property
    def listener(self) -> str:
        """The host's end, as ``127.0.0.1:2222``."""
        address = self.host_address or LOOPBACK
        return f"[{address}]:{self.host_port}" if ":" in address else f"{address}:{self.host_port}"

    @property
    def is_local(self) -> bool:
        """Whether the host alone reaches it."""
        return ipaddress.ip_address(self.host_address or LOOPBACK).is_loopback


def completed(forwards: tuple[Forward, ...]) -> tuple[Forward, ...]:
    """As they are recorded: by the host's port, each with its address in the usual form."""
    return tuple(
        Forward(
            host_port=one.host_port,
            guest_port=one.guest_port,
            host_address=str(ipaddress.ip_address(one.host_address or LOOPBACK)),
        )
        for one in sorted(forwards, key=lambda one: one.host_port)
    )


def _guest_port(value: int, field: str) -> None:
    if not 1 <= value <= PORT_MAX:
        raise invalid(field, f"{value} is out of range: 1 to {PORT_MAX}")


def _host_port(value: int, field: str) -> None:
    if not HOST_PORT_MIN <= value <= PORT_MAX:
        right = f"{HOST_PORT_MIN} to {PORT_MAX}; those below are the host's own"
        raise invalid(field, f"{value} is out of range: {right}")
    if value in _RESERVED:
        raise invalid(field, f"{value} is a port of {_RESERVED[value]}: take another")


def _host_address(value: str, field: str) -> None:
    try:
        address = ipaddress.ip_address(value)
    except ValueError:
        address = None
    if address is None or address.is_multicast or "%" in value:
        right = f"{LOOPBACK} for the host alone, 0.0.0.0 for all who reach it"
        raise invalid(field, f"{value[:64]!r} is no IP address of a host: {right}")


FORWARD: Mapping[str, Rule] = {
    "host_port": Rule(_host_port, {"minimum": HOST_PORT_MIN, "maximum": PORT_MAX}, required=True),
    "guest_port": Rule(_guest_port, {"minimum": 1, "maximum": PORT_MAX}, required=True),
    "host_address": if_given(Rule(_host_address)),
}


def _forwards(value: tuple[Forward, ...], field: str) -> None:
    if len(value) > FORWARDS_MAX:
        raise invalid(field, f"{len(value)} forwards are too many: at most {FORWARDS_MAX}")
    for place, one in enumerate(value):
        check_fields(one, FORWARD, f"{field}[{place}].")


FORWARDS = if_given(Rule(_forwards, {"maxItems": FORWARDS_MAX}))
