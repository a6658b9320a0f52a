"""The document's constraints on request fields match the daemon's validation at each boundary."""

from __future__ import annotations

import typing
from typing import Any

import msgspec
import pytest
from jsonschema import Draft202012Validator

from blixard.model.device import DeviceClassSpec
from blixard.model.drill import DrillSchedule
from blixard.model.errors import BlixardError
from blixard.model.forward import Forward
from blixard.model.governing import Amounts, BackupAmounts, ExtraAmounts, VmLimits
from blixard.model.image import ImageRules, Placing
from blixard.model.network import NetworkSpec
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.placement import PlacementRules, PlacementSpec
from blixard.model.pool import PoolSpec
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
VALID_VALUES: dict[str, Any] = {
    "name": "a",
    "vm_name": "a",
    "owner": "a",
    "host_is_off": True,
    "version": "1",
    "spec": {"name": "a", "vcpus": 1, "memory_mib": 64},
    "new_name": "b",
    "domain": "other",
    "snapshot": "s",
    "image": "a:1",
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
    "source": "n2",
    "pool": "nas",
    "settings": {"address": "bmc1", "username": "u", "system_uri": "/redfish/v1/Systems/1"},
}
"""A valid value for each required field."""
EXTRA_FIELDS: dict[str, dict[str, Any]] = {
    "GetUsageRequest": {"vm_name": "a"},
    "CreateVmRequest": {"spec": {**VALID_VALUES["spec"], "image": "d"}},
    "SetPlacementRulesRequest": {"update_mask": ["strategy"]},
    "ApplyVmImageRequest": {"sha256": SHA, "placing": {}},
    "SetPoolRequest": {"spec": {"name": "a"}},
    "CheckCephPoolRequest": {
        "spec": {
            "name": "a",
            "driver": "rbd",
            "ceph_monitors": ["192.0.2.1"],
            "ceph_pool": "vms",
            "ceph_user": "blixard",
        },
        "ceph_key": "AQAAAAAAAAAAABAAAAAAAAAAAAAAAAAAAAAAAA==",
    },
    "SetBackupScheduleRequest": {"spec": {"name": "a"}},
    "SetOffsiteCopyRequest": {"spec": {"name": "a"}},
    "SetNetworkRequest": {"spec": {"name": "a"}},
    "SetNotificationTargetRequest": {"spec": {"name": "a", "type": "webhook"}},
    "SetDeviceClassRequest": {"spec": {"name": "a"}},
    "SetSecurityGroupRequest": {"spec": {"name": "a"}},
    "FetchVmImageRequest": {"url": VALID_VALUES["url"]},
    "GetVmImageRequest": {"name": "a"},
    "RestoreVmDiskRequest": {"volume": "v"},
    "PrefetchVmImageRequest": {"on": ["n1"]},
    "PinVmImageRequest": {"on": ["n1"]},
    "SetMemberRoleRequest": {"role": "voter"},
    "EnterClusterRequest": {"addresses": ["host:1"]},
    "WaitVmRequest": {"console_text": "x"},
    "CopyToVmRequest": {"path": "/x"},
    "CopyFromVmRequest": {"path": "/x"},
    "ConsoleInput": {"name": "a"},
    "DisplayInput": {"name": "a"},
    "ListImageTransfersRequest": {"name": "a"},
    "WatchImageTransfersRequest": {"name": "a"},
}
"""Further fields that a request needs, either always or because of its other fields."""
VALID_REQUESTS = {
    cls.__name__: {name: VALID_VALUES[name] for name, rule in rules.items() if rule.required}
    | EXTRA_FIELDS.get(cls.__name__, {})
    for cls, rules in REQUEST_RULES.items()
}
PARENT_FIELDS = {
    "VmSpec": ("CreateVmRequest", "spec"),
    "Placing": ("ApplyVmImageRequest", "placing"),
    "ImageRules": ("SetImageRulesRequest", "rules"),
    "PlacementRules": ("SetPlacementRulesRequest", "rules"),
    "PoolSpec": ("SetPoolRequest", "spec"),
    "BackupScheduleSpec": ("SetBackupScheduleRequest", "spec"),
    "OffsiteCopySpec": ("SetOffsiteCopyRequest", "spec"),
    "NetworkSpec": ("SetNetworkRequest", "spec"),
    "DeviceClassSpec": ("SetDeviceClassRequest", "spec"),
    "Amounts": ("SetTenantQuotaRequest", "limits"),
    "BackupAmounts": ("SetTenantQuotaRequest", "backup_limits"),
    "ExtraAmounts": ("SetTenantQuotaRequest", "extra_limits"),
    "VmLimits": ("SetTenantQuotaRequest", "vm_limits"),
}
"""The request and field that contain each nested type."""
UNUSUAL_STRINGS = (
    *("", "a", "A", "-a", "a.b", "a_b", "ä", "a b", "a\tb", "a\0", "sha256", "shared", "none"),
    *("a" * 63, "a" * 64, "/", "/a", "/a/", "/a/..", "a:1", "sha256:00", f"sha256:{SHA}", SHA),
    *("0123456789ab", "*", "k=v", "=v", "host:1", "[::1]:2", "https://h/a", "HTTPS://h/a"),
)


def passes_validation(cls: str, fields: dict[str, Any]) -> bool:
    try:
        validate_request(msgspec.convert(fields, CLASSES[cls]))
    except BlixardError:
        return False
    return True


