"""Describes the paths under ``/session/`` for the OpenAPI document."""

from __future__ import annotations

import inspect

import msgspec

from blixard.schema.json_schema import Json, reference
from blixard.transport.http.codec import JSON
from blixard.transport.http.openapi_errors import METHOD_NOT_ALLOWED, errors
from blixard.transport.http.sign_in import ENDPOINTS, Endpoint
from blixard.transport.status import CONTENT_TOO_LARGE, TOO_MANY_REQUESTS

_STATUSES = sorted(
    (400, 401, 403, METHOD_NOT_ALLOWED, 412, CONTENT_TOO_LARGE, TOO_MANY_REQUESTS, 503)
)


def paths() -> Json:
    """Return the path items."""
    return {
        path: {"get" if endpoint.request is None else "post": _operation(endpoint)}
        for path, endpoint in ENDPOINTS.items()
    }


def schemas() -> Json:
    """Return the schemas of the requests and replies."""
    requests = [endpoint.request for endpoint in ENDPOINTS.values() if endpoint.request]
    replies = [endpoint.reply for endpoint in ENDPOINTS.values()]
    _, components = msgspec.json.schema_components(
        (*requests, *replies), ref_template=reference("{name}")["$ref"]
    )
    request_names = {request.__name__ for request in requests}
    for name, schema in components.items():
        del schema["title"]
        if "description" in schema:
            schema["description"] = inspect.cleandoc(schema["description"])
        if name not in request_names:  # a newer daemon may add fields to a reply
            del schema["additionalProperties"]
        if not schema["required"]:
            del schema["required"]
    return components


def _operation(endpoint: Endpoint) -> Json:
    operation: Json = {"operationId": endpoint.operation_id, "summary": endpoint.summary}
    if not endpoint.needs_token:
        operation["security"] = []
    if endpoint.request is not None:
        content = {JSON: {"schema": reference(endpoint.request.__name__)}}
        operation["requestBody"] = {"required": False, "content": content}
    done = {
        "description": "Done.",
        "content": {JSON: {"schema": reference(endpoint.reply.__name__)}},
    }
    return {**operation, "responses": {"200": done, **errors(*_STATUSES)}}
