"""Converts VM specs, images and rules to their stored form, which omits empty newer fields.

Equal states then have the same encoding and digest, whichever version wrote them. A member that
runs an older version can also read any command that uses no newer field.
"""

from __future__ import annotations

from functools import cache
from itertools import compress
from operator import ne
from typing import Any, cast

import msgspec
from msgspec.structs import astuple, replace

from blixard.model.image import ImageRules
from blixard.model.placement import BALANCING_FIELDS, PlacementRules
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.vm import VmSpec

_ORIGINAL_FIELD_COUNT = 11
"""Number of VmSpec fields in the original state snapshot format. Newer fields follow them."""

_EMPTY_VALUES = astuple(VmSpec())
_RulesBeforeStreaming: Any = msgspec.defstruct(
    "StoredRules", [(name, Any) for name in ImageRules.__struct_fields__[:-1]]
)
_FIELDS_BEFORE_BALANCING = [
    name for name in PlacementRules.__struct_fields__ if name not in BALANCING_FIELDS
]
_RulesBeforeBalancing = msgspec.defstruct("StoredPlacementRules", _FIELDS_BEFORE_BALANCING)


def stored(vm: VmRecord) -> VmRecord:
    """Return the record with its spec in stored form, for encoding."""
    spec = stored_spec(vm.spec)
    return vm if spec is vm.spec else replace(vm, spec=spec)


def stored_spec(spec: VmSpec) -> VmSpec:
    """Return the spec in stored form. Use the result only for encoding."""
    values = astuple(spec)
    included = (True,) * _ORIGINAL_FIELD_COUNT + tuple(
        map(ne, values[_ORIGINAL_FIELD_COUNT:], _EMPTY_VALUES[_ORIGINAL_FIELD_COUNT:])
    )
    return (
        spec
        if all(included)
        else cast("VmSpec", _struct_type(included)(*compress(values, included)))
    )


def stored_rules(rules: ImageRules) -> ImageRules:
    """Return the image rules in stored form. Use the result only for encoding."""
    if rules.streaming:
        return rules
    return cast("ImageRules", _RulesBeforeStreaming(*astuple(rules)[:-1]))


def stored_placement_rules(rules: PlacementRules) -> PlacementRules:
    """Return the placement rules in stored form. Use the result only for encoding."""
    if rules.balancing != PlacementRules().balancing:
        return rules
    values = (getattr(rules, name) for name in _FIELDS_BEFORE_BALANCING)
    return cast("PlacementRules", _RulesBeforeBalancing(*values))


@cache
def _struct_type(included: tuple[bool, ...]) -> Any:
    names = compress(VmSpec.__struct_fields__, included)
    return msgspec.defstruct("StoredSpec", [(name, Any) for name in names])


_OLDER_IMAGE_FIELDS = ImageRecord.__struct_fields__[:15]
_OlderImageRecord = msgspec.defstruct("_OlderImageRecord", _OLDER_IMAGE_FIELDS)


def stored_image(image: ImageRecord) -> ImageRecord:
    """Return an image record in the form in which it is encoded.

    A struct with more than 15 fields gets a longer MessagePack header, even if the additional
    fields are UNSET. A record that does not use those fields must keep its older encoding.
    """
    if image.is_iso:
        return image
    values = (getattr(image, name) for name in _OLDER_IMAGE_FIELDS)
    return cast("ImageRecord", _OlderImageRecord(*values))
