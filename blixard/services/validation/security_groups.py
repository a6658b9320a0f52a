"""Validates and normalizes a security group's definition, without reading the cluster state."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import IPv4Network, ip_network

from msgspec import UNSET

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.security_group import (
    ALLOWED_ADDRESSES_MAX,
    PROTOCOL_NUMBERS,
    PROTOCOLS,
    RULES_MAX,
    SERVICE_PORTS,
    SecurityGroupEntries,
    SecurityRule,
)
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule

FIELDS = ("description", "ingress", "egress", "allowed_addresses")
_RULE_DESCRIPTION_BYTES, _PROTOCOL_MAX = 255, 255
_PROTOCOL_NAMES = {number: name for name, number in PROTOCOL_NUMBERS.items()}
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
    normalize_addresses(spec.allowed_addresses or ())
    normalize_entries(request.add, "add")
    normalize_entries(request.remove, "remove")


def normalize_entries(entries: SecurityGroupEntries | None, field: str) -> SecurityGroupEntries:
    """Return the entries in their canonical form.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if entries is None:
        return SecurityGroupEntries()
    return SecurityGroupEntries(
        ingress=normalize_rules(entries.ingress, f"{field}.ingress"),
        egress=normalize_rules(entries.egress, f"{field}.egress"),
        allowed_addresses=normalize_addresses(
            entries.allowed_addresses, f"{field}.allowed_addresses"
        ),
    )


def normalize_addresses(
    texts: Sequence[str], field: str = "spec.allowed_addresses"
) -> tuple[str, ...]:
    """Return a group's allowed addresses in their canonical form and order.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if len(texts) > ALLOWED_ADDRESSES_MAX:
        raise invalid(field, f"too many addresses: the maximum is {ALLOWED_ADDRESSES_MAX}")
    subnets = {_address(text, field) for text in texts}
    if any(":" in subnet for subnet in subnets):
        raise invalid(field, "list only IPv4 addresses: a VM may already use any IPv6 address")
    return tuple(sorted(subnets, key=IPv4Network))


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
    protocol = _protocol(rule.protocol or "any", f"{field}.protocol")
    ports = _port_list(rule.ports, f"{field}.ports")
    if ports and protocol not in {"tcp", "udp"}:
        raise invalid(f"{field}.ports", "ports require the protocol tcp or udp")
    label = rule.label and _label(rule.label, f"{field}.label")
    if label and rule.address:
        raise invalid(f"{field}.label", "cannot be combined with an address: write two rules")
    address = rule.address and _address(rule.address, f"{field}.address")
    group = rule.group.strip() if rule.group else UNSET
    if group is not UNSET:
        v.vm_name(group, f"{field}.group")
        if label or address:
            message = "cannot be combined with an address or a label: write two rules"
            raise invalid(f"{field}.group", message)
    description = (rule.description or "").strip()
    v.text(f"{field}.description", description, _RULE_DESCRIPTION_BYTES)
    for port_range in ports or [""]:
        yield SecurityRule(
            protocol=protocol,
            ports=port_range,
            address=address,
            label=label,
            group=group,
            description=description or UNSET,
        )


def _protocol(text: str, field: str) -> str:
    name, names = text.strip().lower(), dict.fromkeys((*PROTOCOLS, *PROTOCOL_NUMBERS))
    if name == "all":
        return "any"
    if name in names:
        return name
    if re.fullmatch("[0-9]{1,3}", name) and 1 <= int(name) <= _PROTOCOL_MAX:
        return _PROTOCOL_NAMES.get(int(name), str(int(name)))
    choices = f"{', '.join(names)}, or a number from 1 to {_PROTOCOL_MAX}"
    raise invalid(field, f"{v.shown(text)} is not one of {choices}")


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
    if port := SERVICE_PORTS.get(text.lower()):
        return str(port)
    match = _PORTS.fullmatch(text)
    first, last = (int(match[1]), int(match[2] or match[1])) if match else (0, 0)
    if not 1 <= first <= last <= _PORT_MAX:
        message = f"{v.shown(text)} is not a port from 1 to {_PORT_MAX}, a range such as 80-89"
        raise invalid(field, f"{message}, or one of {', '.join(SERVICE_PORTS)}")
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
