"""Collects the validation rules of request fields for the OpenAPI document.

The rules come from the tables with which the daemon validates requests. The document cannot express
rules that span several fields, or limits in bytes (a JSON schema counts characters). Only the
daemon checks those rules, and responds with 400 if a request violates them.
"""

from __future__ import annotations

from collections.abc import Mapping

from blixard.model.forward import FORWARD
from blixard.model.syntax.rule import Rule
from blixard.model.syntax.validate import DISK, NIC, PLACEMENT, PROTECT, SPEC
from blixard.model.vm_fields import BY_NAME, Field
from blixard.services.registry import REQUEST_RULES
from blixard.services.validation.devices import SPEC as DEVICE_CLASS
from blixard.services.validation.images import IMAGE_RULES, PLACEMENT_FIELDS
from blixard.services.validation.networks import SPEC as NETWORK
from blixard.services.validation.offsite import SPEC as OFFSITE_COPY
from blixard.services.validation.placement import LIMITS
from blixard.services.validation.policies import (
    AMOUNTS,
    BACKUP_AMOUNTS,
    EXTRA_AMOUNTS,
    VM_LIMIT_FIELDS,
)
from blixard.services.validation.pools import SPEC as POOL
from blixard.services.validation.schedules import DRILL, RETENTION
from blixard.services.validation.schedules import SPEC as SCHEDULE


def _with_help(rule: Rule, field: Field) -> Rule:
    return rule._replace(keywords={**rule.keywords, "description": _help(field)})


def _help(field: Field) -> str:
    parts = [field.help]
    if field.unit:
        parts.append(f"Unit: {field.unit}.")
    default = field.default_text or ("" if field.default in (None, "") else str(field.default))
    if default:
        parts.append(f"Default: {default}.")
    return " ".join(parts)


_TABLES: Mapping[str, Mapping[str, Rule]] = {
    "VmSpec": {name: _with_help(rule, BY_NAME[name]) for name, rule in SPEC.items()},
    "NicSpec": NIC,
    "Forward": FORWARD,
    "DiskSpec": DISK,
    "PlacementSpec": PLACEMENT,
    "Protect": PROTECT,
    "Placing": PLACEMENT_FIELDS,
    "ImageRules": IMAGE_RULES,
    "PlacementRules": LIMITS,
    "Amounts": AMOUNTS,
    "BackupAmounts": BACKUP_AMOUNTS,
    "ExtraAmounts": EXTRA_AMOUNTS,
    "VmLimits": VM_LIMIT_FIELDS,
    "BackupScheduleSpec": SCHEDULE,
    "OffsiteCopySpec": OFFSITE_COPY,
    "PoolSpec": POOL,
    "NetworkSpec": NETWORK,
    "DeviceClassSpec": DEVICE_CLASS,
    "Retention": RETENTION,
    "DrillSchedule": DRILL,
    **{request.__name__: rules for request, rules in REQUEST_RULES.items()},
}
RULES = {(name, field): rule for name, rules in _TABLES.items() for field, rule in rules.items()}
"""Rules by (class name, field name). A field that accepts any value of its type has no entry."""

ALWAYS_PRESENT = frozenset(
    {
        ("EnrolmentReply", "enrolment"),
        ("ImageReply", "image"),
        ("ImageRulesReply", "rules"),
        ("ListAuditEventsReply", "event"),
        ("OperationReply", "operation"),
        ("TenantQuotaReply", "quota"),
        ("TokenReply", "token"),
        ("VmReply", "vm"),
    }
)
"""Reply fields that are always present.

Their types allow None only because every message field is optional in protobuf.
"""
