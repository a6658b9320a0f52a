"""Generates the forms of the VM field table for the collection, the web UI and the VM guide."""

from __future__ import annotations

import json
import re
from typing import Any

from blixard.model.vm_fields import (
    CITED_BY_NAME,
    FIELDS,
    SETTINGS,
    Change,
    Field,
    FieldClass,
    FieldType,
    Group,
    Kind,
)
from manual import collection

_ORIGIN = "blixard/model/vm_fields.py"
_IN_GROUP_ORDER = [field for group in Group for field in FIELDS if field.group is group]
_CLASS_ROWS = {
    (FieldClass.HARDWARE, False): (
        "hardware",
        ("copied", "from the backup", "kept", "kept", "current"),
    ),
    (FieldClass.IDENTITY, False): (
        "identity",
        (
            "new",
            "from the backup, with the current addresses and user-data",
            "kept",
            "kept",
            "current",
        ),
    ),
    (FieldClass.POLICY, False): ("policy", ("default", "current", "kept", "default", "current")),
    (FieldClass.POLICY, True): (
        "policy that a copy keeps",
        ("copied", "current", "kept", "kept", "current"),
    ),
}
_OPTION_TYPES = {
    FieldType.INTEGER: "int",
    FieldType.NUMBER: "float",
    FieldType.BOOLEAN: "bool",
    FieldType.NAME_LIST: "list",
}
_UNIT_NOTES = {
    Kind.SIZE: "In MiB or with a unit, such as V(512MiB) or V(2GiB).",
    Kind.DURATION: "In seconds or with a unit, such as V(5m).",
    Kind.BYTE_RATE: "In MiB per second or with a unit, such as V(100MiB).",
    Kind.BIT_RATE: "In Mbit per second or with a unit, such as V(100mbit) or V(1gbit).",
}
"""The kinds of numbers that accept a unit, and whose Ansible option is therefore a string."""
_OPTION_REFERENCES = {field.name: f"O({field.option_name})" for field in CITED_BY_NAME}
_TAKES_EFFECT = {
    Change.LIVE: "immediately",
    Change.REBOOT: "at the next start",
    Change.FIRST_BOOT: "at the guest's next first boot",
    Change.NEVER: "cannot be changed",
}
_SHORT_UNITS = {"operations per second": "IOPS"}
_WEB_HEADER = """\
/**
 * @typedef {object} VmField
 * @property {keyof Schema<"VmSpec">} name
 * @property {string} type
 * @property {string} kind
 * @property {string} group
 * @property {string} option The option of blixard_vm.
 * @property {string} flag
 * @property {string} label Empty if the field has no plain control in the form.
 * @property {string} unit
 * @property {boolean} changeable
 * @property {unknown} default The value for a new VM. Null if it depends on other settings.
 * @property {unknown} empty The value in a spec without the setting. Null for a compound field.
 * @property {{value: string, label: string}[]} choices
 */

/** @type {Record<string, VmField>} */
"""


def fragment() -> str:
    """Return the source of the documentation fragment with the settings of blixard_vm."""
    options = {field.option_name: _option(field) for field in _IN_GROUP_ORDER if field in SETTINGS}
    return collection.fragment_source(_ORIGIN, "The settings of a VM.", options)


def _option(field: Field) -> dict[str, Any]:
    paragraphs = [
        f"{_with_references(field.help)} {_change_note(field)}",
        f"{_unit_note(field)} {_default_note(field)}",
        *field.module_notes.splitlines(),
    ]
    option = {
        "description": [text.strip() for text in paragraphs if text.strip()],
        "type": "str" if field.kind in _UNIT_NOTES else _OPTION_TYPES.get(field.type, "str"),
        "elements": "str" if field.type is FieldType.NAME_LIST else "",
        "choices": list(field.choices),
        "aliases": list(field.aliases),
        "version_added": field.version_added,
    }
    return {key: value for key, value in option.items() if value}


def _with_references(text: str) -> str:
    return re.sub(r"\w+", lambda word: _OPTION_REFERENCES.get(word[0], word[0]), text)


