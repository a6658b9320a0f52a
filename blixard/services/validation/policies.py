"""Defines the validation rules for policy and quota requests."""

from __future__ import annotations

from blixard.model.errors import invalid
from blixard.model.governing import (
    LIMIT_MAX,
    POLICY_BYTES_MAX,
    Amounts,
    BackupAmounts,
    ExtraAmounts,
)
from blixard.model.syntax.rule import Rule, check_fields, or_empty
from blixard.state.access.quotas import DEFAULT_QUOTA_TENANT


def _check_policy_text(value: str, field: str) -> None:
    """Check only the length of a policy. `blixard.security.cedar_check` checks the content."""
    size = len(value.encode())
    if size > POLICY_BYTES_MAX:
        raise invalid(field, f"too large ({size} bytes): the maximum is {POLICY_BYTES_MAX}")


def _check_limit(value: int, field: str) -> None:
    if not 0 <= value <= LIMIT_MAX:
        raise invalid(field, f"{value} is out of range: 0 (no limit) to {LIMIT_MAX}")


def tenant_or_default(tenant: Rule) -> Rule:
    """Return a rule that accepts a tenant, or `DEFAULT_QUOTA_TENANT` for the default quota."""

    def check(value: str, field: str) -> None:
        if value != DEFAULT_QUOTA_TENANT:
            tenant.check(value, field)

    return Rule(check, or_empty(tenant.keywords, DEFAULT_QUOTA_TENANT))


POLICY_TEXT = Rule(_check_policy_text, {"maxLength": POLICY_BYTES_MAX})
AMOUNTS = dict.fromkeys(
    Amounts.__struct_fields__, Rule(_check_limit, {"minimum": 0, "maximum": LIMIT_MAX})
)
LIMITS = Rule(lambda value, field: check_fields(value, AMOUNTS, f"{field}."))
BACKUP_AMOUNTS = dict.fromkeys(BackupAmounts.__struct_fields__, AMOUNTS["vms"])
BACKUP_LIMITS = Rule(
    lambda value, field: None if value is None else check_fields(value, BACKUP_AMOUNTS, f"{field}.")
)
EXTRA_AMOUNTS = dict.fromkeys(ExtraAmounts.__struct_fields__, AMOUNTS["vms"])
EXTRA_LIMITS = Rule(
    lambda value, field: None if value is None else check_fields(value, EXTRA_AMOUNTS, f"{field}.")
)
