"""Validates and normalizes a security group's definition, without reading the cluster state."""

from __future__ import annotations

import re
from collections.abc import Iterable
from ipaddress import ip_network

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.security_group import PROTOCOLS, RULES_MAX, SecurityRule
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule

FIELDS = ("description", "ingress", "egress")
_DESCRIPTION_BYTES, _PORT_MAX = 1024, 65535
_PORTS = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?")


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

    :raises BlixardError: INVALID_ARGUMENT.
    """
    normal = (_normalize(rule, f"{field}[{index}]") for index, rule in enumerate(rules))
    return tuple(dict.fromkeys(normal))


def _normalize(rule: SecurityRule, field: str) -> SecurityRule:
    protocol = rule.protocol.lower() or "any"
    if protocol not in PROTOCOLS:
        message = f"{v.shown(rule.protocol)} is not one of {', '.join(PROTOCOLS)}"
        raise invalid(f"{field}.protocol", message)
    if rule.ports and protocol not in {"tcp", "udp"}:
        raise invalid(f"{field}.ports", "ports require the protocol tcp or udp")
    if rule.label:
        key, equals, value = rule.label.partition("=")
        if not equals:
            raise invalid(f"{field}.label", f"{v.shown(rule.label)} is not KEY=VALUE")
        v.string_map({key: value}, f"{field}.label", entries=1)
        if rule.address:
            raise invalid(f"{field}.label", "cannot be combined with an address: write two rules")
    return SecurityRule(
        protocol=protocol,
        ports=rule.ports and _ports(rule.ports, f"{field}.ports"),
        address=rule.address and _address(rule.address, f"{field}.address"),
        label=rule.label,
    )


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
        return str(ip_network(text))
    except ValueError as error:
        raise invalid(field, message) from error
