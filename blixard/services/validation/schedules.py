"""Validates, merges and normalizes backup schedule specs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from blixard.config.time_zones import zone_name
from blixard.model import schedule as s
from blixard.model.errors import invalid
from blixard.model.syntax import times_of_day
from blixard.model.syntax import validate as v
from blixard.model.syntax.parse import SpellingError
from blixard.model.syntax.rule import Rule, check_fields, if_given, optional
from blixard.model.vm_fields import BY_NAME
from blixard.services.validation import drills

_TEXT_MAX = 256
_VM_SELECTOR_FIELDS = ("vms", "labels", "all_vms")
_MASKABLE = (
    *(name for name in s.BackupScheduleSpec.__struct_fields__ if name != "name"),
    *(f"keep.{rule}" for rule in s.Retention.__struct_fields__),
)


def _list_rule(max_items: int, item_rule: Rule) -> Rule:
    def check(value: tuple[str, ...], field: str) -> None:
        if len(value) > max_items:
            raise invalid(field, f"too many items ({len(value)}): the maximum is {max_items}")
        for text in value:
            item_rule.check(text, field)

    return Rule(check, {"maxItems": max_items, "items": {"type": "string", **item_rule.keywords}})


def _check_interval(value: int, field: str) -> None:
    if not s.EVERY_SECONDS_MIN <= value <= s.EVERY_SECONDS_MAX:
        days = s.EVERY_SECONDS_MAX // 86400
        raise invalid(field, f"{value} seconds is out of range: 1 minute to {days} days")


def _check_count(value: int, field: str) -> None:
    if not 0 <= value <= s.KEEP_MAX:
        raise invalid(field, f"{value} is out of range: 0 to {s.KEEP_MAX}")


def _check_mask(value: tuple[str, ...], field: str) -> None:
    for name in value:
        if name not in _MASKABLE:
            raise invalid(field, f"{v.shown(name)} is not one of {', '.join(_MASKABLE)}")


def _nested_rule(rules: Mapping[str, Rule]) -> Rule:
    return Rule(lambda value, field: check_fields(value, rules, f"{field}."))


_COUNT = Rule(_check_count, {"minimum": 0, "maximum": s.KEEP_MAX})
_INTERVAL = Rule(_check_interval, {"minimum": s.EVERY_SECONDS_MIN, "maximum": s.EVERY_SECONDS_MAX})
RETENTION = dict.fromkeys(s.Retention.__struct_fields__, _COUNT) | {"yearly": if_given(_COUNT)}
DRILL = {"every_seconds": _INTERVAL, **drills.CHECKS}
SPEC = {
    "name": v.VM_NAME,
    "vms": _list_rule(s.NAMED_VMS_MAX, v.VM_NAME),
    "labels": v.string_maps(BY_NAME["labels"].maximum),
    "store": optional(v.VM_NAME),
    "every_seconds": optional(_INTERVAL, 0),
    "at": _list_rule(s.TIMES_MAX, v.line(_TEXT_MAX)),
    "weekdays": _list_rule(len(times_of_day.WEEKDAYS), v.line(_TEXT_MAX)),
    "time_zone": v.line(_TEXT_MAX),
    "keep": _nested_rule(RETENTION),
    "drill": if_given(_nested_rule(DRILL)),
}
SCHEDULE = _nested_rule(SPEC)._replace(required=True)
MASK = Rule(_check_mask, {"items": {"type": "string", "enum": sorted(_MASKABLE)}})


def merge_spec(
    old: s.BackupScheduleSpec, given: s.BackupScheduleSpec, mask: Sequence[str]
) -> s.BackupScheduleSpec:
    """Return `old` with the fields named in `mask` taken from `given`.

    :raises BlixardError: if the resulting spec is invalid.
    """
    if not mask:
        return _validate_combination(given)
    new = replace(old, name=given.name)
    if any(getattr(given, name) for name in _VM_SELECTOR_FIELDS if name in mask):
        new = replace(new, vms=(), labels={}, all_vms=False)
    if "every_seconds" in mask and given.every_seconds:
        new = replace(new, at=(), weekdays=())
    if "at" in mask and given.at:
        new = replace(new, every_seconds=0)
    for name in mask:
        if rule := name.partition(".")[2]:
            new = replace(new, keep=replace(new.keep, **{rule: getattr(given.keep, rule)}))
        else:
            new = replace(new, **{name: getattr(given, name)})
    return _validate_combination(new)


def _validate_combination(spec: s.BackupScheduleSpec) -> s.BackupScheduleSpec:
    """Require exactly one way to select VMs, and either an interval or times of day.

    Return the spec, with the time zone set to UTC if it has none.
    """
    selectors = [name for name in _VM_SELECTOR_FIELDS if getattr(spec, name)]
    if not selectors:
        raise invalid("spec.vms", "missing: select VMs by name, by labels, or all VMs")
    if len(selectors) > 1:
        raise invalid(
            f"spec.{selectors[1]}", "select VMs in only one way: by name, by labels, or all VMs"
        )
    if spec.weekdays and not spec.at:
        raise invalid("spec.weekdays", "can only be used with times of day, not with an interval")
    if spec.every_seconds and spec.at:
        raise invalid("spec.at", "give either an interval or times of day, not both")
    if not spec.every_seconds and not spec.at:
        raise invalid("spec.at", "missing: a time of day or an interval")
    return replace(spec, time_zone=spec.time_zone or "UTC")


def normalize_spec(spec: s.BackupScheduleSpec) -> s.BackupScheduleSpec:
    """Return the spec in canonical form. Blocking.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    readers: Mapping[str, Callable[[Any], object]] = {
        "vms": lambda names: tuple(sorted(set(names))),
        "at": times_of_day.times,
        "weekdays": times_of_day.weekdays,
        "time_zone": zone_name,
    }
    for name, read in readers.items():
        try:
            spec = replace(spec, **{name: read(getattr(spec, name))})
        except SpellingError as error:
            raise invalid(f"spec.{name}", str(error)) from None
    SPEC["at"].check(spec.at, "spec.at")
    return spec
