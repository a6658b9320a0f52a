"""Generates the HTTP API's OpenAPI 3.1 document from the API's methods and message types.

``GET /openapi.json`` serves it; docs/openapi.json is a copy, which scripts/write-generated writes.
"""

from __future__ import annotations

import json
import re
from functools import cache

from blixard.model.audit import CALLER_MAX
from blixard.model.syntax.validate import VM_NAME
from blixard.schema.comments import method_comments
from blixard.schema.json_schema import Json, components, reference
from blixard.schema.methods import METHODS, Kind, Method
from blixard.schema.plain_keywords import with_keywords
from blixard.transport.http import openapi_errors, openapi_sign_in, tickets
from blixard.transport.http.codec import BYTES, JSON, NDJSON, PREFIX
from blixard.transport.http.openapi_errors import METHOD_NOT_ALLOWED, error_response, errors
from blixard.transport.http.openapi_rules import ALWAYS_PRESENT, RULES
from blixard.transport.status import CONTENT_TOO_LARGE, TOO_MANY_REQUESTS

PATH = "/openapi.json"
METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"

_DESCRIPTION = (
    "Every method of `blixard.v1` is a POST of one JSON object. This document describes the "
    "TLS\nlistener, which requires a token. A node's Unix sockets serve the same paths without a "
    "token to\nany user who can open them. A token that is sent there applies.\n"
)
_REQUEST_ID: Json = {
    "name": "Blixard-Request-Id",
    "in": "header",
    "description": (
        "Makes the call idempotent: repeating it with the same ID returns the first result. A "
        "lower-case version 7 UUID whose timestamp is within the result window."
    ),
    "schema": {
        "type": "string",
        "pattern": "^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$",
    },
}
_TIMEOUT: Json = {
    "name": "Blixard-Timeout",
    "in": "header",
    "description": "Timeout of the call in seconds (decimal).",
    "schema": {"type": "number", "minimum": 0},
}
_CALLER: Json = {
    "name": "Blixard-Caller",
    "in": "header",
    "description": "The caller's name for the audit log, in printable ASCII.",
    "schema": {"type": "string", "maxLength": CALLER_MAX},
}
_BINARY: Json = {"type": "string", "format": "binary"}
_WORDS = re.compile(r"[A-Z][a-z0-9]*")
_ACRONYMS = {"Vm": "VM", "Vms": "VMs"}


@cache
def encoded_document() -> bytes:
    """Return the document as indented JSON. The first call reads the schema files."""
    return json.dumps(document(), indent=2, ensure_ascii=False).encode() + b"\n"


def document() -> Json:
    """Return the document. Its version is the API version, not the daemon version."""
    schemas = components(
        (m.request for m in METHODS), (m.reply for m in METHODS), RULES, ALWAYS_PRESENT
    )
    methods = {PREFIX + m.key: {_http_method(m): _operation(m, schemas)} for m in METHODS}
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Blixard",
            "version": "v1",
            "description": _DESCRIPTION,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [
            {
                "url": "https://{host}:{port}",
                "variables": {"host": {"default": "localhost"}, "port": {"default": "8001"}},
            }
        ],
        "security": [{"token": []}],
        "tags": [{"name": name} for name in dict.fromkeys(m.service for m in METHODS)],
        "paths": {**methods, **_page_paths(), **openapi_sign_in.paths()},
        "components": {
            "schemas": {
                **schemas,
                **openapi_errors.SCHEMAS,
                **_page_schemas(),
                **openapi_sign_in.schemas(),
            },
            "parameters": {"RequestId": _REQUEST_ID, "Timeout": _TIMEOUT, "Caller": _CALLER},
            "responses": openapi_errors.responses(),
            "securitySchemes": {
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "An API token (`blx_...`), created with `blixard token create`.",
                }
            },
        },
    }


def summary(method: Method) -> str:
    """Return a method's name as words, such as ``Create VM``."""
    first, *others = _WORDS.findall(method.name)
    return " ".join([first, *(_ACRONYMS.get(word, word.lower()) for word in others)])


