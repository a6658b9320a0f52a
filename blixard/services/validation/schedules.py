"""Validates, merges and normalizes backup schedule specs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from blixard.config.time_zones import zone_name
from blixard.model import schedule as s
from blixard.model import times_of_day
from blixard.model import validate as v
from blixard.model.errors import invalid
from blixard.model.rule import Rule, check_fields, optional
from blixard.model.spelling import SpellingError
from blixard.model.vm_fields import BY_NAME

_TEXT_MAX = 256
_WHICH = ("vms", "labels", "all_vms")
_MASKABLE = (
    *(name for name in s.BackupScheduleSpec.__struct_fields__ if name != "name"),
    *(f"keep.{rule}" for rule in s.Retention.__struct_fields__),
)


def _texts(most: int, each: Rule) -> Rule:
    def check(value: tuple[str, ...], field: str) -> None:
        if len(value) > most:
            raise invalid(field, f"too many items ({len(value)}): the maximum is {most}")
        for text in value:
            each.check(text, field)

    return Rule(check, {"maxItems": most, "items": {"type": "string", **each.keywords}})


def _every(value: int, field: str) -> None:
    if not s.EVERY_SECONDS_MIN <= value <= s.EVERY_SECONDS_MAX:
        days = s.EVERY_SECONDS_MAX // 86400
        raise invalid(field, f"{value} seconds is out of range: 1 minute to {days} days")


def _count(value: int, field: str) -> None:
    if not 0 <= value <= s.KEEP_MAX:
        raise invalid(field, f"{value} is out of range: 0 to {s.KEEP_MAX}")


def _mask(value: tuple[str, ...], field: str) -> None:
    for name in value:
        if name not in _MASKABLE:
            raise invalid(field, f"{v.shown(name)} is not one of {', '.join(_MASKABLE)}")


def _within(rules: Mapping[str, Rule]) -> Rule:
    return Rule(lambda value, field: check_fields(value, rules, f"{field}."))


_COUNT = Rule(_count, {"minimum": 0, "maximum": s.KEEP_MAX})
_EVERY = Rule(_every, {"minimum": s.EVERY_SECONDS_MIN, "maximum": s.EVERY_SECONDS_MAX})
RETENTION = dict.fromkeys(s.Retention.__struct_fields__, _COUNT)
SPEC = {
    "name": v.VM_NAME,
    "vms": _texts(s.NAMED_VMS_MAX, v.VM_NAME),
    "labels": v.string_maps(BY_NAME["labels"].maximum),
    "store": optional(v.VM_NAME),
    "every_seconds": optional(_EVERY, 0),
    "at": _texts(s.TIMES_MAX, v.line(_TEXT_MAX)),
    "weekdays": _texts(len(times_of_day.WEEKDAYS), v.line(_TEXT_MAX)),
    "time_zone": v.line(_TEXT_MAX),
    "keep": _within(RETENTION),
}
SCHEDULE = _within(SPEC)._replace(required=True)
MASK = Rule(_mask, {"items": {"type": "string", "enum": sorted(_MASKABLE)}})


def merged(
    old: s.BackupScheduleSpec, given: s.BackupScheduleSpec, mask: Sequence[str]
) -> s.BackupScheduleSpec:
    """Return `old` updated with the masked fields. :raises BlixardError: if that is invalid."""
    if not mask:
        return _checked(given)
    new = replace(old, name=given.name)
    if any(getattr(given, name) for name in _WHICH if name in mask):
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
    return _checked(new)


def _checked(spec: s.BackupScheduleSpec) -> s.BackupScheduleSpec:
    """Require exactly one way to select VMs and one way to give times. Defaults to UTC."""
    ways = [name for name in _WHICH if getattr(spec, name)]
    if not ways:
        raise invalid("spec.vms", "missing: select VMs by name, by labels, or all VMs")
    if len(ways) > 1:
        raise invalid(
            f"spec.{ways[1]}", "select VMs in only one way: by name, by labels, or all VMs"
        )
    if spec.weekdays and not spec.at:
        raise invalid("spec.weekdays", "can only be used with times of day, not with an interval")
    if spec.every_seconds and spec.at:
        raise invalid("spec.at", "give either an interval or times of day, not both")
    if not spec.every_seconds and not spec.at:
        raise invalid("spec.at", "missing: a time of day or an interval")
    return replace(spec, time_zone=spec.time_zone or "UTC")


def as_kept(spec: s.BackupScheduleSpec) -> s.BackupScheduleSpec:
    """Return the spec in canonical form. Blocking. :raises BlixardError: INVALID_ARGUMENT."""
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
