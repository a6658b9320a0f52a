"""Checks requests against an API description that was read from a running AWX 24.6.1.

AWX_API is the path of that file. The file describes lists and their objects, but not subresources
such as surveys.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

from tests.collection.conftest import ROOT
from tests.collection.usage.awx_api import PREFIX, Json, Request

DESCRIPTION = (ROOT / os.environ.get("AWX_API", "../shared/awx/api-24.6.1.json")).resolve()
TYPES = {"string": str, "boolean": bool, "integer": int, "id": int, "json": (dict, str)}


def problems(api: Json, request: Request) -> Iterator[str]:
    """Yield each way in which a request violates the API description."""
    kind = request.path[0]
    path = f"{PREFIX}{kind}/"
    endpoint = api["endpoints"].get(path)
    if endpoint is None:
        # AWX links to approval templates from workflow nodes, not from its root.
        exists = path in api["root"].values() or kind == "workflow_approval_templates"
        if request.method != "GET" or not exists:
            yield f"{kind}: no such endpoint"
        return
    if len(request.path) > 2:
        return
    # The modules also send read-only fields, which AWX ignores.
    for name in {*request.query, *request.body} - {*endpoint["GET_fields"], *endpoint["POST"]}:
        yield f"{kind}.{name}: no such field"
    for name, field in endpoint["POST"].items():
        if name in request.body:
            if not _fits(field, request.body[name]):
                yield f"{kind}.{name}: bad value"
        elif field["required"] and request.method == "POST":
            yield f"{kind}.{name}: missing"


def _fits(field: Json, value: Any) -> bool:
    if value is None:
        return not field["required"] and field.get("default") is None
    if field["type"] == "choice":
        return value in [choice for choice, _label in field["choices"]]
    if not isinstance(value, TYPES[field["type"]]):
        return False
    if isinstance(value, int):
        return bool(field.get("min_value", value) <= value <= field.get("max_value", value))
    return "max_length" not in field or len(value) <= field["max_length"]
