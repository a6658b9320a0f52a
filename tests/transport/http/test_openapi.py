"""The OpenAPI document is current, valid and complete, and matches the daemon's behavior."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from jsonschema import Draft202012Validator
from openapi_spec_validator import validate

from blixard.model.errors import BlixardError, Code
from blixard.model.vm import VmState
from blixard.model.vm_fields import BY_NAME
from blixard.schema.comments import method_comments, parse
from blixard.schema.json_schema import reference
from blixard.schema.methods import METHODS, Kind
from blixard.transport.http import openapi
from blixard.transport.http.codec import encode_error
from blixard.transport.http.openapi_rules import ALWAYS_PRESENT, RULES
from blixard.transport.status import HTTP_STATUS
from tests.support.samples import sample
from tests.support.transport.raw_http import RawConnection

COPY = Path(__file__).parents[3] / "docs" / "openapi.json"
DOCUMENT = openapi.document()
ERRORS = {*map(str, HTTP_STATUS.values()), "405", "413", "429"}
SCHEMAS = DOCUMENT["components"]["schemas"]


def validator(name: str) -> Draft202012Validator:
    root = {"$ref": f"#/components/schemas/{name}", "components": DOCUMENT["components"]}
    return Draft202012Validator(root)


def test_checked_in_document_is_current() -> None:
    assert COPY.read_bytes() == openapi.encoded_document(), "run scripts/write-generated"


def test_document_is_valid_openapi() -> None:
    validate(DOCUMENT)


async def test_document_is_served(raw: RawConnection) -> None:
    got = await raw.exchange("GET", "/openapi.json")
    assert (got.status, got.headers["content-type"]) == (200, "application/json")
    assert got.json == json.loads(openapi.encoded_document())


BIDIRECTIONAL = [method for method in METHODS if method.kind is Kind.BIDIRECTIONAL]


@pytest.mark.parametrize("method", BIDIRECTIONAL, ids=lambda m: m.key)
def test_bidirectional_method_is_a_websocket_upgrade(method) -> None:
    operation = DOCUMENT["paths"][f"/v1/{method.key}"]["get"]
    assert set(operation["responses"]) == {"101", "426", *ERRORS}
    assert [p.get("name") for p in operation["parameters"]] == [None, None, "request"]
    assert "requestBody" not in operation


POSTED = [method for method in METHODS if method.kind is not Kind.BIDIRECTIONAL]


@pytest.mark.parametrize("method", POSTED, ids=lambda m: m.key)
def test_every_method_declares_its_errors_and_headers(method) -> None:
    operation = DOCUMENT["paths"][f"/v1/{method.key}"]["post"]
    assert set(operation["responses"]) == {"200", *ERRORS}
    names = [parameter.get("$ref", "").rpartition("/")[2] for parameter in operation["parameters"]]
    assert ("RequestId" in names) == (method.effect == "replicated")
    assert {"Timeout", "Caller"} <= set(names)
    body, reply = operation["requestBody"]["content"], operation["responses"]["200"]["content"]
    assert list(body) == [
        "application/octet-stream" if method.kind is Kind.UPLOAD else "application/json"
    ]
    assert next(iter(reply)) == (
        "application/x-ndjson" if method.kind is Kind.SERVER_STREAM else "application/json"
    )
    assert all("schema" in entry for entry in (*body.values(), *reply.values()))
    assert method.request.__name__ in SCHEMAS
    assert method.reply.__name__ in SCHEMAS


@pytest.mark.parametrize("method", METHODS, ids=lambda m: m.key)
def test_replies_conform_and_carry_every_field(method) -> None:
    schema = validator(method.reply.__name__)
    reply = json.loads(msgspec.json.encode(sample(method.reply)))
    schema.validate(reply)
    for field in method.reply.__struct_fields__:
        assert not schema.is_valid({k: v for k, v in reply.items() if k != field})


@pytest.mark.parametrize("method", METHODS, ids=lambda m: m.key)
def test_request_schemas_reject_unknown_fields(method) -> None:
    errors = validator(method.request.__name__).iter_errors({"no_such_field": 1})
    assert any("no_such_field" in error.message for error in errors)


def test_all_errors_share_one_schema() -> None:
    for code, status in HTTP_STATUS.items():
        body = json.loads(encode_error(BlixardError(code, "no", field="name", retry_after=1.5)))
        validator("ErrorReply").validate(body)
        response = DOCUMENT["components"]["responses"][f"Error{status}"]
        assert f"`{code.value}`" in response["description"]
        assert response["content"]["application/json"]["schema"] == reference("ErrorReply")
    assert "Retry-After" in DOCUMENT["components"]["responses"]["Error429"]["headers"]
    assert set(SCHEMAS["Code"]["enum"]) == {code.value for code in Code}


def test_enums_and_fields_are_described() -> None:
    assert SCHEMAS["VmState"]["enum"] == [state.value for state in VmState]
    for name, field in SCHEMAS["VmSpecInput"]["properties"].items():
        assert field["description"].startswith(BY_NAME[name].help)
    assert "required" in SCHEMAS["VmSpec"]
    assert SCHEMAS["VmSpecInput"]["required"] == ["name"]


def test_docstring_parameters_describe_their_fields() -> None:
    shared = SCHEMAS["PoolSpec"]["properties"]["shared"]
    assert shared["description"] == (
        "Whether all nodes see the same disks. An RBD pool is always shared."
    )
    assert ":param" not in str(SCHEMAS)


def test_rules_name_fields_that_exist() -> None:
    classes = {m.request.__name__: m.request for m in METHODS}
    for cls, field in RULES:
        name = cls if cls in SCHEMAS and f"{cls}Input" not in SCHEMAS else f"{cls}Input"
        assert field in SCHEMAS[name]["properties"], (cls, field)
    nested_types = {"VmSpec", "NicSpec", "DiskSpec", "Placing", "ImageRules", "Amounts"}
    nested_types |= {"PoolSpec", "DrillSchedule", "OffsiteCopySpec", "DeviceClassSpec"}
    nested_types |= {"PlacementRules", "PlacementSpec", "Forward", "Protect"}
    nested_types |= {
        "BackupScheduleSpec",
        "NetworkSpec",
        "Retention",
        "BackupAmounts",
        "ExtraAmounts",
        "VmLimits",
    }
    assert {cls for cls, _ in RULES} - nested_types <= set(classes)


@pytest.mark.parametrize(
    ("name", "valid", "invalid"),
    [
        ("VmSpecInput", {"name": "a"}, {}),
        ("VmSpecInput", {"name": "a" * 63}, {"name": "a" * 64}),
        ("GetTenantQuotaRequest", {"tenant": "*"}, {"tenant": "**"}),
        ("ListVmsRequest", {"tenant": "shared2"}, {"tenant": "shared"}),
        ("ListAuditEventsRequest", {"result": "refused"}, {"result": "refuse"}),
        ("CopyFromVmRequest", {"name": "a", "path": "/a/.b"}, {"path": "/a/.."}),
        ("VmSpecInput", {"name": "a", "memory_mib": 0}, {"name": "a", "memory_mib": -1}),
        ("VmSpecInput", {"name": "a", "vcpus": 255}, {"name": "a", "vcpus": 256}),
        ("VmSpecInput", {"name": "a", "image": "d:1"}, {"name": "a", "image": "d:"}),
        ("VmSpecInput", {"name": "a", "image": ""}, {"name": "a", "image": "sha256:00"}),
        ("VmSpecInput", {"name": "a", "nics": [{}] * 8}, {"name": "a", "nics": [{}] * 9}),
        ("VmSpecInput", {"name": "a", "labels": {"k": ""}}, {"name": "a", "labels": {"": "v"}}),
        ("NicSpecInput", {"mac": "52:54:00:12:34:56"}, {"mac": "52:54"}),
        ("CreateVmRequest", {"spec": {"name": "a"}}, {"spec": {"name": "A"}}),
        ("CreateVmRequest", {"spec": {"name": "a"}, "power": None}, {"power": "on"}),
        ("RevokeTokenRequest", {"id": "0123456789ab"}, {"id": "0123456789aB"}),
        ("ShareVmImageRequest", {"name": "d", "version": "1", "path": "/a"}, {"path": "a"}),
        ("StopVmRequest", {"name": "a", "timeout_seconds": 86400}, {"timeout_seconds": 86401}),
    ],
)
def test_schemas_enforce_field_limits(
    name: str, valid: dict[str, object], invalid: dict[str, object]
) -> None:
    assert validator(name).is_valid(valid)
    assert not validator(name).is_valid({**valid, **invalid} if invalid else invalid)


def nested_objects(part: object) -> Iterator[dict]:
    """Yield every JSON object nested in `part`."""
    if isinstance(part, dict):
        yield part
    if isinstance(part, dict | list):
        for inner in part.values() if isinstance(part, dict) else part:
            yield from nested_objects(inner)


def test_document_avoids_constructs_that_break_code_generators() -> None:
    for entry in nested_objects(DOCUMENT["components"]):
        assert not {"allOf", "oneOf", "not", "const"} & entry.keys(), entry
        if "anyOf" in entry:
            assert "type" not in entry and entry["anyOf"][1:] == [{"type": "null"}], entry
        if entry.get("type") == "integer" and "minimum" in entry:
            bits = {"int32": 31, "int64": 63}[entry["format"]]
            assert entry.get("maximum", 0) < 2**bits, entry
        if isinstance(entry.get("items"), dict):
            assert {"type", "$ref"} & entry["items"].keys(), entry
        assert all(member and "/" not in member for member in entry.get("enum", ())), entry
        assert len(entry.get("pattern", "")) <= 1000, entry
    assert SCHEMAS["Image"]["properties"]["size_bytes"]["format"] == "int64"


def test_every_operation_has_a_unique_summary() -> None:
    summaries = [entry["summary"] for path in DOCUMENT["paths"].values() for entry in path.values()]
    assert len(set(summaries)) == len(summaries)
    assert {"Create VM", "List VM images"} <= set(summaries)


def test_fields_that_are_always_present_are_not_nullable() -> None:
    for name, field in ALWAYS_PRESENT:
        assert "$ref" in SCHEMAS[name]["properties"][field]
    assert {"type": "null"} in SCHEMAS["WaitVmReply"]["properties"]["vm"]["anyOf"]


def test_method_comments_are_parsed_from_proto_files() -> None:
    assert "Acknowledged once committed" in method_comments()["VmService/CreateVm"]
    source = "// Of it.\n\nservice A {\n  // One,\n  // two.\n  rpc B(C) returns (D);\n  rpc E(F);"
    assert parse(source) == {"A/B": "One, two."}
