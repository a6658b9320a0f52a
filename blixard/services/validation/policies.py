"""Defines the validation rules for policy and quota requests."""

from __future__ import annotations

from blixard.model.errors import invalid
from blixard.model.governing import (
    LIMIT_MAX,
    LIMITED_SETTINGS,
    POLICY_BYTES_MAX,
    Amounts,
    BackupAmounts,
    ExtraAmounts,
    VmLimits,
)
from blixard.model.syntax.rule import Rule, check_fields, or_empty
from blixard.model.syntax.validate import SPEC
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
VM_LIMIT_FIELDS = {
    f"{bound}_{name}": SPEC[name] for name in LIMITED_SETTINGS for bound in ("default", "max")
} | {"dedicated_cpus": AMOUNTS["vms"]}


def _check_vm_limits(limits: VmLimits | None, field: str) -> None:
    if limits is None:
        return
    given = {name: rule for name, rule in VM_LIMIT_FIELDS.items() if getattr(limits, name)}
    check_fields(limits, given, f"{field}.")
    for name in LIMITED_SETTINGS:
        default, maximum = getattr(limits, f"default_{name}"), getattr(limits, f"max_{name}")
        if default > maximum > 0:
            raise invalid(f"{field}.default_{name}", f"{default} exceeds the maximum of {maximum}")


VM_LIMITS = Rule(_check_vm_limits)
