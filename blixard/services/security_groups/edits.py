"""Adds and removes single rules and allowed addresses of a security group. Pure."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.services.validation.security_groups import (
    normalize_addresses,
    normalize_entries,
    normalize_rules,
)

Rules = tuple[SecurityRule, ...]


def with_edits(spec: SecurityGroupSpec, request: r.SetSecurityGroupRequest) -> SecurityGroupSpec:
    """Return the definition after the request's additions and removals.

    :raises BlixardError: if the edits contradict each other, exceed a limit, or lift all
        restrictions of outgoing connections.
    """
    add, remove = normalize_entries(request.add, "add"), normalize_entries(request.remove, "remove")
    if both := set(add.allowed_addresses) & set(remove.allowed_addresses):
        raise invalid("remove.allowed_addresses", f"{min(both)} cannot be both added and removed")
    addresses = {*(spec.allowed_addresses or ()), *add.allowed_addresses}
    addresses -= set(remove.allowed_addresses)
    egress = _edited_rules(spec.egress, add.egress, remove.egress, "egress")
    if spec.egress and not egress:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"without its last egress rule, security group {spec.name} would allow all outgoing "
            "connections: set the egress rules to an empty list if this is intended",
            field="remove.egress",
        )
    return replace(
        spec,
        ingress=_edited_rules(spec.ingress, add.ingress, remove.ingress, "ingress"),
        egress=egress,
        allowed_addresses=normalize_addresses(list(addresses), "add.allowed_addresses") or UNSET,
    )


def _edited_rules(current: Rules, added: Rules, removed: Rules, direction: str) -> Rules:
    unwanted = set(map(_identity, removed))
    rules = [rule for rule in current if _identity(rule) not in unwanted]
    for rule in added:
        identity = _identity(rule)
        if identity in unwanted:
            raise invalid(f"remove.{direction}", f"{rule.text} cannot be both added and removed")
        if identity not in map(_identity, rules):
            rules.append(rule)
        elif rule.description and rule not in rules:
            rules = [rule if _identity(old) == identity else old for old in rules]
    return normalize_rules(rules, f"add.{direction}")


def _identity(rule: SecurityRule) -> SecurityRule:
    """Return what a rule matches. Rules that differ only in their descriptions are the same."""
    return replace(rule, description=UNSET)
