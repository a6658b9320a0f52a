"""The HTTP contract of docs/reference/api.md, byte by byte."""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.schema.methods import METHODS, Kind, method
from blixard.services.base.call import Call
from blixard.transport.status import GRPC_STATUS, HTTP_STATUS
from tests.support.transport.raw_http import RawConnection
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher

CREATE = "/v1/VmService/CreateVm"
LIST = "/v1/VmService/ListVms"
CONSOLE = method("VmService", "ReadVmConsole")
DOCS = Path(__file__).parents[3] / "docs/reference/api.md"


def test_status_tables_match_the_docs() -> None:
    rows = re.findall(r"^\| `(\w+)` \| (\d+) \| (\w+) \|$", DOCS.read_text(), re.MULTILINE)
    assert {Code(code): int(status) for code, status, _ in rows} == HTTP_STATUS
    assert {Code(code): status for code, _, status in rows} == GRPC_STATUS
    assert set(HTTP_STATUS) == set(Code)


def test_no_stream_item_can_be_mistaken_for_an_error() -> None:
    for row in METHODS:
        if row.kind is Kind.SERVER_STREAM:
            assert row.reply.__struct_fields__[0] != "error"


async def test_reply_carries_every_field_and_enums_are_strings(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    got = await raw.exchange("POST", CREATE, b'{"spec":{"vcpus":2},"power":"running"}')
    assert (got.status, got.headers["content-type"]) == (200, "application/json")
    assert got.headers["server"] == "blixard"
    assert set(got.json["vm"]) == set(r.Vm.__struct_fields__)
    (call,) = dispatcher.calls
    assert isinstance(call.request, r.CreateVmRequest)
    assert (call.request.spec.vcpus, call.request.power) == (2, r.Power.RUNNING)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
async def test_last_value_of_a_duplicate_key_is_used(
    encoding: str, raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    body = '{"spec": {"vcpus": 1, "vcpus": 2}}'.encode(encoding)
    assert (await raw.exchange("POST", CREATE, body)).status == 200
    (call,) = dispatcher.calls
    assert isinstance(call.request, r.CreateVmRequest) and call.request.spec.vcpus == 2


@pytest.mark.parametrize("body", [None, b"", b"  \n", b"{}"])
async def test_absent_body_is_an_empty_object(
    body: bytes | None, raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    assert (await raw.exchange("POST", LIST, body)).status == 200
    assert dispatcher.calls[0].request == r.ListVmsRequest()


async def test_request_id_and_timeout_headers_reach_the_call(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    await raw.exchange("POST", LIST, b"{}", "Blixard-Request-Id: 0190-x", "Blixard-Timeout: 12.5")
    (call,) = dispatcher.calls
    assert call.request_id == "0190-x"
    assert call.deadline is not None


@pytest.mark.parametrize("text", ["soon", "-1", "nan", "inf", ""])
async def test_invalid_timeout_header_is_rejected(
    text: str, raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    got = await raw.exchange("POST", LIST, b"{}", f"Blixard-Timeout: {text}")
    assert (got.status, got.error["field"]) == (400, "Blixard-Timeout")
    assert dispatcher.calls == []


@pytest.mark.parametrize(
    ("target", "body", "field", "message"),
    [
        (CREATE, '{"spec":{"vcpus":"2"}}', "spec.vcpus", "expected int, got str"),
        (CREATE, '{"spec":{"vcpus":2.5}}', "spec.vcpus", "expected int, got float"),
        (CREATE, '{"spec":{"vcpus":null}}', "spec.vcpus", "expected int, got null"),
        (CREATE, '{"spec":{"vcpus":-1}}', "spec.vcpus", "out of range: 0 to 4294967295"),
        (CREATE, '{"spec":{"vcpus":1%s}}' % ("0" * 900), "spec.vcpus", "fit|range"),
        (CREATE, '{"spec":{"vcpu":2}}', "spec.vcpu", "the fields are name, .*vcpus"),
        (CREATE, '{"vcpus":2}', "vcpus", "the fields are spec, power"),
        (CREATE, '{"spec":[]}', "spec", "expected object, got array"),
        (CREATE, '{"spec":{"nics":[{},{"mac":1}]}}', "spec.nics[1].mac", "expected str, got int"),
        (CREATE, '{"spec":{"nics":[{"mak":1}]}}', "spec.nics[0].mak", "network, mac"),
        (CREATE, '{"spec":{"labels":{"a":1}}}', "spec.labels[...]", "expected str, got int"),
        (CREATE, '{"power":"on"}', "power", "'on': expected one of running, stopped"),
        (CREATE, '{"power":1}', "power", "expected one of running, stopped, paused, got int"),
        (
            "/v1/VmService/WaitVm",
            '{"conditions":["running","up"]}',
            "conditions[1]",
            "one of running, stopped, defined, absent, address, console",
        ),
        ("/v1/NodeService/ListNodes", '{"x":1}', "x", "ListNodesRequest has no fields"),
        (
            CREATE,
            '{"power":"%s"}' % ("o" * 10_000),
            "power",
            r"o' \(truncated, 10000 characters\): exp",
        ),
        (CREATE, '{"power":"x - at `$.evil"}', "power", "expected one of running, stopped"),
        (CREATE, '{"x` - at `$.evil":1}', "x` - at `$.evil", "the fields are spec, power"),
        (CREATE, '{"x` - at `$.power[0]":1}', "x` - at `$.power[0]", "the fields are spec"),
        (CREATE, "[]", "", "expected object, got array"),
        (CREATE, "{", "", "not JSON"),
        (CREATE, "{} {}", "", "not JSON"),
        (CREATE, '{"spec":{"name":"\\ud800"}}', "", "not JSON"),
        (CREATE, '{"spec":' + "[" * 100_000, "spec", "expected object, got array"),
        (CREATE, '{"x":' + "[" * 100_000, "x", "unknown field"),
    ],
)
async def test_invalid_fields_are_named(
    target: str,
    body: str,
    field: str,
    message: str,
    *,
    raw: RawConnection,
    dispatcher: ScriptedDispatcher,
) -> None:
    got = await raw.exchange("POST", target, body.encode())
    assert got.status == 400
    assert got.error["code"] == "invalid_argument"
    assert got.error["field"] == field
    assert re.search(message, got.error["message"])
    assert dispatcher.calls == []
    assert (await raw.exchange("POST", LIST)).status == 200


async def test_body_that_is_not_utf_8_is_rejected(raw: RawConnection) -> None:
    got = await raw.exchange("POST", CREATE, b'{"spec":{"name":"\xff"}}')
    assert (got.status, got.error["message"]) == (
        400,
        "the request body, line 1: not UTF-8 text: save it as UTF-8",
    )


async def test_encoded_bodies_are_refused(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    got = await raw.exchange("POST", LIST, b"{}", "Content-Encoding: gzip")
    assert (got.status, got.error["field"]) == (400, "Content-Encoding")
    assert dispatcher.calls == []


@pytest.mark.parametrize("verb", ["GET", "PUT", "DELETE", "PATCH"])
async def test_methods_require_post(
    verb: str, raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    got = await raw.exchange(verb, LIST)
    assert (got.status, got.headers["allow"]) == (405, "POST")
    assert "requires the HTTP method POST" in got.error["message"]
    assert dispatcher.calls == []


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        ("/", "/v1/<Service>/<Method>"),
        ("/v2/VmService/ListVms", "/health, /ready, /metrics"),
        ("/v1/VmService/ListVm", "ListVms"),
        ("/v1/VmService/ListVms/", "ListVms"),
        ("/v1/Nope/ListVms", "TokenService"),
    ],
)
async def test_unknown_path_error_lists_the_known_names(
    target: str, expected: str, raw: RawConnection
) -> None:
    got = await raw.exchange("POST", target, b"{}")
    assert (got.status, got.error["code"]) == (404, "not_found")
    assert expected in got.error["message"]


async def test_unknown_paths_share_one_metric_label(raw: RawConnection, observed) -> None:
    for path in ("/a", "/b", "/v1/VmService/X"):
        await raw.exchange("POST", path)
    assert observed == [("unknown", "not_found")] * 3


async def test_error_body_has_the_documented_fields(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    async def fail(call: Call) -> Value:
        raise BlixardError(Code.UNAVAILABLE, "no leader", field="name", retry_after=1.2)

    dispatcher.on_unary(method("VmService", "ListVms"), fail)
    got = await raw.exchange("POST", LIST)
    assert got.json == {
        "error": {
            "code": "unavailable",
            "message": "no leader",
            "field": "name",
            "retry_after": 1.2,
        }
    }
    # RFC 9110 allows only whole seconds, so the delay is rounded up.
    assert (got.status, got.headers["retry-after"]) == (503, "2")


@pytest.mark.parametrize(
    ("reason", "expected"), [("", {}), (Reason.VM_MIGRATING, {"reason": "vm_migrating"})]
)
async def test_reason_is_in_the_json_body_only_when_it_is_set(
    reason: str, expected: dict[str, str], raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    error = BlixardError(Code.FAILED_PRECONDITION, "busy", reason=reason)
    body = {"code": "failed_precondition", "message": "busy", "field": "", "retry_after": None}

    async def fail(call: Call) -> Value:
        raise error

    async def fail_in_mid_stream(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"x")
        raise error

    dispatcher.on_unary(method("VmService", "ListVms"), fail)
    dispatcher.on_stream(CONSOLE, fail_in_mid_stream)
    assert (await raw.exchange("POST", LIST)).error == body | expected

    raw.request("POST", f"/v1/{CONSOLE.key}", b"{}")
    await raw.read_head()
    await raw.read_chunk()
    assert json.loads(await raw.read_chunk()) == {"error": body | expected}


async def test_stream_is_framed_as_ndjson(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    async def lines(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"a\nb")
        yield r.ConsoleChunk(data=b"")
        raise BlixardError(Code.NOT_FOUND, "gone\nfor good", field="name")

    dispatcher.on_stream(CONSOLE, lines)
    raw.request("POST", "/v1/VmService/ReadVmConsole", b'{"name":"x"}')
    status, headers = await raw.read_head()
    assert (status, headers["content-type"]) == (200, "application/x-ndjson")
    # Each line is its own chunk, so an item is sent as soon as it is written.
    assert await raw.read_chunk() == b'{"data":"YQpi","moved_to":"","next_byte":0}\n'
    assert await raw.read_chunk() == b'{"data":"","moved_to":"","next_byte":0}\n'
    last = await raw.read_chunk()
    assert last.count(b"\n") == 1
    assert json.loads(last)["error"]["message"] == "gone\nfor good"
    assert await raw.read_chunk() == b""
    assert (await raw.exchange("POST", LIST)).status == 200


async def test_error_before_the_first_item_sets_the_http_status(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    async def lines(call: Call) -> AsyncIterator[Value]:
        raise BlixardError(Code.NOT_FOUND, "no such VM")
        yield r.ConsoleChunk()

    dispatcher.on_stream(CONSOLE, lines)
    got = await raw.exchange("POST", "/v1/VmService/ReadVmConsole", b"{}")
    assert (got.status, got.error["message"]) == (404, "no such VM")


async def test_health_ready_and_metrics_endpoints(
    raw: RawConnection, dispatcher: ScriptedDispatcher, observed
) -> None:
    assert (await raw.exchange("GET", "/health")).json == {"status": "alive"}
    assert (await raw.exchange("GET", "/ready")).json == {"status": "ready"}
    metrics = await raw.exchange("GET", "/metrics")
    assert metrics.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
    assert metrics.body.endswith(b"blixard_up 1\n")
    dispatcher.not_ready = "replaying the log"
    ready = await raw.exchange("GET", "/ready")
    assert (ready.status, ready.error["message"]) == (503, "replaying the log")
    assert (await raw.exchange("GET", "/health")).status == 200
    wrong = await raw.exchange("POST", "/health", b"")
    assert (wrong.status, wrong.headers["allow"]) == (405, "GET")
    assert observed[:3] == [("/health", "ok"), ("/ready", "ok"), ("/metrics", "ok")]
    assert dispatcher.calls == []


async def test_connections_are_kept_alive(raw: RawConnection) -> None:
    for _ in range(3):
        assert (await raw.exchange("POST", LIST, b"{}")).status == 200
    got = await raw.exchange("POST", LIST, b"{}", "Connection: close")
    assert got.status == 200
    assert await raw.read_until_closed() == b""
