"""The field table is consistent with VmSpec and with the validation rules."""

from __future__ import annotations

import re
import typing
from enum import EnumType

import msgspec
import pytest
import yaml

from blixard.model.errors import BlixardError
from blixard.model.placement import PlacementSpec
from blixard.model.standby import Protect
from blixard.model.syntax import validate
from blixard.model.vm import DiskSpec, NicSpec, VmSpec
from blixard.model.vm_fields import (
    BY_NAME,
    FIELDS,
    Change,
    Field,
    FieldClass,
    FieldType,
    Kind,
)

TYPES = {
    str: FieldType.STRING,
    int: FieldType.INTEGER,
    float: FieldType.NUMBER,
    dict[str, str]: FieldType.STRING_MAP,
    tuple[NicSpec, ...]: FieldType.NIC_LIST,
    tuple[str, ...]: FieldType.NAME_LIST,
    bool: FieldType.BOOLEAN,
    tuple[DiskSpec, ...]: FieldType.DISK_LIST,
    PlacementSpec: FieldType.PLACEMENT,
    Protect: FieldType.PROTECT,
}


def test_every_field_of_the_spec_has_its_row_in_order() -> None:
    assert tuple(row.name for row in FIELDS) == VmSpec.__struct_fields__
    assert len(BY_NAME) == len(FIELDS)
    hints = typing.get_type_hints(VmSpec)
    assert {row.name: row.type for row in FIELDS} == {
        name: FieldType.CHOICE if isinstance(hint, EnumType) else TYPES[hint]
        for name, hint in hints.items()
    }


def test_every_field_needs_a_class() -> None:
    declared = {field.name: field for field in msgspec.structs.fields(Field)}
    assert declared["field_class"].required
    assert {row.field_class for row in FIELDS if row.is_copied} == {FieldClass.POLICY}


def example(row: Field) -> object:
    if row.type is FieldType.CHOICE:
        return type(row.default)(row.example)
    if row.type is FieldType.STRING:
        return row.example
    value = yaml.safe_load(row.example)
    if row.type is FieldType.PLACEMENT:
        return msgspec.convert(value, PlacementSpec)
    if row.type is FieldType.PROTECT:
        return msgspec.convert(value, Protect)
    if row.type is FieldType.NAME_LIST:
        return tuple(value)
    if row.type is FieldType.DISK_LIST:
        return tuple(DiskSpec(**disk) for disk in value)
    return tuple(NicSpec(**nic) for nic in value) if row.type is FieldType.NIC_LIST else value


@pytest.mark.parametrize("row", FIELDS, ids=lambda row: row.name)
def test_examples_are_valid(row: Field) -> None:
    spec = VmSpec(**{"name": "web1", row.name: example(row)})  # type: ignore[arg-type]
    validate.vm_spec(spec, frozenset({row.name}))
    default = row.empty if row.default is None else row.default
    assert getattr(spec, row.name) != default, "an example must differ from the default"


@pytest.mark.parametrize("row", FIELDS, ids=lambda row: row.name)
def test_rows_are_complete(row: Field) -> None:
    assert row.help.endswith(".")
    assert row.minimum <= row.maximum
    is_amount = row.type in {FieldType.INTEGER, FieldType.NUMBER} and row.name not in {
        "cpu_weight",
        "autostart_order",
        "hardware_revision",
        "devices",
        "video",
    }
    assert bool(row.unit) == is_amount
    if row.required:
        assert row.default is None and row.change is Change.NEVER
    elif row.type in {FieldType.STRING, FieldType.INTEGER, FieldType.CHOICE}:
        assert (row.default is None) == bool(row.default_text), (
            "a field has either a default or a default text"
        )
    if isinstance(row.default, int):
        assert row.minimum <= row.default <= row.maximum
    if row.default is not None:
        spec = VmSpec(**{"name": "web1", row.name: row.default})  # type: ignore[arg-type]
        validate.vm_spec(spec, frozenset({row.name}))


def test_only_user_data_is_secret() -> None:
    assert [row.name for row in FIELDS if row.secret] == ["user_data"]


def test_choice_labels_name_existing_choices() -> None:
    assert [row.name for row in FIELDS if set(row.choice_labels) - set(row.choices)] == []


def test_a_pattern_applies_to_the_whole_value_in_the_check_and_in_the_schema() -> None:
    row = msgspec.structs.replace(
        BY_NAME["description"], kind=Kind.PLAIN, pattern="ab|cd", example="ab"
    )
    rule = validate._field_rule(row)
    for value in ("", "ab", "cd"):
        rule.check(value, "spec.description")
        assert re.search(rule.keywords["pattern"], value)
    for value in ("abx", "xcd"):
        with pytest.raises(BlixardError, match="such as ab"):
            rule.check(value, "spec.description")
        assert not re.search(rule.keywords["pattern"], value)