def _unit_note(field: Field) -> str:
    return "In seconds." if field.kind is Kind.SECONDS else _UNIT_NOTES.get(field.kind, "")


def _default_note(field: Field) -> str:
    if field.required:
        return "Required for a new VM."
    if field.default_text:
        return f"The default for a new VM is {_with_references(field.default_text)}."
    if field.default in {None, ""} or field.type is FieldType.BOOLEAN:
        return ""
    return f"The default for a new VM is V({field.default})."


def _change_note(field: Field) -> str:
    if field.change is Change.REBOOT:
        return f"{'Other changes' if field.redefines else 'Changes'} take effect at the next start."
    if field.change is Change.LIVE and field.redefines:
        return "A change applies to a running guest immediately."
    is_fixed = field.change is Change.NEVER and field.name != "image"  # a rebuild changes the image
    return "Cannot be changed later." if is_fixed else ""


def module_tables() -> str:
    """Return the source of module_utils/_vm_fields.py."""
    names = {field.option_name: field.name for field in FIELDS if field.name != "name"}
    kinds = {
        field.option_name: field.kind.value for field in SETTINGS if field.kind is not Kind.PLAIN
    }
    clearable = [field.option_name for field in SETTINGS if field.default == ""]
    secrets = [field.option_name for field in SETTINGS if field.secret]
    return collection.constants_source(
        _ORIGIN,
        ("SPEC_FIELDS", "Option of blixard_vm -> field of VmSpec.", names),
        ("KINDS", "Option -> how its value is written, unless the value is plain.", kinds),
        ("CLEARABLE", "The options for which an empty string is a value.", clearable),
        ("SECRETS", "The options that must not be logged.", secrets),
    )


def web_table() -> str:
    """Return the source of web/api/vm-fields.js."""
    rows = "".join(f"  {field.name}: {json.dumps(_web_row(field))},\n" for field in _IN_GROUP_ORDER)
    notice = f"// Generated by scripts/write-generated from {_ORIGIN}. Do not edit.\n"
    return f"{notice}\n{_WEB_HEADER}export const VM_FIELDS = {{\n{rows}}};\n"


def _web_row(field: Field) -> dict[str, object]:
    return {
        "name": field.name,
        "type": field.type.name.lower(),
        "kind": field.kind,
        "group": field.group.name.lower(),
        "option": field.option_name,
        "flag": field.flag_name,
        "label": field.label,
        "unit": _SHORT_UNITS.get(field.unit, field.unit),
        "changeable": field.change is not Change.NEVER,
        "default": field.default,
        "empty": field.empty if field in SETTINGS else None,
        "choices": [
            {"value": value, "label": field.choice_labels.get(value, value)}
            for value in field.choices
        ],
    }


def guide_table() -> list[str]:
    """Return the table that says when a change takes effect. Fields with one text share a row."""
    names: dict[str, list[str]] = {}
    for change, usual in _TAKES_EFFECT.items():
        for field in FIELDS:
            if field.change is change:
                names.setdefault(field.takes_effect or usual, []).append(f"`{field.name}`")
    rows = [f"| {', '.join(fields)} | {text} |" for text, fields in names.items()]
    return ["| field | takes effect |", "|---|---|", *rows]


def class_table() -> list[str]:
    """Return the table that says what each field holds after a clone, a restore or an undelete."""
    rows = [
        "| class | fields | clone, restored copy | restore in place "
        "| restore of a deleted VM, undelete "
        "| undelete under a new name | revert |",
        "|---|---|---|---|---|---|---|",
    ]
    for (field_class, is_copied), (title, effects) in _CLASS_ROWS.items():
        fields = (
            f for f in _IN_GROUP_ORDER if (f.field_class, f.is_copied) == (field_class, is_copied)
        )
        names = ", ".join(f"`{field.name}`" for field in fields)
        if is_copied:
            names += ", and `backup`, `replicate` and the I/O limits of each volume in `disks`"
        rows.append(f"| {title} | {names} | {' | '.join(effects)} |")
    return rows
