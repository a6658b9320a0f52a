"""What the document says of request fields is what validation does: at each edge, and beyond."""

from __future__ import annotations

import typing
from typing import Any

import msgspec
import pytest
from jsonschema import Draft202012Validator

from blixard.model.errors import BlixardError
from blixard.model.forward import Forward
from blixard.model.governing import Amounts, BackupAmounts
from blixard.model.image import ImageRules, Placing
from blixard.model.placement import PlacementRules, PlacementSpec
from blixard.model.schedule import BackupScheduleSpec, Retention
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec, NicSpec, VmSpec
from blixard.schema.methods import METHODS
from blixard.security.enrolment import mint
from blixard.services.registry import REQUEST_RULES, validate_request
from blixard.transport.http import openapi
from blixard.transport.http.openapi_rules import RULES

COMPONENTS = openapi.document()["components"]
CLASSES = {method.request.__name__: method.request for method in METHODS}
SHA = "ab" * 32
GOOD: dict[str, Any] = {
    "name": "a",
    "vm_name": "a",
    "host_is_off": True,
    "version": "1",
    "spec": {"name": "a", "vcpus": 1, "memory_mib": 64},
    "new_name": "b",
    "domain": "other",
    "snapshot": "s",
    "volume": "v",
    "conditions": ["console"],
    "size_mib": 1,
    "path": "/x",
    "url": "https://host/x",
    "command": ["true"],
    "id": "0123456789ab",
    "secret_sha256": SHA,
    "role": "viewer",
    "tenant": "t",
    "address": "host:1",
    "addresses": ["host:1"],
    "enrolment_token": mint(bytes, SHA)[0],
    "update_mask": ["versions"],
}
"""What may stand in a field that is required."""
ALSO: dict[str, dict[str, Any]] = {
    "CreateVmRequest": {"spec": {**GOOD["spec"], "image": "d"}},
    "SetPlacementRulesRequest": {"update_mask": ["strategy"]},
    "ApplyVmImageRequest": {"sha256": SHA, "placing": {}},
    "SetBackupScheduleRequest": {"spec": {"name": "a"}},
    "GetVmImageRequest": {"name": "a"},
    "PrefetchVmImageRequest": {"on": ["n1"]},
    "PinVmImageRequest": {"on": ["n1"]},
    "SetMemberRoleRequest": {"role": "voter"},
    "WaitVmRequest": {"console_text": "x"},
    "CopyToVmRequest": {"path": "/x"},
    "CopyFromVmRequest": {"path": "/x"},
    "ConsoleInput": {"name": "a"},
    "DisplayInput": {"name": "a"},
    "ListImageTransfersRequest": {"name": "a"},
    "WatchImageTransfersRequest": {"name": "a"},
}
"""What else a request needs, by itself or by what other fields say."""
RIGHT = {
    cls.__name__: {name: GOOD[name] for name, rule in rules.items() if rule.required}
    | ALSO.get(cls.__name__, {})
    for cls, rules in REQUEST_RULES.items()
}
WITHIN = {
    "VmSpec": ("CreateVmRequest", "spec"),
    "Placing": ("ApplyVmImageRequest", "placing"),
    "ImageRules": ("SetImageRulesRequest", "rules"),
    "PlacementRules": ("SetPlacementRulesRequest", "rules"),
    "BackupScheduleSpec": ("SetBackupScheduleRequest", "spec"),
    "Amounts": ("SetTenantQuotaRequest", "limits"),
    "BackupAmounts": ("SetTenantQuotaRequest", "backup_limits"),
}
"""Where in a request another value is."""
ODD = (
    *("", "a", "A", "-a", "a.b", "a_b", "ä", "a b", "a\tb", "a\0", "sha256", "shared", "none"),
    *("a" * 63, "a" * 64, "/", "/a", "/a/", "/a/..", "a:1", "sha256:00", f"sha256:{SHA}", SHA),
    *("0123456789ab", "*", "k=v", "=v", "host:1", "[::1]:2", "https://h/a", "HTTPS://h/a"),
)


def accepted(cls: str, fields: dict[str, Any]) -> bool:
    try:
        validate_request(msgspec.convert(fields, CLASSES[cls]))
    except BlixardError:
        return False
    return True


def described(cls: str, fields: dict[str, Any]) -> bool:
    """Whether the document has room for a request."""
    root = {"$ref": f"#/components/schemas/{cls}", "components": COMPONENTS}
    return Draft202012Validator(root).is_valid(fields)


