"""Validates and normalizes a security group's definition, without reading the cluster state."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from ipaddress import ip_network

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.security_group import PROTOCOLS, RULES_MAX, SecurityRule
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule

FIELDS = ("description", "ingress", "egress")
_DESCRIPTION_BYTES, _PORT_MAX = 1024, 65535
_PORTS = re.compile(r"([0-9]{1,5})(?:\s*[-:]\s*([0-9]{1,5}))?")
_TOO_MANY_PORTS = f"too many rules: the maximum is {RULES_MAX}, and each listed port counts as one"
_ALL_PORTS = ("-1", "0-65535", "0:65535")


def _check_mask(value: tuple[str, ...], field: str) -> None:
    for name in value:
        if name != "name" and name not in FIELDS:
            raise invalid(field, f"unknown field {v.shown(name)}; known: {', '.join(FIELDS)}")


MASK = Rule(_check_mask, {"items": {"type": "string", "enum": ["name", *FIELDS]}})


def check_set_security_group(request: r.SetSecurityGroupRequest) -> None:
    """Raise INVALID_ARGUMENT for the first invalid field of the request's definition."""
    spec = request.spec
    v.vm_name(spec.name, "spec.name")
    v.text("spec.description", spec.description, _DESCRIPTION_BYTES)
    for field, rules in (("spec.ingress", spec.ingress), ("spec.egress", spec.egress)):
        if len(rules) > RULES_MAX:
            raise invalid(field, f"too many rules ({len(rules)}): the maximum is {RULES_MAX}")
        normalize_rules(rules, field)


def normalize_rules(rules: Iterable[SecurityRule], field: str) -> tuple[SecurityRule, ...]:
    """Return the rules in their canonical form, without duplicates.

    A rule with a list of ports becomes one rule for each port or range.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    normal: dict[SecurityRule, None] = {}
    for index, rule in enumerate(rules):
        normal |= dict.fromkeys(_normalize(rule, f"{field}[{index}]"))
        if len(normal) > RULES_MAX:
            raise invalid(field, _TOO_MANY_PORTS)
    return tuple(normal)


def _normalize(rule: SecurityRule, field: str) -> Iterator[SecurityRule]:
    # An empty field matches everything, so a field of only spaces must stay invalid.
    protocol = (rule.protocol or "any").strip().lower()
    protocol = "any" if protocol == "all" else protocol
    if protocol not in PROTOCOLS:
        message = f"{v.shown(rule.protocol)} is not one of {', '.join(PROTOCOLS)}"
        raise invalid(f"{field}.protocol", message)
    ports = _port_list(rule.ports, f"{field}.ports")
    if ports and protocol not in {"tcp", "udp"}:
        raise invalid(f"{field}.ports", "ports require the protocol tcp or udp")
    label = rule.label and _label(rule.label, f"{field}.label")
    if label and rule.address:
        raise invalid(f"{field}.label", "cannot be combined with an address: write two rules")
    address = rule.address and _address(rule.address, f"{field}.address")
    for port_range in ports or [""]:
        yield SecurityRule(protocol=protocol, ports=port_range, address=address, label=label)


def _label(text: str, field: str) -> str:
    key, equals, value = map(str.strip, text.partition("="))
    if not equals:
        raise invalid(field, f"{v.shown(text)} is not KEY=VALUE")
    v.string_map({key: value}, field, entries=1)
    return f"{key}={value}"


def _port_list(text: str, field: str) -> list[str]:
    """Return the ports and ranges in a list, or an empty list for all ports."""
    if not text or text.strip() in _ALL_PORTS:
        return []
    if text.count(",") >= RULES_MAX:
        raise invalid(field, _TOO_MANY_PORTS)
    return [_ports(part.strip(), field) for part in text.split(",")]


def _ports(text: str, field: str) -> str:
    match = _PORTS.fullmatch(text)
    first, last = (int(match[1]), int(match[2] or match[1])) if match else (0, 0)
    if not 1 <= first <= last <= _PORT_MAX:
        message = f"{v.shown(text)} is not a port from 1 to {_PORT_MAX}, or a range such as 80-89"
        raise invalid(field, message)
    return str(first) if first == last else f"{first}-{last}"


def _address(text: str, field: str) -> str:
    message = f"{v.shown(text)} is not an address or a subnet without host bits, such as 10.0.0.0/8"
    # Reject an IPv6 zone ID, as in fe80::1%eth0, because it may contain any character.
    if "%" in text:
        raise invalid(field, message)
    try:
        return str(ip_network(text.strip()))
    except ValueError as error:
        raise invalid(field, message) from error
