"""Validates and merges the specs of off-site copies."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from blixard.model import offsite as o
from blixard.model.errors import invalid
from blixard.model.schedule import Retention
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule, check_fields, optional
from blixard.services.validation import schedules

_MASKABLE = (
    *(name for name in o.OffsiteCopySpec.__struct_fields__ if name != "name"),
    *(f"keep.{rule}" for rule in Retention.__struct_fields__),
)


def _up_to(maximum: int) -> Rule:
    def check(value: int, field: str) -> None:
        if not 0 <= value <= maximum:
            raise invalid(field, f"{value} is out of range: 0 to {maximum}")

    return Rule(check, {"minimum": 0, "maximum": maximum})


def _check_mask(value: tuple[str, ...], field: str) -> None:
    for name in value:
        if name not in _MASKABLE:
            raise invalid(field, f"{v.shown(name)} is not one of {', '.join(_MASKABLE)}")


SPEC = {
    **{name: schedules.SPEC[name] for name in ("name", "store", "every_seconds", "keep")},
    "node": optional(v.VM_NAME),
    "lock_days": _up_to(o.LOCK_DAYS_MAX),
    "rate_mib": _up_to(o.RATE_MIB_MAX),
}
OFFSITE_COPY = Rule(lambda value, field: check_fields(value, SPEC, f"{field}."), required=True)
MASK = Rule(_check_mask, {"items": {"type": "string", "enum": sorted(_MASKABLE)}})


def merge_spec(
    old: o.OffsiteCopySpec, given: o.OffsiteCopySpec, mask: Sequence[str]
) -> o.OffsiteCopySpec:
    """Return `old` with the fields named in `mask` taken from `given`, and with the defaults."""
    new = replace(old, name=given.name) if mask else given
    for name in mask:
        if rule := name.partition(".")[2]:
            new = replace(new, keep=replace(new.keep, **{rule: getattr(given.keep, rule)}))
        else:
            new = replace(new, **{name: getattr(given, name)})
    return replace(
        new,
        store=new.store or old.store,
        every_seconds=new.every_seconds or o.EVERY_SECONDS_DEFAULT,
    )