def request(name: str, field: str, value: Any) -> tuple[str, dict[str, Any]]:
    """A request that is right but for one field of itself, or of a value in it."""
    if name == "DiskSpec":
        return request("VmSpec", "disks", [{"volume": "a", field: value}])
    if name == "NicSpec":
        return request("VmSpec", "nics", [{"network": "nat", field: value}])
    if name == "Forward":
        return request("NicSpec", "forwards", [{"host_port": 2222, "guest_port": 22, field: value}])
    if name == "PlacementSpec":
        return request("VmSpec", "placement", {field: value})
    if name == "Retention":
        return request("BackupScheduleSpec", "keep", {field: value})
    if name == "Protect":
        return request("VmSpec", "protect", {field: value})
    cls, path = WITHIN.get(name, (name, ""))
    right = RIGHT[cls]
    if path:
        field, value = path, {**right.get(path, {}), field: value}
    return cls, {**right, field: value}


def edges() -> list[tuple[str, str, Any, Any]]:
    """(class, field, at the edge, beyond) of every limit that is a number."""
    found = []
    for (name, field), rule in RULES.items():
        words = rule.keywords
        if "maximum" in words:
            found.append((name, field, words["maximum"], words["maximum"] + 1))
        if "maxLength" in words and field not in {"stdin", "url"}:
            start = "/" if field == "path" else "x"
            found.append(
                (name, field, start * words["maxLength"], start * (words["maxLength"] + 1))
            )
            if field == "path":
                found[-1] = (name, field, *(f"/{value[1:-1]}x" for value in found[-1][2:]))
        if "maxProperties" in words:
            most = words["maxProperties"]
            maps = [{f"k{i}": "v" for i in range(size)} for size in (most, most + 1)]
            found.append((name, field, *maps))
            most = words["additionalProperties"]["maxLength"]
            found.append((name, field, {"k": "v" * most}, {"k": "v" * (most + 1)}))
        for arm in words.get("anyOf", []):
            if "maximum" in arm:
                found.append((name, field, arm["maximum"], arm["maximum"] + 1))
    return found


EDGES = edges()


@pytest.mark.parametrize(
    ("name", "field", "edge", "beyond"), EDGES, ids=lambda value: str(value)[:20]
)
def test_edges(name: str, field: str, edge: Any, beyond: Any) -> None:
    for value, right in ((edge, True), (beyond, False)):
        asked = request(name, field, value)
        assert (accepted(*asked), described(*asked)) == (right, right)


def test_a_range_with_a_gap_says_so_in_words() -> None:
    least, too_little = (request("VmSpec", "memory_mib", value) for value in (32, 31))
    assert (accepted(*least), accepted(*too_little)) == (True, False)
    said = COMPONENTS["schemas"]["VmSpecInput"]["properties"]["memory_mib"]["description"]
    assert said.endswith(" 0, or 32 to 16777216.")


def test_an_offset_ends_where_its_format_does() -> None:
    for value, right in ((2**63 - 1, True), (2**63, False)):
        assert accepted(*request("ListAuditEventsRequest", "from_index", value)) == right


def test_every_kind_of_limit_was_tried() -> None:
    assert len(EDGES) > 50


@pytest.mark.parametrize("name", RIGHT)
def test_what_is_required_is_missed(name: str) -> None:
    assert accepted(name, RIGHT[name])
    assert described(name, RIGHT[name])
    for field, rule in REQUEST_RULES[CLASSES[name]].items():
        if rule.required:
            left = {k: v for k, v in RIGHT[name].items() if k != field}
            assert (accepted(name, left), described(name, left)) == (False, False), field


def test_whose_a_thing_is_to_be_has_a_rule_everywhere() -> None:
    owned = {cls for cls in CLASSES.values() if "tenant" in cls.__struct_fields__}
    assert owned == {cls for cls, rules in REQUEST_RULES.items() if "tenant" in rules}


def texts() -> list[tuple[str, str, bool]]:
    """(class, field, whether it is a list) of every text that has a rule."""
    values = (
        *(VmSpec, NicSpec, Forward, DiskSpec, PlacementSpec, Protect),
        *(Placing, ImageRules, PlacementRules, Amounts, BackupScheduleSpec, Retention),
        BackupAmounts,
    )
    hints = {cls.__name__: typing.get_type_hints(cls) for cls in (*REQUEST_RULES, *values)}
    found = [(name, field, hints[name][field]) for name, field in RULES]
    return [
        (name, field, hint is not str)
        for name, field, hint in found
        if hint in {str, tuple[str, ...]}
    ]


@pytest.mark.parametrize(("name", "field", "many"), texts())
def test_the_document_has_room_for_whatever_is_accepted(name: str, field: str, many: bool) -> None:
    for text in ODD:
        asked = request(name, field, [text] if many else text)
        assert described(*asked) or not accepted(*asked), text