def _operation(method: Method, schemas: Json) -> Json:
    names = ["RequestId"] * (method.effect == "replicated") + ["Timeout", "Caller"]
    parameters: list[Json] = [{"$ref": f"#/components/parameters/{name}"} for name in names]
    operation: Json = {
        "operationId": method.name,
        "summary": summary(method),
        "tags": [method.service],
    }
    if text := method_comments().get(method.key):
        operation["description"] = text
    operation["x-blixard-permission"] = method.permission
    operation["x-blixard-effect"] = method.effect.value
    if method.kind in {Kind.UPLOAD, Kind.BIDIRECTIONAL}:
        parameters.append(_query_parameter(method))
    if method.kind is Kind.BIDIRECTIONAL:
        return {**operation, "parameters": parameters, "responses": _upgrade_responses(method)}
    if method.kind is Kind.UPLOAD:
        body: Json = {"required": True, "content": {BYTES: {"schema": _BINARY}}}
    else:
        needed = "required" in schemas[method.request.__name__]
        body = {"required": needed, "content": _json_content(reference(method.request.__name__))}
    return {
        **operation,
        "parameters": parameters,
        "requestBody": body,
        "responses": {"200": _success_response(method), **errors()},
    }


def _json_content(schema: Json) -> Json:
    return {JSON: {"schema": schema}}


def _query_parameter(method: Method) -> Json:
    """Describe the `request` query parameter as a string.

    The parameter is really a JSON object, which OpenAPI would describe with `content`. However,
    client generators either ignore such a parameter or serialize the object in their own way.
    """
    name = method.request.__name__
    return {
        "name": "request",
        "in": "query",
        "required": True,
        "description": f"{name}, as JSON text.",
        "schema": {"type": "string", "contentMediaType": JSON, "contentSchema": reference(name)},
    }


def _http_method(method: Method) -> str:
    return "get" if method.kind is Kind.BIDIRECTIONAL else "post"


def _upgrade_responses(method: Method) -> Json:
    """Describe the responses to a WebSocket handshake. OpenAPI cannot describe the messages."""
    text = (
        f"A WebSocket: each message is a JSON object, {method.request.__name__} from the caller "
        f"(`request` is the first), {method.reply.__name__} from the daemon."
    )
    return {
        "101": {"description": text},
        "426": error_response("Not a WebSocket handshake."),
        **errors(),
    }


def _success_response(method: Method) -> Json:
    name = method.reply.__name__
    if method.kind is not Kind.SERVER_STREAM:
        return {"description": "Done.", "content": _json_content(reference(name))}
    # The schema describes the complete body. A schema per line needs OpenAPI 3.2.
    line = {"anyOf": [reference(name), reference("ErrorReply")]}
    return {
        "description": (
            f"A stream of JSON objects, one {name} per line. A stream that fails after it has "
            f"started ends with an ErrorReply. `Accept: {BYTES}` changes only the content type."
        ),
        "content": {
            NDJSON: {"schema": _BINARY, "x-blixard-line": line},
            BYTES: {"schema": _BINARY},
        },
    }


def _page_paths() -> Json:
    def page(name: str, text: str, content: Json, *statuses: int) -> Json:
        done = {"description": "Done.", "content": content}
        replies = {"200": done, **errors(*sorted({401, 403, METHOD_NOT_ALLOWED, 503, *statuses}))}
        return {"operationId": name, "summary": text, "responses": replies}

    status = _json_content(reference("PageStatus"))
    text = {METRICS_TYPE: {"schema": {"type": "string"}}}
    ticket = {
        **page(
            "ticket",
            "Get a ticket for opening a WebSocket from a browser",
            _json_content(reference("TicketReply")),
            *(400, 412, CONTENT_TOO_LARGE, TOO_MANY_REQUESTS),
        ),
        "requestBody": {"required": True, "content": _json_content(reference("TicketRequest"))},
    }
    return {
        "/health": {"get": page("health", "Check whether the daemon is alive", status)},
        "/ready": {
            "get": page("ready", "Check whether the daemon is ready to serve requests", status)
        },
        "/metrics": {"get": page("metrics", "Get Prometheus metrics", text)},
        PATH: {
            "get": page(
                "openapi",
                "Get this OpenAPI document",
                _json_content({"type": "object"}),
                TOO_MANY_REQUESTS,
            )
        },
        tickets.PATH: {"post": ticket},
    }


def _page_schemas() -> Json:
    def object_schema(**properties: Json) -> Json:
        return {"type": "object", "required": list(properties), "properties": properties}

    text = {"type": "string"}
    ticket_request = object_schema(
        method=with_keywords(text, {"enum": list(tickets.TICKET_METHODS)}),
        name=with_keywords(text, VM_NAME.keywords),
    )
    return {
        "PageStatus": object_schema(status={**text, "enum": ["alive", "ready"]}),
        "TicketRequest": {**ticket_request, "required": ["method"], "additionalProperties": False},
        "TicketReply": object_schema(
            ticket={
                **text,
                "description": (
                    "The ticket, to be sent as the WebSocket subprotocol after "
                    f"`{tickets.SUBPROTOCOL}`."
                ),
            },
            seconds={"type": "integer", "description": "How long the ticket is valid, in seconds."},
        ),
    }