def passes_schema(cls: str, fields: dict[str, Any]) -> bool:
    """Return whether the document's schema accepts the request."""
    root = {"$ref": f"#/components/schemas/{cls}", "components": COMPONENTS}
    return Draft202012Validator(root).is_valid(fields)


def request(name: str, field: str, value: Any) -> tuple[str, dict[str, Any]]:
    """Return an otherwise valid request in which one field, possibly nested, has `value`."""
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
    if name == "DrillSchedule":
        return request("BackupScheduleSpec", "drill", {"every_seconds": 60, field: value})
    if name == "Protect":
        return request("VmSpec", "protect", {field: value})
    cls, path = PARENT_FIELDS.get(name, (name, ""))
    valid = VALID_REQUESTS[cls]
    if path:
        field, value = path, {**valid.get(path, {}), field: value}
    return cls, {**valid, field: value}


def edges() -> list[tuple[str, str, Any, Any]]:
    """Return (class, field, boundary value, value beyond it) for every numeric limit."""
    found = []
    for (name, field), rule in RULES.items():
        keywords = rule.keywords
        if "maximum" in keywords:
            found.append((name, field, keywords["maximum"], keywords["maximum"] + 1))
        if "maxLength" in keywords and field not in {"stdin", "url", "smbios_uuid"}:
            start = "/" if field == "path" else "x"
            found.append(
                (name, field, start * keywords["maxLength"], start * (keywords["maxLength"] + 1))
            )
            if field == "path":
                found[-1] = (name, field, *(f"/{value[1:-1]}x" for value in found[-1][2:]))
        if "maxProperties" in keywords:
            limit = keywords["maxProperties"]
            maps = [{f"k{i}": "v" for i in range(size)} for size in (limit, limit + 1)]
            found.append((name, field, *maps))
            limit = keywords["additionalProperties"]["maxLength"]
            found.append((name, field, {"k": "v" * limit}, {"k": "v" * (limit + 1)}))
        for arm in keywords.get("anyOf", []):
            if "maximum" in arm:
                found.append((name, field, arm["maximum"], arm["maximum"] + 1))
    return found


EDGES = edges()


@pytest.mark.parametrize(
    ("name", "field", "edge", "beyond"), EDGES, ids=lambda value: str(value)[:20]
)
def test_document_and_validation_agree_at_each_boundary(
    name: str, field: str, edge: Any, beyond: Any
) -> None:
    for value, valid in ((edge, True), (beyond, False)):
        candidate = request(name, field, value)
        assert (passes_validation(*candidate), passes_schema(*candidate)) == (valid, valid)


def test_range_with_a_gap_is_explained_in_the_description() -> None:
    least, too_little = (request("VmSpec", "memory_mib", value) for value in (32, 31))
    assert (passes_validation(*least), passes_validation(*too_little)) == (True, False)
    description = COMPONENTS["schemas"]["VmSpecInput"]["properties"]["memory_mib"]["description"]
    assert description.endswith(" 0, or 32 to 16777216.")


def test_offset_is_limited_to_int64() -> None:
    for value, valid in ((2**63 - 1, True), (2**63, False)):
        assert passes_validation(*request("ListAuditEventsRequest", "from_index", value)) == valid


def test_boundary_cases_are_collected() -> None:
    assert len(EDGES) > 50


@pytest.mark.parametrize("name", VALID_REQUESTS)
def test_missing_required_field_is_rejected_by_both(name: str) -> None:
    assert passes_validation(name, VALID_REQUESTS[name])
    assert passes_schema(name, VALID_REQUESTS[name])
    for field, rule in REQUEST_RULES[CLASSES[name]].items():
        if rule.required:
            remaining = {k: v for k, v in VALID_REQUESTS[name].items() if k != field}
            assert (passes_validation(name, remaining), passes_schema(name, remaining)) == (
                False,
                False,
            ), field


def test_every_tenant_field_has_a_rule() -> None:
    owned = {cls for cls in CLASSES.values() if "tenant" in cls.__struct_fields__}
    assert owned == {cls for cls, rules in REQUEST_RULES.items() if "tenant" in rules}


def string_fields() -> list[tuple[str, str, bool]]:
    """Return (class, field, whether it is a list) for every string field that has a rule."""
    values = (
        *(VmSpec, NicSpec, Forward, DiskSpec, PlacementSpec, PoolSpec, Protect),
        *(Placing, ImageRules, PlacementRules, Amounts, BackupScheduleSpec, NetworkSpec, Retention),
        BackupAmounts,
        ExtraAmounts,
        VmLimits,
        DeviceClassSpec,
        DrillSchedule,
        OffsiteCopySpec,
    )
    hints = {cls.__name__: typing.get_type_hints(cls) for cls in (*REQUEST_RULES, *values)}
    found = [(name, field, hints[name][field]) for name, field in RULES]
    return [
        (name, field, hint is not str)
        for name, field, hint in found
        if hint in {str, tuple[str, ...]}
    ]


@pytest.mark.parametrize(("name", "field", "is_list"), string_fields())
def test_document_allows_every_string_that_validation_accepts(
    name: str, field: str, is_list: bool
) -> None:
    for text in UNUSUAL_STRINGS:
        candidate = request(name, field, [text] if is_list else text)
        assert passes_schema(*candidate) or not passes_validation(*candidate), text
